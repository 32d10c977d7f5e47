//! Follows an upgrade, and describes its state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, anyhow};
use tokio::time::{Instant, sleep, timeout};
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::UpgradeState;
use wattle_node_api::{Client, NodeUpgrade, UpgradeReply};

use super::PATH;
use crate::output::{notes, rfc3339, shown, table};
use crate::transfers::Arrivals;

/// Interval between two requests for the state, and the timeout of one. A program on trial may hang.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum wait of `wattle bundle sync` for an upgrade that makes no progress.
const SETTLE_TIME: Duration = Duration::from_secs(60);

/// Maximum number of nodes named in one line.
const MAX_NAMED: usize = 8;

/// Prints the progress of the upgrade in `reply`, through restarts of the node, until it ends or nothing has changed for
/// `patience`. Returns the last state, and an error unless all reachable nodes run the release.
pub(super) async fn follow(
    client: &Client,
    reply: UpgradeReply,
    patience: Duration,
) -> (UpgradeReply, Result<()>) {
    let arrivals = Arrivals::default();
    arrivals.during(client, None, follow_nodes(client, reply, patience, &arrivals)).await
}

async fn follow_nodes(
    client: &Client,
    mut reply: UpgradeReply,
    patience: Duration,
    arrivals: &Arrivals,
) -> (UpgradeReply, Result<()>) {
    let Some(declared) = reply.upgrade.clone() else {
        return (reply, Err(anyhow!("the upgrade was withdrawn")));
    };
    let trial_time = Duration::from_secs(declared.release.deadline_seconds.into());
    let (mut printed, mut awaited) = (BTreeMap::new(), BTreeSet::<NodeId>::new());
    let (mut changed, mut is_up) = (Instant::now(), true);
    let outcome = loop {
        if reply.upgrade.as_ref() != Some(&declared) {
            break Err(anyhow!("the upgrade was withdrawn or replaced meanwhile"));
        }
        // A node that switches is unreachable for a while.
        let is_here =
            |node: &&NodeUpgrade| node.is_reachable || (node.state.has_turn() && !node.is_offline);
        awaited.extend(covered(&reply).filter(is_here).map(|node| node.node));
        let nodes: Vec<_> = covered(&reply).filter(|node| awaited.contains(&node.node)).collect();
        for node in &nodes {
            if printed.insert(node.node, (node.state, node.reason.clone())).as_ref()
                != Some(&(node.state, node.reason.clone()))
            {
                changed = Instant::now();
                if node.state != UpgradeState::Waiting || node.reason.is_some() {
                    eprintln!("{}", shown(&line(node)));
                }
            }
        }
        if let Some(failed) = failure(&reply) {
            break Err(anyhow!("the upgrade has stopped: {}", line(failed)));
        }
        let behind: Vec<_> =
            nodes.into_iter().filter(|it| it.state != UpgradeState::Done).collect();
        let (version, lines) = (&declared.release.version, listed(&behind, line, "; "));
        if behind.is_empty() {
            break Ok(());
        } else if behind.iter().all(|node| node.state.is_final()) {
            break Err(anyhow!("not all nodes run Wattle {version}: {lines}"));
        }
        changed = arrivals.of_files().map_or(changed, |at| changed.max(at.into()));
        let is_on_trial = !is_up || behind.iter().any(|node| node.state.has_turn());
        if changed.elapsed() > patience + if is_on_trial { trial_time } else { Duration::ZERO } {
            break Err(anyhow!(
                "the upgrade makes no progress: {lines}. It stays declared; see: wattle mesh upgrade status"
            ));
        }
        sleep(POLL_INTERVAL).await;
        let next = timeout(REQUEST_TIMEOUT, client.get(PATH)).await.ok().and_then(Result::ok);
        is_up = next.is_some();
        reply = next.unwrap_or(reply);
    };
    (reply, outcome)
}

/// Waits for the outcome if an upgrade is under way in the node's cell, so that a bundle's answer reports it. Returns a
/// line about that outcome. A `wait` of zero skips it.
pub(crate) async fn settle(client: &Client, cell: &CellName, wait: Duration) -> Option<String> {
    let reply: UpgradeReply = client.get(PATH).await.ok()?;
    let is_due =
        |node: &NodeUpgrade| node.cell == *cell && node.is_reachable && !node.state.is_final();
    if wait.is_zero() || !covered(&reply).any(is_due) || failure(&reply).is_some() {
        return None;
    }
    let (reply, outcome) = follow(client, reply, wait.min(SETTLE_TIME)).await;
    Some(
        outcome.map_or_else(
            |why| format!("warning: {}\n", shown(&why.to_string())),
            |()| summary(&reply),
        ),
    )
}

/// A paragraph for `wattle status` about an upgrade that has stopped or is unfinished; empty if there is none.
pub(crate) async fn notice(client: &Client) -> String {
    let Ok(reply) = client.get::<UpgradeReply>(PATH).await else { return String::new() };
    let behind = covered(&reply).filter(|node| !node.state.is_final()).count();
    let state = match failure(&reply) {
        Some(failed) => format!("has stopped: {}", line(failed)),
        None if behind > 0 => format!("has not reached {behind} of the nodes yet"),
        None => return String::new(),
    };
    format!("\nthe upgrade of Wattle {}; see: wattle mesh upgrade status\n", shown(&state))
}

