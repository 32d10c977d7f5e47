//! The order in which nodes switch to a new program.
//!
//! Two nodes are peers if they are in one site or vote in one store. Peers never switch together. They are ranked: first
//! the central nodes, which vote in other sites' stores, and then by id. So the office does not have to find a gap between
//! the turns of hundreds of shops.
//!
//! A node that could switch takes a ticket. One that can't, for whatever reason, stands aside and holds nobody up. A node
//! with a ticket switches once each live peer has finished, or
//!
//! - ranks before it and stands aside, or
//! - ranks after it and has yielded to that very ticket.
//!
//! That is safe however late reports arrive. A node may act on an outdated report that an earlier peer stands aside, but
//! that peer then lacks the node's answer to its new ticket. A claim before the switch covers a peer that has only just
//! come back.
//!
//! Nodes of version 0.3 know no tickets: they wait until every live peer with a lower id has finished. So a node waits for
//! those with a lower id, and ignores the others. It stands aside meanwhile, or the two orders could form a cycle.
//!
//! A peer that hangs in its trial looks dead, and its claim may not have arrived. So a peer that disappears keeps its
//! place for as long as a rollback would take to bring it back.
//!
//! In a hardened mesh, a peer at another site that is not central holds a node up only for a limited time, whatever it reports.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wattle_contracts::id::NodeId;
use wattle_contracts::quantity::format_millis;
use wattle_contracts::record::{Hlc, Upgrade, UpgradePlace, UpgradeState};
use wattle_contracts::schedule::ScheduleError;

use super::opening::Opening;
use super::reports::Gate;
use crate::deployment::StoreStatus;
use crate::time::Time;

/// Time for a claim to reach the peers before the node stops.
const CLAIM_TIME: Duration = Duration::from_secs(2);

/// Time after its start within which a node expects to find its peers.
const JOIN_TIME: Duration = Duration::from_secs(15);

/// Time that a failed trial takes beyond its deadline: to drain before it, and to restart and rejoin after it.
const RETURN_TIME: Duration = Duration::from_secs(60);

/// Time within which the claim of a peer that has stopped is expected to arrive.
const LATE_CLAIM_TIME: Duration = Duration::from_secs(15);

/// Maximum wait for the answers to a ticket. A live peer whose disk is full never answers.
const ANSWER_TIME: Duration = Duration::from_secs(60);

/// Maximum wait for the stores of all other sites together, in multiples of the wait for one.
const MAX_STORE_WAITS: u32 = 5;

/// Maximum total wait for a [confined](Peer::is_confined) peer, in multiples of the time of a failed trial.
const MAX_CONFINED_WAITS: u32 = 2;

/// Maximum number of tickets that a report answers.
const MAX_ANSWERS: usize = 8;

/// Decides when this node switches in one upgrade.
#[derive(Debug)]
pub struct Turns {
    me: NodeId,
    upgrade: Hlc,
    trial_time: Duration,
    place: UpgradePlace,
    last_ticket: u64,
    /// The time since which only answers are missing.
    asked: Option<Time>,
    claimed: Option<Time>,
    /// The current peers that may take part in the upgrade, each with the last time at which it may have been alive.
    last_seen: BTreeMap<NodeId, Time>,
    /// The stores that can't spare this node, each with the time at which that began.
    needed_since: BTreeMap<String, Time>,
    /// The time at which another site's store first held this node back.
    held_since: Option<Time>,
    /// The total time for which each confined peer has held this node up.
    waited: BTreeMap<NodeId, Duration>,
    /// The time of the last step, unless this node had its own reason to wait then.
    last_ready: Option<Time>,
}

/// The facts that decide on a turn.
#[derive(Debug, Default)]
pub struct Surroundings {
    /// The results at other sites.
    pub gate: Gate,
    /// The reason why the program is not on this node's disk yet, if it is not.
    pub missing_program: Option<String>,
    /// The window of this node's site.
    pub opening: Opening,
    /// Whether this node lost contact in an earlier trial, and has not had steady contact since.
    pub is_cut_off: bool,
    /// Whether this node is taking or packing a bundle.
    pub is_busy: bool,
    /// The nodes with which this one takes turns.
    pub peers: Vec<Peer>,
    /// The stores in which this node votes, except those of closed sites.
    pub votes: Vec<Vote>,
}

/// A node with which this one takes turns.
#[derive(Debug, Clone)]
pub struct Peer {
    /// Its id.
    pub node: NodeId,
    /// Whether it is alive.
    pub is_alive: bool,
    /// Whether it is in this node's site. One that has gone silent after a move away from it is not.
    pub is_neighbour: bool,
    /// Whether the mesh is hardened, and it is at another site that is not central.
    pub is_confined: bool,
    /// The upgrade and state in its last report.
    pub report: Option<(Hlc, UpgradeState)>,
    /// The place in that report.
    pub place: Option<UpgradePlace>,
}

