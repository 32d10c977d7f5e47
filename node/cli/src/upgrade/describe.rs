//! Describes the state of an upgrade.

use std::collections::BTreeSet;

use wattle_contracts::id::CellName;
use wattle_contracts::quantity::format_millis;
use wattle_contracts::record::{UpgradeState, Window};
use wattle_contracts::schedule::{crontab, local_time};
use wattle_contracts::trust::UnixMillis;
use wattle_node_api::{Client, DeclaredUpgrade, NodeUpgrade, UpgradeReply};

use super::PATH;
use crate::output::{notes, rfc3339, shown, table, terminal_width};

/// Maximum number of nodes or sites named in one line.
const MAX_NAMED: usize = 8;

/// A paragraph for `wattle status` about an upgrade that has stopped or is unfinished; empty if there is none.
pub(crate) async fn notice(client: &Client) -> String {
    let Ok(reply) = client.get::<UpgradeReply>(PATH).await else { return String::new() };
    let behind = || covered(&reply).filter(|node| !node.state.is_final());
    let count = behind().count();
    let state = match failure(&reply) {
        Some(failed) => format!("has stopped: {}", line(failed)),
        None if !reply.stopped_sites.is_empty() => {
            format!("has stopped at {}", stopped_sites(&reply))
        }
        None if count == 0 => return String::new(),
        None if behind().all(|node| node.window.is_some()) => {
            format!("waits for its window on {count} of the nodes")
        }
        None => format!("has not reached {count} of the nodes yet"),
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

/// Notes about the nodes and sites that have yet to switch, and can't do so now.
pub(crate) fn absentees(reply: &UpgradeReply) -> Vec<String> {
    let upgrade = reply.upgrade.as_ref().filter(|_| failure(reply).is_none());
    let Some(upgrade) = upgrade.map(|it| &it.release) else { return Vec::new() };

    let sites = reply.offline_sites.iter().filter(|site| {
        let mut nodes = reply.nodes.iter().filter(|node| node.cell == **site).peekable();
        // A node that waits for anything else than the record gives a reason.
        let lacks_it = |node: &NodeUpgrade| {
            node.is_offline && node.state == UpgradeState::Waiting && node.reason.is_none()
        };
        upgrade.covers(site) && (nodes.peek().is_none() || nodes.any(lacks_it))
    });
    let mut notes: Vec<String> = sites
        .map(|id| {
            format!("the offline site {} upgrades when it takes its next bundle", site(reply, id))
        })
        .collect();

    if !reply.stopped_sites.is_empty() {
        notes.push(format!(
            "a rollback has stopped the upgrade at {}, but not at the other sites; to try again, repeat the upgrade",
            stopped_sites(reply)
        ));
    }

    let waiting = || {
        covered(reply).filter(|node| {
            node.state == UpgradeState::Waiting && !reply.stopped_sites.contains(&node.cell)
        })
    };
    let away = listed(waiting().filter(|it| !it.is_reachable && !it.is_offline).map(name), ", ");
    if !away.is_empty() {
        notes.push(format!("unreachable nodes upgrade when they return: {away}"));
    }

    if let Some(why) = unable_pilot(reply) {
        notes.push(why);
    } else if reply.awaits_pilots {
        let pilots = listed(upgrade.pilots.iter().map(|id| site(reply, id)), ", ");
        notes.push(format!(
            "the other sites begin once the release has proven itself at {pilots}; to choose another pilot, repeat \
             the upgrade"
        ));
    }
    let postponed = listed(waiting().filter(|it| it.window.is_some()).map(name), ", ");
    if !postponed.is_empty() {
        notes.push(format!(
            "these nodes wait for their window: {postponed}; to switch at once: wattle mesh upgrade --now"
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

/// The advice if all nodes of a pilot have finished without the release, or if no pilot has a node any more.
pub(super) fn unable_pilot(reply: &UpgradeReply) -> Option<String> {
    let pilots = &reply.upgrade.as_ref().filter(|_| reply.awaits_pilots)?.release.pilots;
    let is_unable = |pilot: &&CellName| {
        let mut nodes = reply.nodes.iter().filter(|node| node.cell == **pilot).peekable();
        nodes.peek().is_some()
            && nodes.all(|node| matches!(node.state, UpgradeState::OptedOut | UpgradeState::Unable))
    };

    let why = if !reply.partial && !reply.nodes.iter().any(|node| pilots.contains(&node.cell)) {
        format!("the pilot {} is closed, or has no machine", site(reply, pilots.first()?))
    } else {
        let pilot = pilots.iter().find(is_unable)?;
        format!("no node of the pilot {} can run the release", site(reply, pilot))
    };
    Some(format!("{why}, so the other sites wait: repeat the upgrade with another pilot, or none"))
}

/// A note about the sites that wait for a time zone, if there are any.
pub(crate) fn missing_zones(reply: &UpgradeReply) -> Option<String> {
    let sites = listed(reply.sites_without_zone.iter().map(|id| site(reply, id)), ", ");
    (!sites.is_empty()).then(|| {
        format!(
            "these sites have no time zone, so they wait: {sites}; to set one: wattle site set NAME zone=Europe/Berlin"
        )
    })
}

/// The output of `wattle mesh upgrade status`.
pub(super) fn overview(reply: &UpgradeReply) -> String {
    let heading = match &reply.upgrade {
        Some(declared) => heading(reply, declared),
        None => "no upgrade is declared\n".into(),
    };

    // Scripts read the id.
    let has_names = terminal_width().is_some();
    let row = |node: &NodeUpgrade| {
        let absence = match (node.is_offline, node.is_reachable) {
            _ if node.state != UpgradeState::Waiting && !node.state.has_turn() => None,
            (true, _) => Some("offline"),
            (_, false) => Some("unreachable"),
            _ => None,
        };
        let parts: Vec<String> =
            absence.map(String::from).into_iter().chain(reasons(node)).collect();
        [
            name(node),
            if has_names { site(reply, &node.cell) } else { node.cell.to_string() },
            node.version.as_ref().map_or("-".into(), ToString::to_string),
            node.state.to_string(),
            if parts.is_empty() { "-".into() } else { parts.join("; ") },
        ]
    };
    let rows: Vec<_> = reply.nodes.iter().map(row).collect();
    let sites = if has_names { "SITE" } else { "CELL" };
    let table = table(["NODE", sites, "VERSION", "STATE", "REASON"], &rows);

    let mut remarks = absentees(reply);
    remarks.extend(missing_zones(reply));
    format!("{heading}{table}{}", notes(&remarks))
}

fn heading(reply: &UpgradeReply, declared: &DeclaredUpgrade) -> String {
    let upgrade = &declared.release;
    let sites = |ids: &BTreeSet<CellName>| {
        let names: Vec<String> = ids.iter().map(|id| site(reply, id)).collect();
        if names.is_empty() { "all sites".into() } else { names.join(", ") }
    };
    let processors: Vec<&str> = upgrade.programs.keys().map(String::as_str).collect();
    let mut text = format!(
        "Wattle {} ({}) for {}, declared by {} at {}\n",
        upgrade.version,
        processors.join(", "),
        sites(&upgrade.cells),
        declared.by,
        rfc3339(declared.at)
    );

    if !upgrade.pilots.is_empty() {
        let state = if reply.awaits_pilots { "not proven yet" } else { "proven" };
        text += &format!("pilot: {} ({state})\n", sites(&upgrade.pilots));
    }
    if let Some(window) = &upgrade.window {
        let waived = reply.waiver.as_ref().map(|it| format!("; --now for {}", sites(&it.cells)));
        text += &format!("window: {}{}\n", hours(window), waived.unwrap_or_default());
    }
    text
}

/// The openings of `window`, in words.
pub(crate) fn hours(window: &Window) -> String {
    let time = |seconds: u64| format_millis(seconds.saturating_mul(1000));
    let latest = window.latest_seconds.map(|latest| format!(", or after {}", time(latest)));
    let pattern = shown(&crontab::from_recorded(&window.cron));
    format!("\"{pattern}\" for {}{}", time(window.open_seconds), latest.unwrap_or_default())
}

/// The nodes that the declared upgrade is for.
pub(crate) fn covered(reply: &UpgradeReply) -> impl Iterator<Item = &NodeUpgrade> {
    let covers = move |node: &&NodeUpgrade| {
        reply.upgrade.as_ref().is_some_and(|upgrade| upgrade.release.covers(&node.cell))
    };
    reply.nodes.iter().filter(covers)
}

/// A node whose rollback has stopped the declared upgrade at all sites.
pub(crate) fn failure(reply: &UpgradeReply) -> Option<&NodeUpgrade> {
    covered(reply).find(|node| {
        node.state == UpgradeState::RolledBack && !reply.stopped_sites.contains(&node.cell)
    })
}

fn stopped_sites(reply: &UpgradeReply) -> String {
    listed(reply.stopped_sites.iter().map(|id| site(reply, id)), ", ")
}

/// The name of the site with this id.
pub(super) fn site(reply: &UpgradeReply, id: &CellName) -> String {
    reply.site_names.get(id).map_or_else(|| id.to_string(), |name| shown(name.as_str()))
}

/// The state of `node`, with its reasons.
pub(super) fn line(node: &NodeUpgrade) -> String {
    match reasons(node).as_slice() {
        [] => format!("{}: {}", name(node), node.state),
        reasons => format!("{}: {}: {}", name(node), node.state, reasons.join("; ")),
    }
}

/// The first of these texts, and the number of the others.
pub(super) fn listed(mut texts: impl Iterator<Item = String>, separator: &str) -> String {
    let mut first: Vec<String> = texts.by_ref().take(MAX_NAMED).collect();
    let more = texts.count();
    first.extend((more > 0).then(|| format!("and {more} more")));
    first.join(separator)
}

/// The reason that `node` has reported, and the opening of its window.
fn reasons(node: &NodeUpgrade) -> Vec<String> {
    let opening = node.window.as_ref().map(|window| {
        let local = local_time(UnixMillis(window.opens_at), &window.zone);
        format!("it may switch from {}", local.unwrap_or_else(|| rfc3339(window.opens_at)))
    });
    node.reason.clone().into_iter().chain(opening).collect()
}

fn name(node: &NodeUpgrade) -> String {
    let id = node.node.short();
    node.name.as_ref().map_or(id.clone(), |name| format!("{name} {id}"))
}
