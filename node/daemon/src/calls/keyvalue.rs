//! `wasi:keyvalue`, at the calling and at the serving end.

mod component;

use std::future::ready;
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::de::DeserializeOwned;
use tokio::sync::{Semaphore, SemaphorePermit};
use wattle_contracts::call::{CallError, CallHeader, Encoding, ErrorKind};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueReply, KeyValueRequest};
use wattle_contracts::record::ReplicationMode::Majority;
use wattle_contracts::record::{AccessRequest, ProviderSpec};
use wattle_contracts::wire;
use wattle_mesh_core::authorization::egress::EgressCall;
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::links::ImportTarget;
use wattle_mesh_core::mux::MAX_PAYLOAD;
use wattle_mesh_core::routing::{RemoteNode, ServingNode};
use wattle_mesh_net::{BodyStream, Reply};
use wattle_node_base::state::upgrade;
use wattle_node_providers::backends::Service;
use wattle_node_providers::keyvalue::{
    Attempt, AttemptOutcome, CONTRACT, StoreBackend, StoreOutcome, granted, whole,
};
use wattle_node_stores::ProviderAccess as _;
use wattle_node_stores::admin::find_switched;
use wattle_runtime::{CallContext, KeyValue, KeyValueError};

use self::component::ComponentStore;
use super::CallRouter;
use super::grants::AuthorizedCall;
use super::provider_calls::{body_permit, encode, reply_in_parts, wire_error};
use super::replica_calls::ATTEMPT;
use crate::peers::{call_header, not_running};
use crate::telemetry::{call_spans, end_span};

/// Limits the concurrent requests whose values come as a body. Each holds up to one value of the largest size.
static LARGE_REQUESTS: Semaphore = Semaphore::const_new(4);

/// Opens the store that `source` is linked to for `bucket`.
pub(super) fn open(
    weak: &Weak<CallRouter>,
    source: &ComponentId,
    bucket: &str,
) -> Result<Arc<dyn KeyValue>, CallError> {
    let router = upgrade(weak)?;
    let desired = router.state.desired();
    let contract = CONTRACT.clone();
    let import = router.authorizer.import(&desired, source, &contract)?;
    // The bucket's name selects among several stores, since a store must not change from call to call.
    let Some(link) = import.named(bucket) else {
        return Err(CallError::new(ErrorKind::Internal, "an import without any link"));
    };
    let provider = link.to.clone();
    let asked = AccessRequest::Store { bucket, keys: Vec::new() };
    let egress_call = EgressCall { source, contract: &contract, function: "open", asked };
    let Target::Provider(spec) = desired.target(&provider)? else {
        router.authorizer.authorize_egress(
            &egress_call,
            &provider,
            [(import.contract(), link)],
            0,
        )?;
        let (router, source) = (Weak::clone(weak), source.clone());
        return Ok(Arc::new(ComponentStore { router, source, target: provider }));
    };
    if let Some(home) =
        StoreBackend::of(spec).call(spec).home.filter(|_| spec.replication.is_none())
    {
        router.check_home(link, home)?;
    }
    router.authorizer.authorize_egress(&egress_call, &provider, [(import.contract(), link)], 0)?;
    let (router, source, spec) = (Weak::clone(weak), source.clone(), spec.clone());
    Ok(Arc::new(LinkedStore { router, source, provider, spec, switched_to: OnceLock::new() }))
}

/// A store as one component sees it.
struct LinkedStore {
    router: Weak<CallRouter>,
    /// The component.
    source: ComponentId,
    /// The provider that the component is linked to.
    provider: ComponentId,
    /// As it was declared when the bucket was opened.
    spec: ProviderSpec,
    /// The provider that this store was switched to, once that is known.
    switched_to: OnceLock<ComponentId>,
}

