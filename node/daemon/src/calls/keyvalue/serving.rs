//! Answers the key-value operations that come from other nodes.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{Semaphore, SemaphorePermit};
use wattle_contracts::call::{CallError, CallHeader, ErrorKind};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::provider::KeyValueRequest;
use wattle_contracts::record::ProviderSpec;
use wattle_contracts::wire;
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::mux::MAX_PAYLOAD;
use wattle_mesh_core::routing::ProviderCall;
use wattle_mesh_net::{BodyStream, Reply};
use wattle_node_providers::keyvalue::{
    ServedStores, StoreBackend, StoreHost, StoreOutcome, granted, whole,
};
use wattle_node_storage::state::KeyValueTables;

use crate::apps::home_in;
use crate::calls::grants::AuthorizedCall;
use crate::calls::node::Node;
use crate::calls::node_selection::not_running;
use crate::calls::provider_calls::{body_permit, encode, reply_in_parts, wire_error};

/// Limits the concurrent requests whose values come as a body. Each holds up to one value of the largest size.
static LARGE_REQUESTS: Semaphore = Semaphore::const_new(4);

impl StoreHost for Node {
    fn tables(&self) -> &KeyValueTables {
        self.keyvalue()
    }

    fn desired_state(&self) -> Arc<DesiredState> {
        self.desired()
    }

    fn accepts(&self, call: ProviderCall<'_>) -> bool {
        self.serves_call(call)
    }

    fn is_home_of(&self, store: &ComponentId) -> bool {
        home_in(&self.fresh_desired_state(), store) == Some(self.id())
    }
}

impl Node {
    /// The key-value stores for which this node answers.
    pub(crate) fn served_stores(&self) -> ServedStores<'_, Self> {
        ServedStores(self)
    }

    /// Answers an operation that has come from the node `caller`.
    pub(in crate::calls) async fn serve_key_value(
        &self,
        authorized: &AuthorizedCall,
        spec: &ProviderSpec,
        caller: NodeId,
        header: CallHeader,
        payload: Bytes,
        body: Option<BodyStream>,
    ) -> Result<Reply, CallError> {
        let provider = &header.route.target;
        // After this error, the caller looks for the store's new home.
        let moved = || CallError::new(ErrorKind::Unreachable, not_running(provider, self.id()));
        let stores = self.served_stores();
        let backend = stores
            .backend(provider, spec)
            .map_err(|error| if StoreBackend::of(spec).has_home() { moved() } else { error })?;
        let (request, permit) = receive(provider, payload, body).await?;
        let link = self.authorize_store_ingress(authorized, &header.route, &request)?;
        let StoreOutcome::Reply(reply) = stores.handle(provider, backend, request).await? else {
            return Err(moved());
        };
        let reply = encode(provider, &granted(reply, &link.options.grant))?;
        drop(permit);
        if reply.len() > MAX_PAYLOAD && !self.streams_values(caller) {
            return Ok(Reply { payload: reply, body: None });
        }
        Ok(reply_in_parts(reply))
    }
}

/// Reads a request for `store`. One that comes as a body holds a permit.
pub(super) async fn receive(
    store: &ComponentId,
    payload: Bytes,
    body: Option<BodyStream>,
) -> Result<(KeyValueRequest, Option<SemaphorePermit<'static>>), CallError> {
    let permit = body_permit(&LARGE_REQUESTS, body.is_some()).await;
    let request = wire::decode_large(&whole(payload, body).await?);
    Ok((request.map_err(|error| wire_error(store, &error))?, permit))
}
