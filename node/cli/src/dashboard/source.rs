//! The source of the dashboard's data.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use http::StatusCode;
use serde_json::Value;
use wattle_contracts::id::{AppName, ComponentId, NodeId};
use wattle_node_api::{AppsReply, CallStatsView, NodesReply, PeerCalls, ProblemInfo};

/// The mesh and its apps, as one node sees them.
pub(crate) struct MeshState {
    pub(crate) nodes: NodesReply,
    pub(crate) apps: AppsReply,
    /// The present problems, worst first.
    pub(crate) problems: Vec<ProblemInfo>,
    /// The apps' URLs on the queried node, for routes that match any host.
    pub(crate) urls: BTreeMap<AppName, Vec<String>>,
    /// A sentence about the machine failures that the apps survive, if the node reports it.
    pub(crate) survival: Option<String>,
}

/// The call counters of the nodes that responded.
#[derive(Default)]
pub(crate) struct CallReport {
    /// The counters of each component, on each node that runs it.
    pub(crate) components: BTreeMap<ComponentId, BTreeMap<NodeId, CallStatsView>>,
    /// The counters of each node's calls to its peers.
    pub(crate) peers: BTreeMap<NodeId, Vec<PeerCalls>>,
}

/// A failed query.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{why}")]
pub(crate) struct SourceError {
    pub(crate) status: StatusCode,
    /// The message that the dashboard shows.
    pub(crate) why: String,
}

/// A node that the dashboard can query.
pub(crate) trait MeshSource: Send + Sync + 'static {
    /// The flags with which `wattle` reaches the same node.
    fn flags(&self) -> Vec<String>;

    /// The current state of the mesh.
    fn state(&self) -> BoxFuture<'_, Result<MeshState, SourceError>>;

    /// The call counters of the nodes in `state`.
    fn calls(&self) -> BoxFuture<'_, Result<CallReport, SourceError>>;

    /// The response of the node's API to GET `path`.
    fn ask<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Value, SourceError>>;

    /// Follows the logs of `app` on all nodes or, without an app, of all components on the queried node. It starts
    /// with the most recent lines.
    fn logs(&self, app: Option<AppName>) -> BoxStream<'static, Result<Value, SourceError>>;

    /// The last entries of the node's audit log.
    fn audit(&self) -> BoxFuture<'_, Result<Value, SourceError>>;
}
