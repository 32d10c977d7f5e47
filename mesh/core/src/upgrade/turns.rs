//! The order in which nodes switch to a new program.
//!
//! A node waits until every live peer with a lower id has reported a final state. Those states never change, so two
//! nodes that see each other don't switch together, however late their reports arrive. A claim before the switch covers
//! a peer that has only just come back.
//!
//! A peer that hangs in its trial looks dead, and its claim may not have arrived. So a peer that disappears keeps its
//! place in the order for as long as a rollback would take to bring it back.

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{Hlc, Upgrade, UpgradeState};

use crate::deployment::StoreStatus;
use crate::time::Time;

/// Time for a claim to reach the peers before the node stops.
const CLAIM_TIME: Duration = Duration::from_secs(2);

/// Time after its start within which a node expects to find its peers.
const JOIN_TIME: Duration = Duration::from_secs(15);

/// Time that a failed trial takes beyond its deadline: to drain before it, and to restart and rejoin after it.
const RETURN_TIME: Duration = Duration::from_secs(60);

/// Decides when this node switches.
#[derive(Debug)]
pub struct Turns {
    me: NodeId,
    /// The upgrade, and the time at which this node was first ready for it.
    ready: Option<(Hlc, Time)>,
    claimed: Option<Time>,
    /// The current peers that may take part in the upgrade, each with the last time at which it may have been alive.
    last_seen: BTreeMap<NodeId, Time>,
}

/// The facts that decide on a turn.
#[derive(Debug, Default)]
pub struct Surroundings {
    /// The other nodes of the cell, and those that share a replicated store with this one, if the upgrade covers them.
    pub peers: Vec<Peer>,
    /// Whether any node of the mesh has rolled this upgrade back.
    pub has_failed: bool,
    /// The stores in which this node votes.
    pub stores: Vec<(ComponentId, StoreStatus)>,
    /// Whether this node is taking or packing a bundle.
    pub is_busy: bool,
}

/// A node with which this one takes turns.
#[derive(Debug, Clone, Copy)]
pub struct Peer {
    /// Its id.
    pub node: NodeId,
    /// Whether it is alive.
    pub is_alive: bool,
    /// The upgrade and state in its last report.
    pub report: Option<(Hlc, UpgradeState)>,
}

/// The next step of a node that has the new program.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Turn {
    /// Report that it waits.
    Wait(Delay),
    /// Report that it is switching, and keep running.
    Claim,
    /// Drain, and start the trial.
    Switch,
}

/// The reason why a node does not switch now.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Delay {
    /// A failure stops the upgrade everywhere.
    #[error("another node has rolled the upgrade back")]
    Failed,
    /// Another node is switching, or goes first.
    #[error("it is not its turn yet")]
    Turn,
    /// Too few other voters work.
    #[error("the store {0} would lose its majority")]
    Majority(ComponentId),
    /// A restart would interrupt the exchange of a bundle.
    #[error("it is exchanging a bundle")]
    Busy,
}

impl Turns {
    /// The turns of the node `me`. Its clock starts with the process.
    pub fn new(me: NodeId) -> Self {
        Self { me, ready: None, claimed: None, last_seen: BTreeMap::new() }
    }

    /// The next step in the upgrade `id`.
    pub fn next(&mut self, now: Time, id: Hlc, upgrade: &Upgrade, around: &Surroundings) -> Turn {
        let ready = match self.ready {
            Some((known, since)) if known == id => since,
            _ => {
                (self.ready, self.claimed) = (Some((id, now)), None);
                now
            }
        };
        self.note_peers(now, id, &around.peers);
        // A node that died in the trial of an earlier upgrade must not hold up all later ones.
        let is_recent = now.since(ready).as_secs() <= u64::from(upgrade.deadline_seconds);
        if let Some(delay) = self.delay(now, id, upgrade, is_recent, around) {
            self.claimed = None;
            return Turn::Wait(delay);
        }
        let claimed = *self.claimed.get_or_insert(now);
        if now.since(claimed) < CLAIM_TIME { Turn::Claim } else { Turn::Switch }
    }

    fn note_peers(&mut self, now: Time, id: Hlc, peers: &[Peer]) {
        let seen = peers.iter().filter_map(|peer| {
            let earlier = self.last_seen.get(&peer.node).copied().filter(|_| !peer.is_alive);
            // It may have switched while this node was fetching the program.
            let has_reported = peer.report.is_some_and(|(of, _)| of == id);
            Some((peer.node, earlier.or((peer.is_alive || has_reported).then_some(now))?))
        });
        self.last_seen = seen.collect();
    }

    fn delay(
        &self,
        now: Time,
        id: Hlc,
        upgrade: &Upgrade,
        is_recent: bool,
        around: &Surroundings,
    ) -> Option<Delay> {
        let trial_time = Duration::from_secs(upgrade.deadline_seconds.into()) + RETURN_TIME;
        let may_be_on_trial = |peer: &Peer| {
            self.last_seen.get(&peer.node).is_some_and(|seen| now.since(*seen) <= trial_time)
        };
        let goes_first = |peer: &Peer| match peer.report {
            Some((of, state)) if state.has_turn() && (of >= id || is_recent || peer.is_alive) => {
                true
            }
            // This node's record of the upgrade is outdated.
            Some((of, _)) if of > id => peer.is_alive,
            Some((of, state)) if of == id && state.is_final() => false,
            _ if peer.is_alive => peer.node < self.me,
            _ => now.elapsed() < JOIN_TIME || (peer.node < self.me && may_be_on_trial(peer)),
        };
        if around.has_failed {
            Some(Delay::Failed)
        } else if around.peers.iter().any(goes_first) {
            Some(Delay::Turn)
        } else if let Some((store, _)) =
            around.stores.iter().find(|(_, status)| !status.allows_restart(self.me))
        {
            Some(Delay::Majority(store.clone()))
        } else {
            around.is_busy.then_some(Delay::Busy)
        }
    }
}
