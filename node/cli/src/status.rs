//! `wattle status`.

#[cfg(test)]
mod large_mesh;
mod parts;
pub(crate) mod problems;
pub(crate) mod sites;

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use clap::Args;
use serde::Serialize;
use wattle_contracts::id::{AppName, CellName, NodeId};
use wattle_mesh_core::health::list;
use wattle_mesh_core::sites::AwaitsSite;
use wattle_node_api::{
    AppInfo, AppsReply, BundlesReply, Client, ComponentInfo, DeclaredStore, HealthState,
    HistoryReply, MemberStatus, Names, NodeInfo, NodesReply, SiteHealthInfo, TransferInfo,
};
use wattle_node_local::timestamp;

use self::parts::{MAX_LISTED, PartsView};
use self::sites::SiteRows;
pub(crate) use self::sites::{ago, silence, site_notes};
use super::call_stats::{self, Total};
use super::deploy::{self, Url, urls};
use super::nodes::{Nodes, link_warnings, refusals};
use super::output::{print, print_json, rfc3339, shown};
use super::questions::{Asker, name_unanswered};
use super::recovery::Emergencies;
use super::site::{SiteArgs, SiteLabel};
use super::store::history::{self, FollowerRow};
use super::store::restore::{stopped, unfinished, unprotected};
use super::{NodeArgs, apps, logs, transfers, versions};

/// The number of log lines that are shown for a failing app.
const LOG_LINES: usize = 10;

/// Maximum number of replicas that are queried for all sites.
const MAX_QUERIED_REPLICAS: usize = 48;

/// Show the problems, and an app at each site or the nodes.
///
/// The problems come first, each with its id and the command that helps. Then one screen shows whether the app serves, a row for each site (its state, version, last contact, messages and
/// failures), where each component runs or why it doesn't, the URLs, the location of the data, and the last log lines if
/// something fails. With --cell, it shows one site in detail.
#[derive(Args)]
#[command(mut_arg("site_cell", |arg| arg.help("Show this site in detail")))]
pub(super) struct Status {
    /// The app. Without it, the nodes are listed, as by `wattle node ls`.
    app: Option<AppName>,
    /// List every site. By default, the healthy ones are only counted if there are many.
    #[arg(long, requires = "app")]
    all: bool,
    /// List only the problems, and exit with status 1 if any needs action. Silenced ones don't count.
    #[arg(long, conflicts_with = "all")]
    check: bool,
    #[command(flatten)]
    site: SiteArgs,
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
    /// Its replicated stores, unless they are too many to be queried.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    stores: Vec<DeclaredStore>,
    /// Its files and stores that are on their way between nodes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    transfers: Vec<TransferInfo>,
    /// The histories and the read-only copies of its stores.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    followers: Vec<FollowerRow>,
    /// The sites that have yet to undo a migration.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    restores: Vec<String>,
    /// The changes that can't be undone.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    missing_restore_points: Vec<String>,
    /// The last lines of its log, if something fails.
    log: Vec<String>,
}