/// A store in which this node votes.
#[derive(Debug, Clone)]
pub struct Vote {
    /// Its name for operators, with its site.
    pub store: String,
    /// Whether it belongs to another site than this node.
    pub is_foreign: bool,
    /// Its voters.
    pub status: StoreStatus,
}

/// The next step of a node. It reports its [place](Turns::place) with each.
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
    /// A failure stops the upgrade everywhere, or at this node's site.
    #[error("another node has rolled the upgrade back")]
    Failed,
    /// It does not have the program yet, for this reason.
    #[error("{0}")]
    Program(String),
    /// The pilots go first.
    #[error("the pilot has not proven the release yet")]
    Pilots,
    /// Its window is closed.
    #[error("it is outside its maintenance window")]
    Window,
    /// It does not know the local time.
    #[error("its maintenance window can't open without the time zone of its site")]
    NoZone,
    /// Its window can't be computed.
    #[error("its maintenance window can't open: {0}")]
    InvalidWindow(ScheduleError),
    /// A trial now would not show whether the release can connect.
    #[error("it lost contact during its trial, and tries again once the contact is steady")]
    CutOff,
    /// A restart would interrupt the exchange of a bundle.
    #[error("it is exchanging a bundle")]
    Busy,
    /// Too few other voters of one of its own stores work.
    #[error("the store {0} would lose its majority; bring its other nodes back, or replace them")]
    Majority(String),
    /// The same for the store of another site, which holds the node back only for this time.
    #[error(
        "the store {0} would lose its majority, since another of its nodes does not work; after {wait}, this node \
         restarts anyway, which pauses that store",
        wait = format_millis(.1.as_secs().saturating_mul(1000))
    )]
    ForeignMajority(String, Duration),
    /// A peer has disappeared, or has not been found yet.
    #[error("a node that may be on trial does not respond")]
    Absent,
    /// A peer that keeps to the order of version 0.3 goes first.
    #[error("a node that runs Wattle 0.3 goes first")]
    Older,
    /// Another node is switching, goes first, or has yet to answer. Only this delay keeps the node's ticket.
    #[error("it is not its turn yet")]
    Turn,
}

/// The effect of one peer on this node, from the weakest to the strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Hold {
    None,
    Unanswered,
    GoesFirst,
    Older,
    Absent,
}

impl Turns {
    /// The turns of the node `me` in the upgrade `id`. Its clock starts with the process.
    ///
    /// Tickets count up from `first_ticket`, which must differ from those of earlier processes.
    pub fn new(me: NodeId, id: Hlc, upgrade: &Upgrade, first_ticket: u64) -> Self {
        Self {
            me,
            upgrade: id,
            trial_time: trial_time(upgrade),
            place: UpgradePlace::default(),
            last_ticket: first_ticket,
            asked: None,
            claimed: None,
            last_seen: BTreeMap::new(),
            needed_since: BTreeMap::new(),
            held_since: None,
            waited: BTreeMap::new(),
            last_ready: None,
        }
    }

    /// The next step. Its report must be on disk before the next call.
    pub fn next(&mut self, now: Time, around: &Surroundings) -> Turn {
        self.note_peers(now, &around.peers);
        self.note_votes(now, &around.votes);
        self.place.yields_to = self.tickets_ahead(&around.peers);

        if let Some(delay) = own_delay(around) {
            self.held_since = None;
            self.last_ready = None;
            return self.stand_aside(delay);
        }

        self.note_waits(now, &around.peers);
        if let Some(delay) = self.store_delay(now, around) {
            return self.stand_aside(delay);
        }

        // The ticket comes first, since answers count only for it.
        if self.place.ticket.is_none() {
            self.last_ticket = self.last_ticket.wrapping_add(1);
            self.place.ticket = Some(self.last_ticket);
        }
        match around.peers.iter().map(|peer| self.hold(now, peer)).max().unwrap_or(Hold::None) {
            Hold::Absent => return self.stand_aside(Delay::Absent),
            Hold::Older => return self.stand_aside(Delay::Older),
            Hold::GoesFirst => {
                self.asked = None;
                return self.wait(Delay::Turn);
            }
            Hold::Unanswered if now.since(*self.asked.get_or_insert(now)) < ANSWER_TIME => {
                return self.wait(Delay::Turn);
            }
            Hold::Unanswered | Hold::None => {}
        }

        let claimed = *self.claimed.get_or_insert(now);
        if now.since(claimed) < CLAIM_TIME { Turn::Claim } else { Turn::Switch }
    }

