//! `wattle status`.

use anyhow::{Result, bail};
use clap::Args;
use serde::Serialize;
use wattle_contracts::id::AppName;
use wattle_node_api::{
    AppInfo, AppsReply, ComponentInfo, HistoryReply, MemberStatus, Names, NodeInfo, NodesReply,
};

use super::call_stats::{self, Total};
use super::deploy::{self, Url, urls};
use super::nodes::Nodes;
use super::output::{print, print_json, rfc3339, shown};
use super::questions::{Asker, name_unanswered};
use super::{NodeArgs, apps, logs, versions};

/// The number of log lines that are shown for a failing app.
const LOG_LINES: usize = 10;

/// Show the status of an app or, without one, of the nodes.
///
/// One screen shows the app's version and who declared it, where each component runs or why it doesn't, its URLs, the
/// location of its data, and its last log lines if something fails.
#[derive(Args)]
pub(super) struct Status {
    /// The app. Without it, the nodes are listed, as by `wattle nodes`.
    app: Option<AppName>,
    #[command(flatten)]
    node: NodeArgs,
}

/// The output in JSON.
#[derive(Serialize)]
struct AppStatus {
    /// Its version number, if versions are counted.
    version: Option<u64>,
    /// The time of its declaration, in milliseconds since the Unix epoch, and the signer.
    declared_at: Option<u64>,
    declared_by: Option<String>,
    #[serde(flatten)]
    app: AppInfo,
    urls: Vec<Url>,
    /// The last lines of its log, if something fails.
    log: Vec<String>,
}

impl Status {
    pub(super) async fn run(self) -> Result<()> {
        let Some(name) = &self.app else {
            return Nodes { cell: None, node: self.node }.run().await;
        };
        let client = self.node.client()?;
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let mut reply: AppsReply = client.get("/v1/apps").await?;
        reply.apps.retain(|app| app.name == *name);
        let asker = Asker::new(&self.node, &nodes)?;
        let unanswered = call_stats::gather(&asker, &mut reply).await?;
        let names = nodes.names();
        name_unanswered("calls", &unanswered, &names);
        let HistoryReply { current, version, .. } = versions::of(&client, name).await?;
        let Some(app) = reply.apps.pop() else { bail!("{}", not_declared(name, version)) };
        let is_updated =
            app.update.as_ref().is_some_and(|update| !update.is_done() && !update.went_back());
        let is_failing = app.components.iter().any(|component| fails(component, is_updated));
        let log = if app.may_ask && is_failing {
            logs::last_lines(asker, &nodes, name, LOG_LINES).await?
        } else {
            Vec::new()
        };
        let urls = urls(&nodes.nodes, &app.http);
        let (declared_at, declared_by) =
            current.map(|current| (current.at_millis, current.by)).unzip();
        let status = AppStatus { version, declared_at, declared_by, app, urls, log };
        if self.node.json {
            print_json(&status)
        } else {
            print(&text(&status, &nodes.nodes, &names))
        }
    }
}

fn not_declared(app: &AppName, version: Option<u64>) -> String {
    match version {
        Some(_) => {
            format!("no app `{app}` is declared; for earlier versions: wattle history {app}")
        }
        None => format!("no app `{app}` is declared; see: wattle apps"),
    }
}

/// Whether a component has too few replicas, or its calls fail. During an update, the other nodes run the previous
/// version.
fn fails(component: &ComponentInfo, is_updated: bool) -> bool {
    !component.failing.is_empty()
        || (component.running.len() < component.replicas as usize && !is_updated)
        || Total::of(component).failures > 0
}

fn text(status: &AppStatus, nodes: &[NodeInfo], names: &Names) -> String {
    let AppStatus { version, declared_at, declared_by, app, urls, log } = status;
    let version = version.map(|version| format!(" version {version},")).unwrap_or_default();
    let declared = declared_at.zip(declared_by.as_ref());
    let declared = declared.map(|(at, by)| format!(" declared {} by {}", rfc3339(at), shown(by)));
    let mut text = format!("{}:{version}{}\n", app.name, declared.unwrap_or_default());
    if let Some(update) = app.update.as_ref().filter(|update| !update.is_done()) {
        text.push_str(&format!("  {}\n", shown(&update.text)));
    }
    for component in &app.components {
        text.push_str(&component_text(component, nodes, names));
    }
    let mut section = |title: &str, lines: Vec<String>| {
        if !lines.is_empty() {
            let lines: String = lines.iter().map(|line| format!("  {}\n", shown(line))).collect();
            text.push_str(&format!("\n{title}\n{lines}"));
        }
    };
    section("answers at", urls.iter().map(|url| deploy::line(url, names)).collect());
    let providers = app.providers.iter().map(|provider| {
        let place = provider.home.map_or("served by every eligible node".into(), |home| {
            let is_there =
                nodes.iter().any(|node| node.id == home && node.status == MemberStatus::Alive);
            let away = if is_there { "" } else { ", which is unreachable: calls to it fail" };
            format!("its data is on {}{away}", names.short(home))
        });
        let failing = provider.failing.iter();
        let failing =
            failing.map(|(node, why)| format!("; fails on {}: {why}", names.short(*node)));
        format!("{} ({}): {place}{}", provider.id, provider.contract, failing.collect::<String>())
    });
    section("stores and other providers", providers.collect());
    let timers = app.timers.iter();
    let timers = timers.map(|timer| format!("{}: {}", timer.name, apps::timer_note(timer)));
    section("timers", timers.collect());
    section("last lines of the log", log.clone());
    text
}

