//! `wattle store check` and `wattle store repair`.

use std::collections::BTreeSet;
use std::io::{BufRead as _, IsTerminal as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use futures::{StreamExt as _, TryStreamExt as _};
use serde::Serialize;
use wattle_contracts::id::{AppName, ComponentId, NodeId};
use wattle_node_api::{
    AppInfo, AppsReply, CheckStatus, Client, Findings, MemberStatus, Names, NodesReply,
    STORES_OF_ALL,
};
use wattle_node_storage::state::IsCancelled;
use wattle_node_stores::admin::check_folder;
use wattle_node_stores::backup::with_stopped;

use super::sites::{StoreScope, declared_stores, named};
use super::take_over::{COPY_TIMEOUT, POLL_INTERVAL};
use crate::NodeArgs;
use crate::output::{print, print_json, shown};
use crate::questions::Asker;
use crate::site::SiteArgs;

/// The number of nodes that check at the same time.
const ASKED_AT_ONCE: usize = 32;

#[derive(Args)]
pub(crate) struct Check {
    /// Only the stores of this app.
    app: Option<AppName>,
    #[command(flatten)]
    site: SiteArgs,
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Args)]
pub(crate) struct Repair {
    /// The store, as `wattle store check` names it.
    #[arg(value_name = "APP/STORE")]
    store: ComponentId,
    /// Don't ask before discarding damaged data.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    site: SiteArgs,
    #[command(flatten)]
    node: NodeArgs,
}

/// The result of one node.
#[derive(Serialize)]
struct NodeReport {
    node: NodeId,
    #[serde(flatten)]
    findings: Findings,
    /// The reason why the node has not checked anything.
    #[serde(skip_serializing_if = "Option::is_none")]
    failed: Option<String>,
}

impl Check {
    pub(super) async fn run(self) -> Result<()> {
        let app = self.app.as_ref();
        let (reports, names) = match self.node.client()?.get::<NodesReply>("/v1/nodes").await {
            Ok(nodes) => (
                check_all(&Asker::new(&self.node, &nodes)?, &nodes, app, &self.site).await?,
                nodes.names(),
            ),
            Err(error) => match self.node.data_folder().filter(|folder| folder.is_dir()) {
                Some(folder) if error.is_nobody() && named(&self.site).is_none() => {
                    (vec![check_stopped(&folder, app)?], Names::default())
                }
                _ => return Err(error.into()),
            },
        };
        conclude(&reports, &names, self.node.json)?;
        let stores: usize = reports.iter().map(|report| report.findings.checked.len()).sum();
        if !self.node.json {
            print(&format!("no damage found (stores: {stores}, nodes: {})\n", reports.len()))?;
        }
        Ok(())
    }
}

impl Repair {
    pub(super) async fn run(self) -> Result<()> {
        let nodes: NodesReply = self.node.client()?.get("/v1/nodes").await?;
        let (asker, names, store) =
            (Asker::new(&self.node, &nodes)?, nodes.names(), self.store.to_string());
        let mut copying = self.nodes_being_copied_to(asker.client(), &BTreeSet::new()).await?;
        let mut reports = check_all(&asker, &nodes, Some(&self.store.app), &self.site).await?;
        for report in &mut reports {
            report.findings.damaged.retain(|damage| damage.store == store);
            copying.extend(
                report
                    .findings
                    .differing
                    .iter()
                    .filter(|(of, _)| *of == store)
                    .map(|(_, node)| *node),
            );
        }
        reports.retain(|report| !report.findings.damaged.is_empty());
        if reports.is_empty() && !copying.is_empty() {
            return self.wait_for_copies(asker.client(), copying, &names).await;
        }
        ensure!(
            !reports.is_empty(),
            "no reachable node has found damage in `{store}`; see: wattle store check"
        );
        self.confirm(&reports, &names)?;
        let mut repaired = Vec::new();
        for report in reports {
            repaired.push(ask(&asker, report.node, &self.store, "repair-store").await);
        }
        self.report(&repaired, &names)
    }