    /// The place to report with the last step.
    pub fn place(&self) -> &UpgradePlace {
        &self.place
    }

    /// The stores that a restart of this node would pause, although they normally survive one.
    pub fn paused_stores(&self) -> impl Iterator<Item = &str> {
        self.needed_since.keys().map(String::as_str)
    }

    fn stand_aside(&mut self, delay: Delay) -> Turn {
        self.place.ticket = None;
        self.asked = None;
        self.wait(delay)
    }

    fn wait(&mut self, delay: Delay) -> Turn {
        self.claimed = None;
        Turn::Wait(delay)
    }

    fn note_peers(&mut self, now: Time, peers: &[Peer]) {
        let seen = peers.iter().filter_map(|peer| {
            let earlier = self.last_seen.get(&peer.node).copied().filter(|_| !peer.is_alive);
            // It may have switched just before this process began to look.
            let takes_part =
                peer.has_turn() || peer.report.is_some_and(|(of, _)| of == self.upgrade);
            Some((peer.node, earlier.or((peer.is_alive || takes_part).then_some(now))?))
        });
        self.last_seen = seen.collect();
    }

    fn note_waits(&mut self, now: Time, peers: &[Peer]) {
        let elapsed = now.since(self.last_ready.replace(now).unwrap_or(now));
        for peer in peers.iter().filter(|peer| peer.is_confined) {
            let holds = match self.hold(now, peer) {
                Hold::None => peer.has_turn(),
                Hold::Unanswered => self.place.ticket.is_some(),
                Hold::GoesFirst | Hold::Older | Hold::Absent => true,
            };
            if holds {
                *self.waited.entry(peer.node).or_default() += elapsed;
            }
        }
    }

    fn has_given_up_on(&self, peer: &Peer) -> bool {
        self.waited
            .get(&peer.node)
            .is_some_and(|waited| *waited > self.trial_time * MAX_CONFINED_WAITS)
    }

    fn note_votes(&mut self, now: Time, votes: &[Vote]) {
        // A rank only rises: two nodes that each take the other for the earlier one could both go without an answer.
        if !self.place.is_central && votes.iter().any(|vote| vote.is_foreign) {
            self.place.is_central = true;
            self.place.ticket = None;
            self.asked = None;
            self.claimed = None;
        }

        // A store that has no majority with this node loses none without it.
        let needy =
            votes.iter().filter(|it| it.status.serves() && !it.status.allows_restart(self.me));
        let since = |vote: &Vote| self.needed_since.get(&vote.store).copied().unwrap_or(now);
        self.needed_since = needy.map(|vote| (vote.store.clone(), since(vote))).collect();
    }

    /// The tickets of the live peers that rank before this node, the earliest first.
    fn tickets_ahead(&self, peers: &[Peer]) -> Vec<(NodeId, u64)> {
        let ahead = peers.iter().filter(|peer| peer.is_alive).filter_map(|peer| {
            let place = self.place_of(peer).filter(|place| self.follows(peer.node, place))?;
            Some((rank(peer.node, place), (peer.node, place.ticket?)))
        });
        let ahead: BTreeMap<_, _> = ahead.collect();
        ahead.into_values().take(MAX_ANSWERS).collect()
    }

    /// The store for whose sake this node stands aside, if any.
    fn store_delay(&mut self, now: Time, around: &Surroundings) -> Option<Delay> {
        let candidates = around.peers.iter().filter(|peer| peer.has_turn() || !peer.is_alive);
        let mut in_turn = BTreeSet::new();
        let mut overdue = BTreeSet::new();
        for peer in candidates.filter(|peer| !self.has_given_up_on(peer)) {
            if self.hold(now, peer) == Hold::GoesFirst {
                in_turn.insert(peer.node);
            } else if peer.has_turn() && self.was_seen_within(now, peer, self.trial_time) {
                overdue.insert(peer.node);
            }
        }

        let is_patient =
            self.held_since.is_none_or(|at| now.since(at) <= self.trial_time * MAX_STORE_WAITS);
        let mut foreign = None;
        for vote in &around.votes {
            let Some(since) = self.needed_since.get(&vote.store) else { continue };
            let has_voter =
                |nodes: &BTreeSet<NodeId>| vote.status.voters().any(|it| nodes.contains(&it));
            // That turn holds this node back already, and must not cost it its ticket.
            if has_voter(&in_turn) {
                continue;
            }
            if !vote.is_foreign {
                return Some(Delay::Majority(vote.store.clone()));
            }
            if has_voter(&overdue) || (is_patient && now.since(*since) <= self.trial_time) {
                foreign.get_or_insert(&vote.store);
            }
        }

        let store = foreign?.clone();
        self.held_since.get_or_insert(now);
        Some(Delay::ForeignMajority(store, self.trial_time))
    }