impl LinkedStore {
    async fn ask(
        &self,
        context: &CallContext,
        bucket: &str,
        operation: Op,
    ) -> Result<KeyValueReply, KeyValueError> {
        let router = upgrade(&self.router)?;
        let request = KeyValueRequest { bucket: bucket.into(), operation };
        // The store checks this too. Checking early avoids encoding and sending an oversized request.
        request.check().map_err(|why| KeyValueError::Other(why.to_string()))?;
        // Checked on each operation: an open bucket may outlive its link.
        let before = router.state.desired();
        let after;
        let (source, provider) = (&self.source, &self.provider);
        let linked =
            router.authorizer.authorize_store_egress(&before, source, provider, &request)?;
        let (desired, provider, link) = match linked {
            Some(link) => (&before, provider, link),
            // A switched store's links lead to the provider that has its data. A bucket that was opened before goes on there.
            None => {
                let provider = self.switched_to(&router).await.unwrap_or(provider);
                after = router.state.desired();
                let linked =
                    router.authorizer.authorize_store_egress(&after, source, provider, &request)?;
                let unlinked = || router.authorizer.deny_store_egress(source, provider, &request);
                (&after, provider, linked.ok_or_else(unlinked)?)
            }
        };
        // It may have moved since.
        let (spec, is_declared) = match desired.target(provider) {
            Ok(Target::Provider(spec)) => (spec, true),
            _ => (&self.spec, false),
        };
        let backend = StoreBackend::of(spec);
        let is_led = || router.providers.mode(provider, spec.replication_mode()) == Some(Majority);
        if backend.has_home() && is_led() {
            let reply = Box::pin(router.ask_leader(link, context, &request)).await?;
            return Ok(granted(reply, &link.options.grant));
        }
        let call = backend.call(spec);
        let (to, request) = match router.serving_node(desired, link, call, is_declared) {
            ServingNode::Remote(to) => (to, request),
            ServingNode::Local => {
                match router.providers.served_stores().handle(provider, backend, request).await? {
                    StoreOutcome::Reply(reply) => return Ok(granted(reply, &link.options.grant)),
                    // This call waits for the new home, as one from another node does.
                    StoreOutcome::Moved(request) => (RemoteNode::Home(router.state.id()), request),
                }
            }
        };
        // Boxed, like all remote paths, to keep each operation's future small.
        let reply = Box::pin(router.forward_to_store(to, link, context, &request)).await?;
        Ok(granted(reply, &link.options.grant))
    }

    /// The provider that this one was switched to, as its home reports it.
    async fn switched_to(&self, router: &CallRouter) -> Option<&ComponentId> {
        if let Some(known) = self.switched_to.get() {
            return Some(known);
        }
        // Boxed, since few calls get here.
        let to = Box::pin(find_switched(
            &router.state,
            &*router.providers,
            self.spec.node?,
            &self.provider,
        ))
        .await?;
        Some(self.switched_to.get_or_init(|| to))
    }
}

impl KeyValue for LinkedStore {
    fn handle<'a>(
        &'a self,
        context: &'a CallContext,
        bucket: &'a str,
        operation: Op,
    ) -> BoxFuture<'a, Result<KeyValueReply, KeyValueError>> {
        match operation {
            // A bucket is created by its first key, so opening needs no request to the home.
            Op::Open => Box::pin(ready(Ok(KeyValueReply::Done))),
            operation => Box::pin(self.ask(context, bucket, operation)),
        }
    }
}

impl CallRouter {
    /// Forwards `request` to the store that `link` leads to.
    async fn forward_to_store(
        &self,
        mut to: RemoteNode,
        link: &ImportTarget,
        context: &CallContext,
        request: &KeyValueRequest,
    ) -> Result<KeyValueReply, CallError> {
        let payload = encode(&link.to, request)?;
        let header = call_header(context, &link.to, &CONTRACT, "handle", Encoding::Message);
        let (size, most) = (payload.len(), MAX_PAYLOAD);
        if size > most
            && let RemoteNode::Home(home) = &mut to
            && self.state.view()?.node(*home).is_none()
            && !self.state.is_gone(*home)
        {
            // Its version arrives with the first news of it. Boxed, since it is rare.
            *home = Box::pin(self.wait_for_node(&link.to, &link.options, context.deadline)).await?;
        }
        // Only a home can run version 0.1, which can't read the declaration of any other store.
        if let RemoteNode::Home(home) = to
            && size > most
            && !self.streams_values(home).await
        {
            let message = format!(
                "{size} bytes are too much for the store on {}, which is not known to run Wattle 0.2 \
                 or later: its limit is {most} per request",
                home.short()
            );
            return Err(CallError::new(ErrorKind::Overloaded, message));
        }
        self.forward_request(to, link, header, payload).await
    }

