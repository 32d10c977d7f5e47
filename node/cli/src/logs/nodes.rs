//! Reads the log of each node, through the node that the command line is connected to.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use tokio::time::timeout;
use wattle_contracts::id::{CellName, NodeId};
use wattle_node_api::{
    ClientError, LogLine, LogQuery, MemberStatus, NodeInfo, NodesReply, OfflineLogQuery,
    QuestionRequest,
};

use super::merge::in_order;
use super::offline::OfflineSites;
use super::{NodeLine, Wanted};
use crate::questions::{Answer, Answers, Asker, Gathered};
use crate::site::SiteLabel;

/// Timeout for the nodes to send their last lines.
const LAST_LINES_TIMEOUT: Duration = Duration::from_secs(5);

/// Reads the logs of some components on any node.
pub(super) struct LogReader {
    asker: Asker,
    wanted: Wanted,
    /// The node that the command line is connected to.
    here: NodeId,
    /// The only site whose nodes are read.
    site: Option<SiteLabel>,
}

/// The last lines of all nodes.
pub(super) struct LastLines {
    /// In order of time.
    pub(super) lines: Vec<NodeLine>,
    /// The number of the last line of each node that responded; 0 if it has none.
    pub(super) read: BTreeMap<NodeId, u64>,
    /// The nodes that did not respond, with the reasons.
    pub(super) failed: BTreeMap<NodeId, String>,
    /// Whether lines are missing because a node has refused the query.
    pub(super) is_refused: bool,
}

impl LogReader {
    pub(super) fn new(asker: Asker, wanted: Wanted, here: NodeId) -> Self {
        Self { asker, wanted, here, site: None }
    }

    /// Reads only the nodes of `site`, if there is one.
    pub(super) fn at(self, site: Option<SiteLabel>) -> Self {
        Self { site, ..self }
    }

    fn selects(&self, node: &NodeInfo) -> bool {
        self.site.as_ref().is_none_or(|site| site_of(node, &site.label) == Some(&site.value))
    }

    /// The nodes as the connected node sees them now.
    pub(super) async fn nodes(&self) -> Result<NodesReply, ClientError> {
        self.asker.client().get("/v1/nodes").await
    }

    /// Whether a selected component is known to run on `node`.
    pub(super) fn runs_on(&self, node: &NodeInfo) -> bool {
        self.selects(node) && node.runs.iter().any(|id| self.wanted.covers(id))
    }

    /// The last `count` lines of each live node, and of each node of an offline site.
    pub(super) async fn last_lines_with_offline(
        &self,
        nodes: &NodesReply,
        count: usize,
    ) -> Result<LastLines, ClientError> {
        let offline = OfflineSites::known(&self.asker, &self.wanted, nodes).await?;
        let mut query = OfflineLogQuery {
            lines: count,
            whole_app: self.wanted.whole_app,
            ..OfflineLogQuery::default()
        };
        match &self.site {
            Some(site) if site.label == CellName::LABEL => query.cell = site.value.parse().ok(),
            Some(_) => {
                query.nodes = Some(
                    nodes
                        .nodes
                        .iter()
                        .filter(|node| self.selects(node))
                        .map(|node| node.id)
                        .collect(),
                )
            }
            None => {}
        }
        let (live, copied) = tokio::join!(
            self.last_lines(nodes, count),
            offline.read(&self.asker, &self.wanted, &query, nodes)
        );
        let mut last = live?;
        let mut copied = copied?;

        last.is_refused |= copied.is_refused;
        if let Some(why) = &offline.refusal {
            let selected = nodes.nodes.iter().filter(|node| self.selects(node));
            for node in selected.filter(|node| node.status == MemberStatus::Offline) {
                last.failed.insert(node.id, why.clone());
                last.is_refused = true;
            }
        }

        // A site may be declared offline while it still has its line.
        copied.lines.retain(|line| !last.read.contains_key(&line.node));
        let across = nodes.nodes.iter().filter(|node| offline.is_across(&node.cell));
        across.for_each(|node| _ = last.failed.remove(&node.id));
        last.lines.append(&mut copied.lines);
        Ok(LastLines { lines: in_order(last.lines), ..last })
    }