    fn hold(&self, now: Time, peer: &Peer) -> Hold {
        let is_finished = peer.report.is_some_and(|(of, it)| of == self.upgrade && it.is_final());
        if is_finished || self.has_given_up_on(peer) {
            Hold::None
        } else if peer.is_alive {
            self.hold_of_live(peer)
        } else {
            self.hold_of_absent(now, peer)
        }
    }

    fn hold_of_live(&self, peer: &Peer) -> Hold {
        match (peer.report, self.place_of(peer)) {
            _ if peer.has_turn() => Hold::GoesFirst,
            // This node's record of the upgrade is outdated.
            (Some((of, _)), _) if of > self.upgrade => Hold::GoesFirst,
            (_, Some(place)) if self.follows(peer.node, place) => match place.ticket {
                Some(_) => Hold::GoesFirst,
                None => Hold::None,
            },
            (_, Some(place)) => match self.place.ticket {
                Some(ticket) if place.yields_to.contains(&(self.me, ticket)) => Hold::None,
                _ => Hold::Unanswered,
            },
            (Some((of, _)), None) if of == self.upgrade && peer.node < self.me => Hold::Older,
            (Some((of, _)), None) if of == self.upgrade => Hold::None,
            (_, None) => Hold::Unanswered,
        }
    }

    fn hold_of_absent(&self, now: Time, peer: &Peer) -> Hold {
        if peer.has_turn() && self.was_seen_within(now, peer, RETURN_TIME) {
            return Hold::GoesFirst;
        }

        // Its claim may be on its way. If the office stood aside for that, more shops would begin, and it might never
        // get a turn.
        let is_remote = self.place.is_central && !peer.is_neighbour;
        if is_remote
            && self.hold_of_live(peer) == Hold::Unanswered
            && self.was_seen_within(now, peer, LATE_CLAIM_TIME)
        {
            return Hold::GoesFirst;
        }

        // The release may have brought that machine down, so its site tries it on no other.
        let is_lost_on_trial =
            peer.report.is_some_and(|(of, state)| of >= self.upgrade && state.has_turn());
        if now.elapsed() < JOIN_TIME || (is_lost_on_trial && peer.is_neighbour) {
            return Hold::Absent;
        }

        // Some shop is always away. Whether it needs this node meanwhile shows in the status of its stores.
        let may_be_on_trial = self.hold_of_live(peer) != Hold::None
            && self.was_seen_within(now, peer, self.trial_time);
        if may_be_on_trial && !is_remote { Hold::Absent } else { Hold::None }
    }

    fn was_seen_within(&self, now: Time, peer: &Peer, time: Duration) -> bool {
        self.last_seen.get(&peer.node).is_some_and(|seen| now.since(*seen) <= time)
    }

    /// The place of `peer` in this upgrade.
    fn place_of<'a>(&self, peer: &'a Peer) -> Option<&'a UpgradePlace> {
        peer.place.as_ref().filter(|_| peer.report.is_some_and(|(of, _)| of == self.upgrade))
    }

    /// Whether this node ranks after `node`, which has this `place`.
    fn follows(&self, node: NodeId, place: &UpgradePlace) -> bool {
        rank(node, place) < rank(self.me, &self.place)
    }
}

impl Peer {
    fn has_turn(&self) -> bool {
        self.report.is_some_and(|(_, state)| state.has_turn())
    }
}

/// The longest time for which a failed trial of `upgrade` takes a node away.
pub fn trial_time(upgrade: &Upgrade) -> Duration {
    Duration::from_secs(upgrade.deadline_seconds.into()) + RETURN_TIME
}

fn rank(node: NodeId, place: &UpgradePlace) -> (bool, NodeId) {
    (!place.is_central, node)
}

/// The reason why the node would not switch even without any peer or store.
fn own_delay(around: &Surroundings) -> Option<Delay> {
    match (around.gate, &around.missing_program, &around.opening) {
        (Gate::Failed, ..) => Some(Delay::Failed),
        (_, Some(why), _) => Some(Delay::Program(why.clone())),
        (Gate::Pilots, ..) => Some(Delay::Pilots),
        (.., Opening::At(_) | Opening::Never) => Some(Delay::Window),
        (.., Opening::NoZone) => Some(Delay::NoZone),
        (.., Opening::Invalid(error)) => Some(Delay::InvalidWindow(error.clone())),
        _ if around.is_cut_off => Some(Delay::CutOff),
        _ => around.is_busy.then_some(Delay::Busy),
    }
}
