//! Fetches the dashboard's data from a node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use futures::future::BoxFuture;
use futures::stream::{BoxStream, once, unfold};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use http::StatusCode;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use wattle_contracts::id::{AppName, NodeId};
use wattle_contracts::record::{Record, StoreSite, UpdatePolicy};
use wattle_node_api::{
    AppInfo, AppRecordReply, AppsReply, Client, LogLine, MemberStatus, NodeInfo, NodesReply,
    PeerCalls, ProblemsReply, UpgradeReply,
};

use super::site_details;
use crate::dashboard::{CallReport, MeshSource, MeshState, SiteTopic, SourceError, is_unfinished};
use crate::deploy::urls;
use crate::questions::Asker;
use crate::{NodeArgs, audit, call_stats, logs, outbox};

/// Timeout for the nodes to report their call counters.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The number of past log lines that are shown.
const LAST_LINES: usize = 200;

/// Maximum number of lines that wait for the browser. If it falls behind, the stream ends and it reconnects.
const MAX_WAITING_LINES: usize = 4096;

/// The number of audit log entries that are shown.
const LAST_ENTRIES: usize = 1000;

/// The node that the command is connected to.
pub(super) struct NodeSource {
    args: Arc<NodeArgs>,
}

impl NodeSource {
    pub(super) fn new(args: NodeArgs) -> Self {
        Self { args: Arc::new(args) }
    }

    async fn find_state(&self) -> Result<MeshState> {
        let client = self.args.client()?;
        let (nodes, apps, problems, survival, upgrade) = tokio::join!(
            client.get::<NodesReply>("/v1/nodes"),
            client.get::<AppsReply>("/v1/apps"),
            client.get::<ProblemsReply>("/v1/problems"),
            client.get::<Value>("/v1/survive"),
            client.get::<UpgradeReply>("/v1/upgrade"),
        );
        let nodes = nodes?;
        let apps = apps?;

        // Older nodes report none of the rest.
        let upgrade = upgrade.ok();
        let problems_unread = problems.as_ref().err().map(ToString::to_string);
        let problems = problems
            .map_or_else(|_| nodes.problems_of_machines(upgrade.as_ref()), |all| all.problems);
        let survival = survival.ok().and_then(|said| {
            Some(format!("{}.", said.get("summary")?.as_str()?.trim_end_matches('.')))
        });
        let mut policies = BTreeMap::new();
        for app in &apps.apps {
            if app.update.as_ref().is_some_and(is_unfinished)
                && let Some(policy) = update_policy(&client, &app.name).await
            {
                policies.insert(app.name.clone(), policy);
            }
        }

        let urls = apps.apps.iter().map(|app| (app.name.clone(), urls_of(app, &nodes))).collect();
        Ok(MeshState { nodes, apps, problems, problems_unread, policies, upgrade, urls, survival })
    }

    async fn find_calls(&self) -> Result<CallReport> {
        let client = self.args.client()?;
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let mut apps: AppsReply = client.get("/v1/apps").await?;
        let mut asker = Asker::new(&self.args, &nodes)?;
        let asked = pollable(&asker, &nodes);
        asker.keep_to(&asked, &nodes);
        call_stats::gather(&asker, &mut apps).await?;
        let peers = find_peer_calls(&asker, &nodes, &apps).await?;
        let components = apps.apps.into_iter().flat_map(|app| app.components);
        let components = components.filter(|component| !component.calls.is_empty());
        Ok(CallReport {
            components: components.map(|component| (component.id, component.calls)).collect(),
            peers,
        })
    }

    async fn find_answer(&self, path: &str) -> Result<Value> {
        Ok(self.args.client()?.get(path).await?)
    }

    async fn find_site(&self, site: StoreSite, topic: SiteTopic) -> Result<Value> {
        match topic {
            SiteTopic::Machines => {
                Ok(serde_json::to_value(site_details::resources(&self.args, &site).await?)?)
            }
            SiteTopic::Stores => {
                Ok(serde_json::to_value(site_details::stores(&self.args, &site).await?)?)
            }
            SiteTopic::Messages => {
                let nodes: NodesReply = self.args.client()?.get("/v1/nodes").await?;
                let may_ask = pollable(&Asker::new(&self.args, &nodes)?, &nodes);
                outbox::of_site(&self.args, &site, &may_ask).await
            }
            SiteTopic::Audit => {
                let nodes: NodesReply = self.args.client()?.get("/v1/nodes").await?;
                self.find_audit(Some(site_details::audit_marks(&nodes, &site))).await
            }
        }
    }