    /// Whether `node` takes the values of a store as a body, where they are too long for one frame. Version 0.1 does
    /// not.
    async fn streams_values(&self, node: NodeId) -> bool {
        self.state.await_versions(&[node]).await;
        self.state.reads_more(node)
    }

    /// Answers an operation that has come from the node `caller`.
    pub(crate) async fn serve_key_value(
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
        let moved =
            || CallError::new(ErrorKind::Unreachable, not_running(provider, self.state.id()));
        let stores = self.providers.served_stores();
        let backend = stores
            .backend(provider, spec)
            .map_err(|error| if StoreBackend::of(spec).has_home() { moved() } else { error })?;
        let ((attempt, request), permit) = if header.route.function == ATTEMPT {
            let ((attempt, request), permit) =
                receive::<(Attempt, KeyValueRequest)>(provider, payload, body).await?;
            ((Some(attempt), request), permit)
        } else {
            let (request, permit) = receive(provider, payload, body).await?;
            ((None, request), permit)
        };
        let link = self.authorizer.authorize_store_ingress(authorized, &header.route, &request)?;
        let outcome = match (attempt, self.providers.replicas().service(provider)) {
            (Some(attempt), Some(Service::KeyValue(leader))) => {
                stores.attempt(provider, &*leader, request, attempt).await
            }
            (Some(Attempt { is_retry: true, .. }), _) => AttemptOutcome::Forgotten(0),
            _ => match stores.handle(provider, backend, request).await? {
                StoreOutcome::Reply(reply) => AttemptOutcome::Reply(reply, 0),
                StoreOutcome::Moved(_) => return Err(moved()),
            },
        };
        let reply = match outcome {
            AttemptOutcome::NotServed(_) => return Err(moved()),
            AttemptOutcome::Reply(reply, committed) => match granted(reply, &link.options.grant) {
                reply if attempt.is_none() => encode(provider, &reply)?,
                reply => encode(provider, &AttemptOutcome::Reply(reply, committed))?,
            },
            outcome => encode(provider, &outcome)?,
        };
        drop(permit);
        if reply.len() > MAX_PAYLOAD && !self.streams_values(caller).await {
            return Ok(Reply { payload: reply, body: None });
        }
        Ok(reply_in_parts(reply))
    }
}

/// Reads a request for `store`. One that comes as a body holds a permit.
async fn receive<R: DeserializeOwned>(
    store: &ComponentId,
    payload: Bytes,
    body: Option<BodyStream>,
) -> Result<(R, Option<SemaphorePermit<'static>>), CallError> {
    let permit = body_permit(&LARGE_REQUESTS, body.is_some()).await;
    let request = wire::decode_large(&whole(payload, body).await?);
    Ok((request.map_err(|error| wire_error(store, &error))?, permit))
}

/// A store with spans around its operations.
struct TracedStore {
    router: Weak<CallRouter>,
    store: Arc<dyn KeyValue>,
}

/// Wraps `store` in spans if tracing is enabled.
pub(super) fn traced(router: &Weak<CallRouter>, store: Arc<dyn KeyValue>) -> Arc<dyn KeyValue> {
    if router.upgrade().is_some_and(|router| router.tracer.is_on()) {
        Arc::new(TracedStore { router: Weak::clone(router), store })
    } else {
        store
    }
}

impl KeyValue for TracedStore {
    fn handle<'a>(
        &'a self,
        context: &'a CallContext,
        bucket: &'a str,
        operation: Op,
    ) -> BoxFuture<'a, Result<KeyValueReply, KeyValueError>> {
        if !context.trace.is_recorded() || operation == Op::Open {
            return self.store.handle(context, bucket, operation);
        }
        Box::pin(async move {
            let router = upgrade(&self.router)?;
            let start = || call_spans::key_value(bucket, &operation);
            let (context, span) = router.tracer.span_of_part(context, start);
            let reply = self.store.handle(&context, bucket, operation).await;
            end_span(span, &reply);
            reply
        })
    }
}
