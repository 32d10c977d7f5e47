//! The source of the dashboard's data.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use http::StatusCode;
use serde::Deserialize;
use serde_json::Value;
use wattle_contracts::id::{AppName, ComponentId, NodeId};
use wattle_contracts::record::{StoreSite, UpdatePolicy};
use wattle_node_api::{AppsReply, CallStatsView, NodesReply, PeerCalls, ProblemInfo, UpgradeReply};

/// The mesh and its apps, as one node sees them.
pub(crate) struct MeshState {
    pub(crate) nodes: NodesReply,
    pub(crate) apps: AppsReply,
    /// The present problems, and those that have ended recently.
    pub(crate) problems: Vec<ProblemInfo>,
    /// The reason why the node has not listed its problems. Those of machines are then derived from `nodes`.
    pub(crate) problems_unread: Option<String>,
    /// The policies of the unfinished updates.
    pub(crate) policies: BTreeMap<AppName, UpdatePolicy>,
    /// The upgrade of Wattle, if the node reports it.
    pub(crate) upgrade: Option<UpgradeReply>,
    /// The apps' URLs on the queried node, for routes that match any host.
    pub(crate) urls: BTreeMap<AppName, Vec<String>>,
    /// A sentence about the machine failures that the apps survive, if the node reports it.
    pub(crate) survival: Option<String>,
}

impl MeshState {
    /// The problems that have not ended.
    pub(super) fn present_problems(&self) -> impl Iterator<Item = &ProblemInfo> {
        self.problems.iter().filter(|problem| problem.end.is_none())
    }
}

/// A part of a site's page that is not in the summary.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum SiteTopic {
    Machines,
    Stores,
    Messages,
    Audit,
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

/// Timeout of each query that is not a stream. A node that hangs must not keep its last state on the screen.
const QUERY_TIMEOUT: Duration = Duration::from_secs(30);

/// The result of `query`, or an error if it takes too long.
pub(super) async fn in_time<T>(
    query: BoxFuture<'_, Result<T, SourceError>>,
) -> Result<T, SourceError> {
    let late = |_| SourceError {
        status: StatusCode::GATEWAY_TIMEOUT,
        why: format!("the node has not responded within {QUERY_TIMEOUT:?}"),
    };
    tokio::time::timeout(QUERY_TIMEOUT, query).await.map_err(late)?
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

    /// The details of `site`, for which its nodes may be queried.
    fn site(&self, site: StoreSite, topic: SiteTopic) -> BoxFuture<'_, Result<Value, SourceError>>;

    /// Follows the logs of `app` on all nodes or, without an app, of all components on the queried node. It starts
    /// with the most recent lines.
    fn logs(&self, app: Option<AppName>) -> BoxStream<'static, Result<Value, SourceError>>;

    /// The last entries of the node's audit log.
    fn audit(&self) -> BoxFuture<'_, Result<Value, SourceError>>;
}