    /// The last entries, or the last of those that contain one of the `marks`.
    async fn find_audit(&self, marks: Option<Vec<String>>) -> Result<Value> {
        let Some(data) = self.args.data_folder() else {
            bail!(
                "the audit log can only be read on the node's own machine: wattle access audit query"
            );
        };
        let read = move || {
            audit::last_entries(&data, LAST_ENTRIES, |line, _| {
                marks.as_ref().is_none_or(|marks| marks.iter().any(|mark| line.contains(mark)))
            })
        };
        let (entries, is_whole) = tokio::task::spawn_blocking(read).await??;
        let problem =
            (!is_whole).then_some("This log is not intact: see wattle access audit verify.");
        Ok(json!({ "entries": entries, "problem": problem }))
    }
}

/// The pilots and the window of the last update of `app`.
async fn update_policy(client: &Client, app: &AppName) -> Option<UpdatePolicy> {
    let reply: AppRecordReply = client.get(&format!("/v1/apps/{app}/record")).await.ok()?;
    let record: Record = reply.record.read().ok()?;
    Some(record.app()?.update.as_ref()?.policy.clone())
}

/// The nodes that can be polled all day.
fn pollable(asker: &Asker, nodes: &NodesReply) -> Vec<NodeId> {
    let mut pollable = without_metered_line(&nodes.nodes);
    pollable.retain(|node| asker.is_in_range(*node));
    pollable
}

/// The nodes to which the way crosses no metered line.
fn without_metered_line(nodes: &[NodeInfo]) -> Vec<NodeId> {
    let metered = nodes.iter().filter(|node| node.metered || node.metered_link);
    let metered: BTreeSet<_> = metered.map(|node| &node.cell).collect();
    let Some(own) = nodes.iter().find(|node| node.is_self).map(|node| &node.cell) else {
        return Vec::new();
    };
    let is_free = |node: &&NodeInfo| {
        if node.cell == *own {
            return !node.metered;
        }
        !metered.contains(own) && !metered.contains(&node.cell)
    };
    nodes.iter().filter(is_free).map(|node| node.id).collect()
}

/// An app's URLs on the connected node, for routes that match any host.
fn urls_of(app: &AppInfo, nodes: &NodesReply) -> Vec<String> {
    let here: Vec<NodeId> =
        nodes.nodes.iter().filter(|node| node.is_self).map(|node| node.id).collect();
    let urls = urls::of_app(&nodes.nodes, app).into_iter();
    urls.filter(|url| here.contains(&url.node) && url.host.is_none()).map(|url| url.url).collect()
}

/// The calls from each node to its peers. Anyone who may query any app may query these.
async fn find_peer_calls(
    asker: &Asker,
    nodes: &NodesReply,
    apps: &AppsReply,
) -> Result<BTreeMap<NodeId, Vec<PeerCalls>>> {
    let mut components = apps.apps.iter().filter(|app| app.may_ask).flat_map(|app| &app.components);
    let Some(about) = components.next() else { return Ok(BTreeMap::new()) };
    let alive =
        nodes.nodes.iter().filter(|node| node.is_self || node.status == MemberStatus::Alive);
    let alive = alive.filter(|node| asker.is_in_range(node.id));
    let questions = alive.map(|node| asker.question(node.id, &about.id, "peer-calls", &()));
    let questions = questions.collect::<Result<_, _>>()?;
    let lines = asker.gather::<PeerCalls>(questions, ANSWER_TIMEOUT).await.lines;
    let mut peers: BTreeMap<NodeId, Vec<PeerCalls>> = BTreeMap::new();
    for (from, calls) in lines {
        peers.entry(from).or_default().push(calls);
    }
    Ok(peers)
}