/// The replica count of a component, and its state on each node involved.
fn component_text(component: &ComponentInfo, nodes: &[NodeInfo], names: &Names) -> String {
    let ComponentInfo { id, replicas, running, failing, placed, .. } = component;
    let many = if *replicas == 1 { "node" } else { "nodes" };
    let mut text = format!("\n{id} runs on {} of {replicas} {many}\n", component.serving().len());
    let mut line = |node, says: String| {
        text.push_str(&format!("  {}  {}\n", shown(&names.short(node)), shown(&says)));
    };
    for node in running {
        let stats = component.calls.get(node);
        let since = stats.and_then(|stats| stats.since);
        let since = since.map(|since| format!(" since {}", rfc3339(since))).unwrap_or_default();
        let calls =
            stats.map(|stats| format!(", {} calls, {} failed", stats.calls, stats.failures));
        line(*node, format!("runs{since}{}", calls.unwrap_or_default()));
    }
    for (node, why) in failing {
        line(*node, format!("can't run it: {why}"));
    }
    let others = nodes.iter().filter(|node| {
        !running.contains(&node.id)
            && !failing.contains_key(&node.id)
            && node.status == MemberStatus::Alive
    });
    for node in others {
        match (node.runs.contains(id), placed.contains(&node.id)) {
            (true, _) => line(node.id, "still runs an earlier version".into()),
            (false, true) => line(node.id, "is about to run it".into()),
            (false, false) => {}
        }
    }
    let total = Total::of(component);
    let last = total.last_failure(names).map(|last| format!("  last failure: {last}\n"));
    let shortfall = component.shortfall.as_ref().map(|why| format!("  {}\n", shown(why)));
    text + &shortfall.unwrap_or_default() + &last.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use wattle_contracts::id::{Digest, NodeId, PublisherKey};

    use super::*;

    #[test]
    fn one_screen_shows_placement_uptime_and_failures() {
        let [here, there, away] = [1, 2, 3].map(|byte| NodeId::from_bytes([byte; 32]));
        let node = |id: NodeId, status: &str, runs: &[&str]| -> NodeInfo {
            let node = json!({
                "id": id, "self": id == here, "cell": "main", "told": false, "ambassador": false,
                "standing": status, "connected": true, "one_way": false, "sees": {}, "addresses": [],
                "found_by": "mdns", "labels": {}, "version": "0.2.0", "runs": runs, "busy": 0,
                "memory_bytes": 0, "http": "192.0.2.7:80",
            });
            serde_json::from_value(node).unwrap()
        };
        let nodes = [node(here, "alive", &["shop/web"]), node(there, "alive", &["shop/web"])];
        let app = json!({
            "name": "shop",
            "components": [{
                "id": "shop/web", "digest": Digest::of(b""), "publisher": PublisherKey::from_bytes([1; 32]),
                "replicas": 2, "on": {}, "placed": [here, there], "running": [here], "failing": {},
                "calls": { here.to_string(): { "calls": 7, "failures": 0, "since": 0 } },
            }],
            "providers": [
                { "id": "shop/carts", "contract": "wasi:keyvalue", "home": away, "on": {} },
            ],
            "http": [{ "path": "/buy", "component": "web" }],
        });
        let app: AppInfo = serde_json::from_value(app).unwrap();
        assert!(fails(&app.components[0], false));
        let urls = urls(&nodes, &app.http);
        let log = vec!["out of\u{1b}memory".to_owned()];
        let (declared_at, declared_by) = (Some(0), Some("ann".to_owned()));
        let status = AppStatus { version: Some(3), declared_at, declared_by, app, urls, log };
        let text = text(&status, &nodes, &Names::default());
        for part in [
            "shop: version 3, declared 1970-01-01T00:00:00Z by ann\n",
            "shop/web runs on 1 of 2 nodes\n",
            "runs since 1970-01-01T00:00:00Z, 7 calls, 0 failed\n",
            "still runs an earlier version\n",
            "http://192.0.2.7:80/buy",
            "which is unreachable: calls to it fail\n",
            "  out of\\u{1b}memory\n",
        ] {
            assert!(text.contains(part), "no `{part}` in\n{text}");
        }
    }
}