    /// The nodes whose replica is being replaced by a new copy. Fails if an `awaited` one can't be reached.
    async fn nodes_being_copied_to(
        &self,
        client: &Client,
        awaited: &BTreeSet<NodeId>,
    ) -> Result<BTreeSet<NodeId>> {
        let (store, site) =
            (self.store.to_string(), named(&self.site).map(|site| site.to_string()));
        let mut query = vec![("store", store.as_str())];
        query.extend(site.as_deref().map(|site| ("site", site)));
        let mut nodes = BTreeSet::new();
        for one in declared_stores(client, &query).await? {
            let Some(set) = one.replication else { continue };
            // An only replica has none to copy from, and is repaired in place.
            if set.members.len() == 1 && awaited.is_empty() {
                continue;
            }
            let waiting =
                set.members.iter().filter(|member| member.reachable && !member.role.works());
            let waiting: Vec<NodeId> = waiting.map(|member| member.node).collect();
            let is_away =
                set.members.iter().any(|one| !one.reachable && awaited.contains(&one.node));
            ensure!(
                !is_away && (set.quorum || waiting.is_empty()),
                "{}",
                shown(&one.problem.unwrap_or_default())
            );
            nodes.extend(waiting);
        }
        Ok(nodes)
    }

    /// Waits for the repair that the replicas on `nodes` have begun by themselves.
    async fn wait_for_copies(
        &self,
        client: &Client,
        nodes: BTreeSet<NodeId>,
        names: &Names,
    ) -> Result<()> {
        let until = Instant::now() + COPY_TIMEOUT;
        while !self.nodes_being_copied_to(client, &nodes).await?.is_empty() {
            ensure!(
                Instant::now() < until,
                "`{}` is still being copied; see: wattle store ls",
                self.store
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let report = |node| NodeReport { node, findings: Findings::default(), failed: None };
        self.report(&nodes.into_iter().map(report).collect::<Vec<_>>(), names)
    }

    fn report(&self, repaired: &[NodeReport], names: &Names) -> Result<()> {
        conclude(repaired, names, self.node.json)?;
        for report in repaired.iter().filter(|_| !self.node.json) {
            print(&format!("repaired {} on {}\n", self.store, shown(&names.short(report.node))))?;
        }
        Ok(())
    }

    /// Asks an operator at a terminal before data is given up; anybody else must pass `--yes`.
    fn confirm(&self, reports: &[NodeReport], names: &Names) -> Result<()> {
        let losses = reports.iter().flat_map(|report| {
            let lossy = report.findings.damaged.iter().filter(|damage| damage.is_lossy);
            lossy.map(|damage| format!("on {}, {}", names.short(report.node), damage.problem))
        });
        let losses: Vec<String> = losses.collect();
        if self.yes || losses.is_empty() {
            return Ok(());
        }
        let what = shown(&format!(
            "this discards the damaged data of `{}`: {}",
            self.store,
            losses.join("; ")
        ));
        ensure!(std::io::stdin().is_terminal(), "{what}; confirm with --yes");
        eprint!("{what}. Continue? [y/N] ");
        let mut answer = String::new();
        std::io::stdin().lock().read_line(&mut answer)?;
        ensure!(matches!(answer.trim(), "y" | "Y" | "yes"), "nothing was changed");
        Ok(())
    }
}

async fn check_all(
    asker: &Asker,
    nodes: &NodesReply,
    app: Option<&AppName>,
    site: &SiteArgs,
) -> Result<Vec<NodeReport>> {
    let mut scope = StoreScope::new(site, asker.client(), nodes).await?;
    let replicated = scope.add_replicated(asker.client(), app).await?;
    let target: ComponentId =
        app.map_or(STORES_OF_ALL.into(), |app| format!("{app}/all")).parse()?;
    // A node that has left counts only while it has the data of a store.
    let apps: AppsReply = asker.client().get("/v1/apps").await?;
    let apps = apps.apps.iter().filter(|info| app.is_none_or(|app| info.name == *app));
    let apps: Vec<&AppInfo> = apps.collect();
    let elected =
        scope.elected.iter().filter(|one| app.is_none_or(|app| one.instance.store.app == *app));
    let homes = apps.iter().flat_map(|app| &app.providers).filter_map(|store| store.home);
    let homes = homes.chain(elected.flat_map(|one| one.homes.iter().copied()));
    let replicas = replicated.iter().flat_map(|one| &one.replication).flat_map(|set| &set.members);
    let homes = homes.chain(replicas.map(|member| member.node));
    let homes: BTreeSet<NodeId> = homes.filter(|home| scope.has_node(*home)).collect();
    let members = nodes
        .nodes
        .iter()
        .filter(|node| scope.has_node(node.id) && node.status != MemberStatus::Offline)
        .filter(|node| node.status != MemberStatus::Left || homes.contains(&node.id));
    let checks = members.map(|node| ask(asker, node.id, &target, "check-stores"));
    let mut reports: Vec<NodeReport> =
        futures::stream::iter(checks).buffered(ASKED_AT_ONCE).collect().await;
    let lost = homes.iter().filter(|home| nodes.nodes.iter().all(|node| node.id != **home));
    reports.extend(lost.map(|home| NodeReport {
        node: *home,
        findings: Findings::default(),
        failed: Some("it is the home of a store or has a replica, and is no longer a member; see: wattle app ls".into()),
    }));
    // A removed app may still have stores.
    let found_nothing = |report: &NodeReport| report.failed.is_none() && is_empty(&report.findings);
    if let Some(app) = app.filter(|_| apps.is_empty() && reports.iter().all(found_nothing)) {
        bail!("there is no app `{app}`, and no node has a store of it; see: wattle store ls");
    }
    Ok(reports)
}

fn is_empty(findings: &Findings) -> bool {
    findings.checked.is_empty() && findings.damaged.is_empty() && findings.unchecked.is_empty()
}

async fn ask(asker: &Asker, node: NodeId, target: &ComponentId, question: &str) -> NodeReport {
    let answer = async {
        let lines = asker.ask::<CheckStatus, _>(node, target, question, &()).await?;
        match lines.try_collect::<Vec<_>>().await?.pop().context("its response was interrupted")? {
            CheckStatus::Done(findings) => Ok(findings),
            CheckStatus::Failed { why } => bail!(why),
        }
    };
    match answer.await {
        Ok(findings) => NodeReport { node, findings, failed: None },
        Err(error) => {
            NodeReport { node, findings: Findings::default(), failed: Some(format!("{error:#}")) }
        }
    }
}

/// Checks a data folder on which no node runs.
fn check_stopped(folder: &Path, app: Option<&AppName>) -> Result<NodeReport> {
    let is_cancelled: IsCancelled = Arc::new(|| false);
    let (node, findings) = with_stopped(folder, |data_dir, database| {
        eprintln!(
            "no node runs on {}: checking only that folder; a repair needs the node running",
            folder.display()
        );
        check_folder(data_dir, database, app, &is_cancelled)
    })?;
    if let Some(app) = app.filter(|_| is_empty(&findings)) {
        bail!("{} has no store of `{app}`", folder.display());
    }
    Ok(NodeReport { node, findings, failed: None })
}

/// Prints the findings. Fails if anything is damaged or was not checked.
fn conclude(reports: &[NodeReport], names: &Names, json: bool) -> Result<()> {
    let (mut lines, mut damaged, mut is_complete) = (Vec::new(), Vec::new(), true);
    for NodeReport { node, findings, failed } in reports {
        let node = names.short(*node);
        for damage in &findings.damaged {
            lines.push(format!("{} on {node} is damaged: {}", damage.store, damage.problem));
            lines.push(format!("  {}", damage.remedy));
            damaged.push(damage.store.as_str());
        }
        // A node that reports the damage itself knows the remedy.
        let is_reported = |store: &String, node: NodeId| {
            let own = reports.iter().filter(|report| report.node == node);
            own.flat_map(|report| &report.findings.damaged).any(|damage| damage.store == *store)
        };
        for (store, other) in &findings.differing {
            if is_reported(store, *other) {
                continue;
            }
            lines.push(format!(
                "{store} on {} differed from the other replicas",
                names.short(*other)
            ));
            lines.push("  it gets a new copy by itself; check its disk".into());
            damaged.push(store);
        }
        lines.extend(findings.notes.iter().map(|note| format!("on {node}, {note}")));
        let unchecked = findings.unchecked.iter();
        lines.extend(
            unchecked.map(|(store, why)| format!("{store} on {node} was not checked: {why}")),
        );
        lines.extend(failed.iter().map(|why| format!("{node} was not checked: {why}")));
        is_complete &= findings.unchecked.is_empty() && failed.is_none();
    }
    if json {
        print_json(&reports)?;
    } else {
        print(&lines.iter().map(|line| shown(line) + "\n").collect::<String>())?;
    }
    damaged.sort_unstable();
    damaged.dedup();
    if !damaged.is_empty() {
        bail!("damaged: {}; see: wattle help damaged-data", shown(&damaged.join(", ")));
    }
    ensure!(is_complete, "not everything could be checked; run this again when the cause is gone");
    Ok(())
}