/// The result of an upgrade that has succeeded.
pub(super) fn summary(reply: &UpgradeReply) -> String {
    let Some(version) = reply.upgrade.as_ref().map(|it| &it.release.version) else {
        return String::new();
    };
    let done = || covered(reply).filter(|node| node.state == UpgradeState::Done);
    let is_exact = done().all(|node| node.version.as_ref() == Some(version));
    let version = format!("{version}{}", if is_exact { "" } else { " or later" });
    match done().count() {
        0 => format!("declared Wattle {version}\n"),
        1 => format!("1 node runs Wattle {version}\n"),
        count => format!("{count} nodes run Wattle {version}\n"),
    }
}

/// Notes about the nodes and sites that have yet to get the upgrade, and can't be reached.
pub(super) fn absentees(reply: &UpgradeReply) -> Vec<String> {
    let upgrade = reply.upgrade.as_ref().filter(|_| failure(reply).is_none());
    let Some(upgrade) = upgrade.map(|it| &it.release) else { return Vec::new() };
    let sites = reply.offline_sites.iter().filter(|site| {
        let mut nodes = reply.nodes.iter().filter(|node| node.cell == **site).peekable();
        // A node that waits for anything else than the record gives a reason.
        let lacks_it =
            |node: &NodeUpgrade| node.state == UpgradeState::Waiting && node.reason.is_none();
        upgrade.covers(site) && (nodes.peek().is_none() || nodes.any(lacks_it))
    });
    let mut notes: Vec<String> = sites
        .map(|site| format!("the offline site {site} upgrades when it takes its next bundle"))
        .collect();
    let is_away = |node: &&NodeUpgrade| {
        !node.is_reachable && !node.is_offline && node.state == UpgradeState::Waiting
    };
    let away: Vec<_> = covered(reply).filter(is_away).collect();
    if !away.is_empty() {
        notes.push(format!(
            "unreachable nodes upgrade when they return: {}",
            listed(&away, name, ", ")
        ));
    }
    if reply.partial && !reply.nodes.iter().any(|node| node.is_offline) {
        notes.push(
            "this node sees only its own site and the central ones; a central site, such as \
            the office, shows all nodes"
                .into(),
        );
    }
    notes
}

/// The output of `wattle mesh upgrade status`.
pub(super) fn overview(reply: &UpgradeReply) -> String {
    let heading = reply.upgrade.as_ref().map_or("no upgrade is declared\n".into(), |declared| {
        let upgrade = &declared.release;
        let processors: Vec<&str> = upgrade.programs.keys().map(String::as_str).collect();
        let cells: Vec<&str> = upgrade.cells.iter().map(|cell| cell.as_str()).collect();
        let cells = if cells.is_empty() { "all sites".into() } else { cells.join(", ") };
        let (version, at) = (&upgrade.version, rfc3339(declared.at));
        let processors = processors.join(", ");
        format!(
            "Wattle {version} ({processors}) for {cells}, declared by {} at {at}\n",
            declared.by
        )
    });
    let row = |node: &NodeUpgrade| {
        let absence = match (node.is_offline, node.is_reachable) {
            _ if node.state != UpgradeState::Waiting => "-",
            (true, _) => "offline",
            (_, false) => "unreachable",
            _ => "-",
        };
        [
            name(node),
            node.cell.to_string(),
            node.version.as_ref().map_or("-".into(), ToString::to_string),
            node.state.to_string(),
            node.reason.clone().unwrap_or_else(|| absence.into()),
        ]
    };
    let rows: Vec<_> = reply.nodes.iter().map(row).collect();
    let table = table(["NODE", "CELL", "VERSION", "STATE", "REASON"], &rows);
    format!("{heading}{table}{}", notes(&absentees(reply)))
}

/// The nodes that the declared upgrade is for.
fn covered(reply: &UpgradeReply) -> impl Iterator<Item = &NodeUpgrade> {
    let covers = move |node: &&NodeUpgrade| {
        reply.upgrade.as_ref().is_some_and(|upgrade| upgrade.release.covers(&node.cell))
    };
    reply.nodes.iter().filter(covers)
}

/// A node that has rolled the declared upgrade back.
fn failure(reply: &UpgradeReply) -> Option<&NodeUpgrade> {
    covered(reply).find(|node| node.state == UpgradeState::RolledBack)
}

fn name(node: &NodeUpgrade) -> String {
    let id = node.node.short();
    node.name.as_ref().map_or(id.clone(), |name| format!("{name} {id}"))
}

fn line(node: &NodeUpgrade) -> String {
    let reason = node.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
    format!("{}: {}{reason}", name(node), node.state)
}

fn listed(nodes: &[&NodeUpgrade], text: fn(&NodeUpgrade) -> String, separator: &str) -> String {
    let mut texts: Vec<String> = nodes.iter().take(MAX_NAMED).map(|node| text(node)).collect();
    if nodes.len() > MAX_NAMED {
        texts.push(format!("and {} more", nodes.len() - MAX_NAMED));
    }
    texts.join(separator)
}