impl Status {
    pub(super) async fn run(self) -> Result<()> {
        let wanted = self.site.named();
        if self.check {
            return self.check().await;
        }
        let name = match (&self.app, &wanted) {
            (Some(name), _) => name,
            (None, Some(site)) if site.label != CellName::LABEL => {
                bail!("--site needs an app: wattle status APP --site {site}")
            }
            (None, _) => {
                if !self.node.json {
                    let client = self.node.client()?;
                    print(&self.heading(&client, &client.get("/v1/nodes").await?).await?)?;
                }
                return Nodes { site: self.site, traffic: false, node: self.node }.run().await;
            }
        };
        let client = self.node.client()?;
        let mut nodes: NodesReply = client.get("/v1/nodes").await?;
        if nodes.withheld_apps.contains(name) {
            bail!(AwaitsSite(name.clone()));
        }

        let heading =
            if self.node.json { String::new() } else { self.heading(&client, &nodes).await? };
        let mut reply: AppsReply = client.get("/v1/apps").await?;
        reply.apps.retain(|app| app.name == *name);
        let mut asker = Asker::new(&self.node, &nodes)?;
        let site = wanted.zip(reply.apps.first()).map(|(wanted, app)| find_site(app, &wanted));
        let site = site.transpose()?.cloned();
        match &site {
            Some(site) => asker.keep_to(&site.nodes, &nodes),
            None => call_stats::name_out_of_range(&asker, &reply),
        }
        let unanswered = call_stats::gather(&asker, &mut reply).await?;
        let names = nodes.names();
        name_unanswered("call counts", &unanswered, &names);
        let history = versions::of(&client, name).await?;
        let only = self.site.named().map(Into::into);
        let mut restores = unfinished(&history, &nodes, only.as_ref());
        restores.extend(reply.apps.iter().flat_map(|app| stopped(&history, app, only.as_ref())));
        let missing_restore_points = unprotected(&history, only.as_ref());
        let HistoryReply { current, version, .. } = history;
        let Some(app) = reply.apps.pop() else { bail!("{}", not_declared(name, version)) };
        let mut urls = urls::of_app(&nodes.nodes, &app);
        urls.retain(|url| site.as_ref().is_none_or(|site| site.nodes.contains(&url.node)));
        let (declared_at, declared_by) =
            current.map(|current| (current.at_millis, current.by)).unzip();
        let named = self.site.named();
        let (stores, transfers) = tokio::join!(
            replicated(&client, &app, self.site.named()),
            transfers::transfers(&client, Some(name), named.as_ref())
        );
        let (followers, history) =
            history::for_status(&asker, &nodes, &app, named.map(Into::into)).await?;
        let mut status = AppStatus {
            version,
            declared_at,
            declared_by,
            app,
            urls,
            stores: stores?,
            transfers,
            followers,
            restores,
            missing_restore_points,
            log: Vec::new(),
        };
        let rows = match &site {
            Some(site) => SiteRows::One(site),
            None if self.all => SiteRows::All,
            None => SiteRows::Folded,
        };
        let mut text = text(&status, &nodes.nodes, &names, rows, timestamp::now().0);
        text.push_str(&section("history and copies", history));
        text.push_str(&refusals(&nodes));
        text.push_str(&link_warnings(&nodes));
        if !nodes.offline_sites.is_empty() {
            let BundlesReply { sites, .. } = client.get("/v1/bundles").await?;
            text.push_str(&section(
                "warnings",
                sites.into_iter().flat_map(|one| one.warnings).collect(),
            ));
        }
        let mut emergencies = Emergencies::default();
        emergencies.add_app(&status.app, site.as_ref(), &nodes.nodes);
        if status.app.may_ask && has_failures(&status.app, site.as_ref()) {
            let is_up = |node: &NodeInfo| node.status == MemberStatus::Alive;
            nodes.nodes.retain(|node| node.is_self || (is_up(node) && asker.is_in_range(node.id)));
            status.log = logs::last_lines(asker, &nodes, name, LOG_LINES).await?;
            text.push_str(&section("last lines of the log", status.log.clone()));
        }
        if let Some((health, site)) = status.app.health.as_mut().zip(site) {
            health.sites = vec![site];
        }
        if self.node.json {
            return print_json(&status);
        }
        print(&(heading + &text))?;

        let plain = unreplicated(&client, &status.app, self.site.named()).await;
        status.stores.iter().chain(&plain).for_each(|store| emergencies.add_store(store));
        emergencies.print();
        Ok(())
    }

    async fn heading(&self, client: &Client, nodes: &NodesReply) -> Result<String> {
        let site = self.site.named().map(Into::into);
        let present = problems::present(client, nodes).await?;
        Ok(problems::heading(present, self.app.as_ref(), site.as_ref()))
    }

    async fn check(&self) -> Result<()> {
        if self.site.named().is_some() {
            bail!("--check covers all sites, because one may fail for a cause at another");
        }
        let client = self.node.client()?;
        if let Some(name) = &self.app {
            let reply: AppsReply = client.get("/v1/apps").await?;
            if reply.apps.iter().all(|app| app.name != *name) {
                bail!("{}", not_declared(name, None));
            }
        }
        problems::check(&client, self.app.as_ref(), self.node.json).await
    }
}