    /// The last `count` lines of each live node.
    pub(super) async fn last_lines(
        &self,
        nodes: &NodesReply,
        count: usize,
    ) -> Result<LastLines, ClientError> {
        let query = LogQuery { lines: count, ..LogQuery::default() };
        // An unreachable node only matters if the components run there.
        let asked = nodes.nodes.iter().filter(|node| is_there(node) || self.runs_on(node));
        let asked: Vec<NodeId> =
            asked.filter(|node| self.selects(node)).map(|node| node.id).collect();
        let others = asked.iter().filter(|node| **node != self.here);
        let questions: Result<Vec<_>, _> =
            others.map(|node| self.question(*node, &query)).collect();
        let here = timeout(LAST_LINES_TIMEOUT, async {
            if !asked.contains(&self.here) {
                return Ok(Vec::new());
            }
            let lines = self.asker.client().lines::<LogLine>(&self.path(&query)).await?;
            lines.try_collect::<Vec<_>>().await
        });
        let others = self.asker.gather::<LogLine>(questions?, LAST_LINES_TIMEOUT);
        let (here, Gathered { mut lines, mut failed, refused }) = tokio::join!(here, others);
        match here {
            Ok(of_here) => lines.extend(of_here?.into_iter().map(|line| (self.here, line))),
            Err(_) => {
                let why = format!("no response within {LAST_LINES_TIMEOUT:?}");
                failed.insert(self.here, why);
            }
        }
        let answered = asked.into_iter().filter(|node| !failed.contains_key(node));
        let mut read: BTreeMap<NodeId, u64> = answered.map(|node| (node, 0)).collect();
        for (node, line) in &lines {
            let read = read.entry(*node).or_default();
            *read = line.number.max(*read);
        }
        let lines =
            in_order(lines.into_iter().map(|(node, line)| NodeLine { node, line }).collect());
        Ok(LastLines { lines, read, failed, is_refused: !refused.is_empty() })
    }

    /// Follows the logs of `nodes` after the given line numbers. The connected node must be passed alone.
    pub(super) async fn follow(
        &self,
        nodes: &[(NodeId, u64)],
    ) -> Result<Answers<LogLine>, ClientError> {
        let query =
            |after| LogQuery { lines: 0, follow: true, after: Some(after), whole_app: false };
        if let [(node, after)] = nodes
            && *node == self.here
        {
            let (node, path) = (*node, self.path(&query(*after)));
            let lines = self.asker.client().lines::<LogLine>(&path).await?;
            return Ok(lines.map_ok(move |line| (node, Answer::Line(line))).boxed());
        }
        let questions = nodes.iter().map(|(node, after)| self.question(*node, &query(*after)));
        self.asker.ask_all(questions.collect::<Result<_, _>>()?).await
    }

    fn question(&self, node: NodeId, query: &LogQuery) -> Result<QuestionRequest, ClientError> {
        let Wanted { target, whole_app } = &self.wanted;
        let query = LogQuery { whole_app: *whole_app, ..query.clone() };
        self.asker.question(node, target, "logs", &query)
    }

    /// The same query as a path on the connected node, which version 0.1 supports too.
    fn path(&self, LogQuery { lines, follow, after, .. }: &LogQuery) -> String {
        let after = after.map(|after| format!("&after={after}")).unwrap_or_default();
        format!("/v1/logs?lines={lines}&follow={follow}&of={}{after}", self.wanted.name())
    }
}

/// The value of a node's `label`. Every node is in a cell, even without that label.
pub(super) fn site_of<'a>(node: &'a NodeInfo, label: &str) -> Option<&'a str> {
    if label == CellName::LABEL {
        Some(node.cell.as_str())
    } else {
        node.labels.get(label).map(String::as_str)
    }
}

/// Whether a node can be queried.
pub(super) fn is_there(node: &NodeInfo) -> bool {
    node.is_self || node.status == MemberStatus::Alive
}
