//! Follows an upgrade to its end.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, anyhow};
use tokio::time::{Instant, sleep, timeout};
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::UpgradeState;
use wattle_mesh_core::upgrade::trial_time;
use wattle_node_api::{Client, NodeUpgrade, UpgradeReply};

use super::PATH;
use super::describe::{absentees, covered, failure, line, listed, summary, unable_pilot};
use crate::output::{notes, shown};
use crate::transfers::Arrivals;

/// Interval between two requests for the state, and the timeout of one. A program on trial may hang.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Interval between two requests while all nodes wait for a window.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Maximum wait of `wattle bundle sync` for an upgrade that makes no progress.
const SETTLE_TIME: Duration = Duration::from_secs(60);

/// The treatment of nodes that wait for a window, or for a pilot that can't begin now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Postponed {
    /// Follow them too.
    Await,
    /// End when only they are left.
    Skip,
}

/// Prints the progress of the upgrade in `reply`, through restarts of the node, until it ends or nothing has changed for
/// `patience`. Returns the last state, and an error unless all reachable nodes run the release or are skipped.
pub(super) async fn follow(
    client: &Client,
    reply: UpgradeReply,
    patience: Duration,
    postponed: Postponed,
) -> (UpgradeReply, Result<()>) {
    let arrivals = Arrivals::default();
    arrivals.during(client, None, follow_nodes(client, reply, patience, postponed, &arrivals)).await
}

async fn follow_nodes(
    client: &Client,
    mut reply: UpgradeReply,
    patience: Duration,
    postponed: Postponed,
    arrivals: &Arrivals,
) -> (UpgradeReply, Result<()>) {
    let Some(declared) = reply.upgrade.clone() else {
        return (reply, Err(anyhow!("the upgrade was withdrawn")));
    };
    let deadline = Duration::from_secs(declared.release.deadline_seconds.into());
    let mut printed = BTreeMap::new();
    let mut last_here = BTreeMap::<NodeId, Instant>::new();
    let mut changed = Instant::now();
    let mut is_up = true;
    let mut has_explained = false;

    let outcome = loop {
        // The id is missing until the responding node has left version 0.3.
        let now_declared = reply.upgrade.as_ref().map(|it| (&it.release, it.at));
        if now_declared != Some((&declared.release, declared.at)) {
            break Err(anyhow!("the upgrade was withdrawn or replaced meanwhile"));
        }

        // A node that switches is unreachable for a while.
        let is_here = |node: &&NodeUpgrade| {
            node.is_reachable
                || node.state == UpgradeState::RolledBack
                || (node.state.has_turn() && !node.is_offline)
        };
        last_here.extend(covered(&reply).filter(is_here).map(|node| (node.node, Instant::now())));
        // One that stays away for longer than a trial has not begun, and upgrades when it returns.
        let takes_part = |node: &&NodeUpgrade| {
            last_here.get(&node.node).is_some_and(|at| {
                node.state != UpgradeState::Waiting || at.elapsed() <= trial_time(&declared.release)
            })
        };
        let nodes: Vec<_> = covered(&reply).filter(takes_part).collect();
        for node in &nodes {
            let text = line(node);
            if printed.insert(node.node, text.clone()).as_ref() != Some(&text) {
                changed = Instant::now();
                if node.state != UpgradeState::Waiting || node.reason.is_some() {
                    eprintln!("{}", shown(&text));
                }
            }
        }

        if let Some(failed) = failure(&reply) {
            break Err(anyhow!("the upgrade has stopped: {}", line(failed)));
        }
        if let Some(why) = unable_pilot(&reply) {
            break Err(anyhow!("{why}; see: wattle mesh upgrade status"));
        }

        let is_awaited = |node: &&NodeUpgrade| {
            node.state != UpgradeState::Done
                && (postponed == Postponed::Await || !is_postponed(&reply, node))
        };
        let behind: Vec<_> = nodes.into_iter().filter(is_awaited).collect();
        let version = &declared.release.version;
        let lines = listed(behind.iter().map(|node| line(node)), "; ");
        if behind.is_empty() {
            break Ok(());
        } else if behind
            .iter()
            .all(|node| node.state.is_final() || reply.stopped_sites.contains(&node.cell))
        {
            break Err(anyhow!("not all nodes run Wattle {version}: {lines}"));
        }

        // No timeout runs while a window is closed.
        let waits_for_window = |node: &&NodeUpgrade| node.window.is_some();
        if is_up && behind.iter().any(waits_for_window) {
            changed = Instant::now();
            if !std::mem::replace(&mut has_explained, true) {
                let hint = "this command waits for the window, and the upgrade continues if you \
                    interrupt it; to switch at once: wattle mesh upgrade --now";
                eprint!("{}", notes(&[hint.into()]));
            }
        }
        changed = arrivals.of_files().map_or(changed, |at| changed.max(at.into()));
        let is_on_trial = !is_up || behind.iter().any(|node| node.state.has_turn());
        if changed.elapsed() > patience + if is_on_trial { deadline } else { Duration::ZERO } {
            break Err(anyhow!(
                "the upgrade makes no progress: {lines}. It stays declared; see: wattle mesh upgrade status"
            ));
        }

        let is_idle = behind.iter().all(waits_for_window);
        sleep(if is_idle { IDLE_POLL_INTERVAL } else { POLL_INTERVAL }).await;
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
    if wait.is_zero()
        || !covered(&reply).any(is_due)
        || failure(&reply).is_some()
        || reply.stopped_sites.contains(cell)
    {
        return None;
    }

    let (reply, outcome) = follow(client, reply, wait.min(SETTLE_TIME), Postponed::Skip).await;
    Some(match outcome {
        Err(why) => format!("warning: {}\n", shown(&why.to_string())),
        Ok(()) if covered(&reply).any(is_due) => summary(&reply) + &notes(&absentees(&reply)),
        Ok(()) => summary(&reply),
    })
}

/// Whether `node` waits for its window, or for a pilot that is across an air gap or waits for its own window.
fn is_postponed(reply: &UpgradeReply, node: &NodeUpgrade) -> bool {
    let Some(pilots) = reply.upgrade.as_ref().map(|it| &it.release.pilots) else { return false };
    let awaits_window = |node: &NodeUpgrade| {
        node.window.is_some()
            || (node.state == UpgradeState::Waiting
                && reply.sites_without_zone.contains(&node.cell))
    };
    let is_held = |pilot: &CellName| {
        let mut nodes = reply.nodes.iter().filter(|other| other.cell == *pilot).peekable();
        nodes.peek().is_none() || nodes.any(|other| awaits_window(other) || other.is_offline)
    };
    let awaits_pilots =
        reply.awaits_pilots && node.state == UpgradeState::Waiting && !pilots.contains(&node.cell);
    awaits_window(node) || (awaits_pilots && pilots.iter().any(is_held))
}