/// The stores of `app` without replicas, if a site needs attention. They only add advice, so errors are ignored.
async fn unreplicated(
    client: &Client,
    app: &AppInfo,
    site: Option<SiteLabel>,
) -> Vec<DeclaredStore> {
    if !app.health.iter().flat_map(|health| &health.sites).any(|site| site.needs_attention) {
        return Vec::new();
    }
    let site = site.map(|site| site.to_string());
    let mut query = vec![("app", app.name.as_str()), ("replicas", "false"), ("all", "true")];
    query.extend(site.as_deref().map(|site| ("site", site)));
    crate::store::declared_stores(client, &query).await.unwrap_or_default()
}

/// The replicated stores of `app` at one site or, unless they are many, at all.
async fn replicated(
    client: &Client,
    app: &AppInfo,
    site: Option<SiteLabel>,
) -> Result<Vec<DeclaredStore>> {
    let count: usize = app.providers.iter().map(|provider| provider.replicas.len()).sum();
    if count == 0 || (site.is_none() && count > MAX_QUERIED_REPLICAS) {
        return Ok(Vec::new());
    }
    let site = site.map(|site| site.to_string());
    let mut query = vec![("app", app.name.as_str())];
    query.extend(site.as_deref().map(|site| ("site", site)));
    let mut all = crate::store::declared_stores(client, &query).await?;
    all.retain(|one| one.replication.is_some());
    Ok(all)
}

/// The site of `app` with this label and name.
pub(crate) fn find_site<'a>(app: &'a AppInfo, wanted: &SiteLabel) -> Result<&'a SiteHealthInfo> {
    let Some(health) = &app.health else {
        bail!("the node is too old to report sites, which needs Wattle 0.3; upgrade it");
    };
    let is_it = |site: &&SiteHealthInfo| {
        site.label.as_ref() == Some(&wanted.label) && site.name.as_ref() == Some(&wanted.value)
    };
    if let Some(site) = health.sites.iter().find(is_it) {
        return Ok(site);
    }
    let known = health.sites.iter().filter(|site| site.name.is_some()).map(SiteHealthInfo::title);
    let known = match list(&known.collect::<Vec<_>>()) {
        known if known.is_empty() => "it has no site yet".into(),
        known => format!("its sites are {known}"),
    };
    bail!("this node knows no open site {wanted} of `{}`; {known}; see: wattle site ls", app.name)
}

/// Whether the log may explain something: a failure at a site that has contact.
fn has_failures(app: &AppInfo, site: Option<&SiteHealthInfo>) -> bool {
    let is_updated =
        app.update.as_ref().is_some_and(|update| !update.is_done() && !update.went_back());
    let is_failing = |site: &SiteHealthInfo| site.state == HealthState::Failing;
    match site {
        Some(site) => {
            site.needs_attention && !site.state.is_silent()
                || app.components.iter().any(|component| Total::of(component).failures > 0)
        }
        None => {
            app.components.iter().any(|component| fails(component, is_updated))
                || app.health.iter().flat_map(|health| &health.sites).any(is_failing)
        }
    }
}

fn not_declared(app: &AppName, version: Option<u64>) -> String {
    match version {
        Some(_) => {
            format!("no app `{app}` is declared; for earlier versions: wattle app history {app}")
        }
        None => format!("no app `{app}` is declared; see: wattle app ls"),
    }
}

/// Whether a component has too few replicas, or its calls fail. During an update, the other nodes run the previous
/// version.
fn fails(component: &ComponentInfo, is_updated: bool) -> bool {
    let is_short = component.serving().len() < component.replicas as usize;
    !component.failing.is_empty()
        || (is_short && !is_updated && !component.is_out_of_contact())
        || Total::of(component).failures > 0
}

