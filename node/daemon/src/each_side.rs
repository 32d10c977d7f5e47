//! The replicas of stores in `each-side` mode that this node has.

use std::sync::Arc;

use bytes::Bytes;
use tokio_util::sync::CancellationToken;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::merge::MergeStatus;
use wattle_contracts::record::StoreInstance;
use wattle_mesh_net::{BodyStream, Mesh, Reply};
use wattle_node_providers::backends::Service;
use wattle_node_storage::state::{KeyValueTables, ProviderFiles};

use crate::refresh::StateRefresher;
use crate::state::NodeState;

/// The contract of calls between replicas.
pub(crate) const EACH_SIDE: &str = "wattle:node/each-side";

/// Keeps this node's replicas, and merges them with their peers.
pub(crate) struct EachSideHost {}

impl EachSideHost {
    pub(crate) fn new(
        _state: Arc<NodeState>,
        _refresher: Arc<StateRefresher>,
        _keyvalue: KeyValueTables,
        _files: ProviderFiles,
    ) -> Self {
        Self {}
    }

    /// The local replica of `store`, if it serves.
    pub(crate) fn service(&self, _store: &ComponentId) -> Option<Service> {
        None
    }

    /// The stores that this node serves.
    pub(crate) fn stores(&self) -> Vec<ComponentId> {
        Vec::new()
    }

    /// The replicas that need an operator, each with the reason.
    pub(crate) fn problems(&self) -> Vec<(ComponentId, String)> {
        Vec::new()
    }

    /// The reports of the local replicas.
    pub(crate) fn statuses(&self) -> Vec<(StoreInstance, MergeStatus)> {
        Vec::new()
    }

    /// The report of the replica of `store` on `node`, which may be this one.
    pub(crate) async fn status_of(
        &self,
        _node: NodeId,
        _store: &ComponentId,
    ) -> Result<Option<MergeStatus>, CallError> {
        Ok(None)
    }

    /// Forgets the replica of an undeclared store, and deletes its data.
    pub(crate) async fn remove(&self, _store: &ComponentId) -> anyhow::Result<()> {
        Ok(())
    }

    /// Answers another node's replica.
    pub(crate) async fn serve(
        &self,
        _caller: NodeId,
        store: &ComponentId,
        _payload: Bytes,
        _body: Option<BodyStream>,
    ) -> Result<Reply, CallError> {
        Err(CallError::new(
            ErrorKind::Unreachable,
            format!("this node has no replica of `{store}`"),
        ))
    }
}

/// Creates, merges and retires replicas until `stop`.
pub(crate) async fn run(_host: Arc<EachSideHost>, _mesh: Mesh, stop: CancellationToken) {
    stop.cancelled().await;
}