/// Uses a status that the dashboard can't mistake for a problem with its session.
fn failed(error: anyhow::Error) -> SourceError {
    SourceError { status: StatusCode::BAD_GATEWAY, why: format!("{error:#}") }
}

impl MeshSource for NodeSource {
    fn flags(&self) -> Vec<String> {
        self.args.flags()
    }

    fn state(&self) -> BoxFuture<'_, Result<MeshState, SourceError>> {
        self.find_state().map(|state| state.map_err(failed)).boxed()
    }

    fn calls(&self) -> BoxFuture<'_, Result<CallReport, SourceError>> {
        self.find_calls().map(|report| report.map_err(failed)).boxed()
    }

    fn ask<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Value, SourceError>> {
        self.find_answer(path).map(|answer| answer.map_err(failed)).boxed()
    }

    fn site(&self, site: StoreSite, topic: SiteTopic) -> BoxFuture<'_, Result<Value, SourceError>> {
        self.find_site(site, topic).map(|details| details.map_err(failed)).boxed()
    }

    fn logs(&self, app: Option<AppName>) -> BoxStream<'static, Result<Value, SourceError>> {
        let args = Arc::clone(&self.args);
        match app {
            Some(app) => lines_of(args, app),
            None => {
                once(async move { lines_here(&args).await.map_err(failed) }).try_flatten().boxed()
            }
        }
    }

    fn audit(&self) -> BoxFuture<'_, Result<Value, SourceError>> {
        self.find_audit(None).map(|entries| entries.map_err(failed)).boxed()
    }
}

/// The logs of all components on the connected node.
async fn lines_here(args: &NodeArgs) -> Result<BoxStream<'static, Result<Value, SourceError>>> {
    let path = format!("/v1/logs?lines={LAST_LINES}&follow=true");
    let lines = args.client()?.lines::<LogLine>(&path).await?;
    let lines = lines.map(|line| anyhow::Ok(serde_json::to_value(line?)?));
    Ok(lines.map_err(failed).boxed())
}

/// The logs of an app's components on all nodes.
fn lines_of(args: Arc<NodeArgs>, app: AppName) -> BoxStream<'static, Result<Value, SourceError>> {
    let (queue, lines) = mpsc::channel(MAX_WAITING_LINES);
    let show = move |line: &logs::NodeLine| -> Result<()> {
        queue
            .try_send(serde_json::to_value(line)?)
            .context("the browser can't keep up with the log")
    };
    let following = async move { logs::follow_app(&args, &app, LAST_LINES, show).await };
    // The task ends with the stream.
    let following = AbortOnDropHandle::new(tokio::spawn(following));
    let lines = unfold((lines, Some(following)), |(mut lines, mut following)| async move {
        if let Some(line) = lines.recv().await {
            return Some((Ok(line), (lines, following)));
        }
        match following.take()?.await {
            Ok(Err(error)) => Some((Err(failed(error)), (lines, None))),
            _ => None,
        }
    });
    lines.boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The names of the nodes that are polled from `own`, in a mesh whose ship is metered.
    fn polled_from(own: &str) -> Vec<String> {
        let places = [("office", "hq"), ("till", "north"), ("bridge", "ship"), ("galley", "ship")];
        let node = |(number, (name, cell)): (u8, (&str, &str))| {
            json!({
                "id": NodeId::from_bytes([number; 32]), "name": name, "self": name == own, "cell": cell,
                "metered_link": name == "bridge", "told": false, "ambassador": false, "standing": "alive",
                "connected": true, "one_way": false, "sees": {}, "addresses": [], "found_by": "", "labels": {},
                "version": "", "runs": [], "busy": 0, "memory_bytes": 0,
            })
        };
        let nodes: Vec<NodeInfo> =
            serde_json::from_value((1..).zip(places).map(node).collect()).unwrap();
        let polled = without_metered_line(&nodes);
        nodes
            .into_iter()
            .filter(|node| polled.contains(&node.id))
            .filter_map(|it| it.name)
            .collect()
    }

    #[test]
    fn no_counter_is_polled_across_a_metered_line_in_either_direction() {
        assert_eq!(polled_from("office"), ["office", "till"]);
        assert_eq!(polled_from("galley"), ["bridge", "galley"]);
    }
}