/// Everything but the log. `now` is in milliseconds since the Unix epoch.
fn text(
    status: &AppStatus,
    nodes: &[NodeInfo],
    names: &Names,
    rows: SiteRows<'_>,
    now: u64,
) -> String {
    let AppStatus { version, declared_at, declared_by, app, urls, stores, .. } = status;
    let version = version.map(|version| format!(" version {version},")).unwrap_or_default();
    let declared = declared_at.zip(declared_by.as_ref());
    let declared = declared.map(|(at, by)| format!(" declared {} by {}", rfc3339(at), shown(by)));
    let mut text = format!("{}:{version}{}\n", app.name, declared.unwrap_or_default());
    if let Some(update) = app.update.as_ref().filter(|update| !update.is_done()) {
        text.push_str(&format!("  {}\n", shown(&update.titled())));
    }
    text.extend(app.health.iter().map(|health| sites::text(&app.name, health, rows, now)));
    let site = if let SiteRows::One(site) = rows { Some(site) } else { None };
    let is_shown = |node: &&NodeInfo| site.is_none_or(|site| site.nodes.contains(&node.id));
    let parts = PartsView { nodes: nodes.iter().filter(is_shown).collect(), names, site, stores };
    text.extend(app.components.iter().map(|component| parts.component(component)));
    text.push_str(&section("unfinished restores", status.restores.clone()));
    text.push_str(&section("missing restore points", status.missing_restore_points.clone()));
    text.push_str(&section("transfers", transfers::lines(&status.transfers, names)));
    text.push_str(&section("answers at", url_lines(urls, nodes, names)));
    let providers = app.providers.iter().flat_map(|provider| parts.provider(provider));
    text.push_str(&section("stores and other providers", providers.collect()));
    let moving = stores.iter().filter(|one| {
        one.identity.forks.is_empty()
            && one.replication.as_ref().is_some_and(|set| set.quorum && !set.settled)
    });
    text.push_str(&section(
        "unfinished changes of replicas",
        moving.filter_map(|one| one.problem.clone()).collect(),
    ));
    let forked = stores.iter().filter(|one| !one.identity.forks.is_empty());
    let forks = forked.flat_map(|one| &one.problem).flat_map(|problem| problem.split("; "));
    text.push_str(&section("histories to choose from", forks.map(str::to_owned).collect()));
    let timers = app.timers.iter();
    let timers = timers.map(|timer| format!("{}: {}", timer.name, apps::timer_note(timer)));
    text + &section("timers", timers.collect())
}

/// The URLs, or of many the first few, beginning with those of the connected node's cell.
fn url_lines(urls: &[Url], nodes: &[NodeInfo], names: &Names) -> Vec<String> {
    let cell = nodes.iter().find(|node| node.is_self).map(|node| &node.cell);
    let near: BTreeSet<NodeId> =
        nodes.iter().filter(|node| Some(&node.cell) == cell).map(|node| node.id).collect();
    let mut urls: Vec<&Url> = urls.iter().collect();
    urls.sort_by_key(|url| !near.contains(&url.node));
    let more = urls.len().checked_sub(MAX_LISTED).filter(|more| *more > 0);
    let lines = urls.iter().take(MAX_LISTED).map(|url| deploy::line(url, names));
    lines.chain(more.map(|more| format!("and {more} more, which --json lists"))).collect()
}

/// Lines under a title; empty if there are none.
pub(crate) fn section(title: &str, lines: Vec<String>) -> String {
    let text: String = lines.iter().map(|line| format!("  {}\n", shown(line))).collect();
    if lines.is_empty() { text } else { format!("\n{title}\n{text}") }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use wattle_contracts::id::{Digest, PublisherKey};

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
        let urls = urls::of_app(&nodes, &app);
        let log = vec!["out of\u{1b}memory".to_owned()];
        let (declared_at, declared_by) = (Some(0), Some("ann".to_owned()));
        let status = AppStatus {
            version: Some(3),
            declared_at,
            declared_by,
            app,
            urls,
            stores: Vec::new(),
            transfers: Vec::new(),
            followers: Vec::new(),
            restores: Vec::new(),
            missing_restore_points: Vec::new(),
            log,
        };
        let text = text(&status, &nodes, &Names::default(), SiteRows::Folded, 0)
            + &section("log", status.log.clone());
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
