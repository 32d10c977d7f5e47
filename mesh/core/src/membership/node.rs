//! The state of one known node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use wattle_contracts::id::NodeId;
use wattle_contracts::signed_statement::SignedStatement;
use wattle_contracts::trust::UnixMillis;

use super::probe::Probed;
use super::reach::{self, ReachReport, Seen};
use super::{Config, LEFT, NodeStatus};
use crate::time::Time;

/// One node of the mesh, as this one knows it.
#[derive(Debug)]
pub struct MemberState {
    id: NodeId,
    admitted: bool,
    linked: bool,
    unlinked: Option<Time>,
    /// The time since then in which this process did not run.
    postponed: Duration,
    gossip: Gossip,
    /// The result of the last probe; `None` if nothing is in doubt.
    found: Option<Probed>,
    unfinished_handshake: Option<Time>,
    left: bool,
    /// The last three round trips, the newest first.
    round_trips: Option<[Duration; 3]>,
    statements: BTreeMap<String, SignedStatement>,
    report: Option<Arc<ReachReport>>,
    has_reported_change: bool,
    heard: Time,
    status: NodeStatus,
    since: Time,
}

/// The last verdict from the cell's reachability reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Gossip {
    Nothing,
    Live,
    Dead,
}

impl MemberState {
    pub(super) fn new(id: NodeId, now: Time, admitted: bool) -> Self {
        Self {
            id,
            admitted,
            linked: false,
            unlinked: None,
            postponed: Duration::ZERO,
            gossip: Gossip::Nothing,
            found: None,
            unfinished_handshake: None,
            left: false,
            round_trips: None,
            statements: BTreeMap::new(),
            report: None,
            has_reported_change: false,
            heard: now,
            status: NodeStatus::Unreachable,
            since: now,
        }
    }

    /// Its id.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// Its status.
    pub fn status(&self) -> NodeStatus {
        self.status
    }

    /// The time of its last status change.
    pub fn since(&self) -> Time {
        self.since
    }

    /// Whether there is a connection to it now. A node that is alive and not linked is heard
    /// through others only.
    pub fn is_linked(&self) -> bool {
        self.linked
    }

    /// The result of the last probe; `None` if nothing is in doubt.
    pub fn found(&self) -> Option<Probed> {
        self.found
    }

    /// Whether it responds over a direct connection.
    pub fn answers(&self) -> bool {
        self.linked && !self.left && self.found.is_none()
    }

    /// Whether it is suspect because it stopped responding, and its connection has ended since. A connection that was
    /// closed while it responded does not count.
    pub fn has_fallen_silent(&self) -> bool {
        self.status == NodeStatus::Suspect && self.unlinked.is_some_and(|then| self.since < then)
    }

    /// Whether the node is behind a one-way partition: it tries to connect, but does not receive
    /// the responses.
    pub(super) fn is_one_way(&self, now: Time, config: Config) -> bool {
        let lately = |then| now.since(then) < config.unfinished_handshake_lasts;
        !self.linked && !self.left && self.unfinished_handshake.is_some_and(lately)
    }

    /// Whether some node of the cell reaches it; `None` if that has not been judged since it connected or left.
    pub fn is_live_by_gossip(&self) -> Option<bool> {
        (self.gossip != Gossip::Nothing).then_some(self.gossip == Gossip::Live)
    }

    /// An upper bound on the time of its last statement, where this node's clocks show `now` and `wall`.
    pub fn last_statement_at(&self, now: Time, wall: UnixMillis) -> UnixMillis {
        let age = u64::try_from(now.since(self.heard).as_millis()).unwrap_or(u64::MAX);
        // A sequence number is never behind its author's clock.
        let signed = self.statements.values().map(|statement| statement.sequence).max();
        UnixMillis(wall.0.saturating_sub(age).min(signed.unwrap_or(0)))
    }

    /// Whether its last report differed from the previous one in more than round trips.
    pub fn has_reported_change(&self) -> bool {
        self.has_reported_change
    }

    /// Its reachability report, if it has sent one.
    pub fn report(&self) -> Option<&Arc<ReachReport>> {
        self.report.as_ref()
    }

    /// Its entry in this node's reachability report.
    pub(super) fn seen(&self, now: Time, config: Config) -> Seen {
        match (self.status, self.found) {
            (NodeStatus::Left, _) => Seen::Left,
            (NodeStatus::Alive, None) if self.linked => {
                let millis = self.round_trip().unwrap_or_default().as_millis();
                Seen::Direct { rtt_millis: u16::try_from(millis).unwrap_or(u16::MAX) }
            }
            _ if self.is_one_way(now, config) => Seen::OneWay,
            (NodeStatus::Alive, Some(Probed::Via(_))) => Seen::Relayed,
            (NodeStatus::Alive, _) => Seen::Heard,
            (NodeStatus::Suspect, _) => Seen::Suspect,
            (NodeStatus::Unreachable, _) => Seen::Unreachable,
        }
    }

    /// Whether it ever proved its membership, and is not only known from others.
    pub fn was_admitted(&self) -> bool {
        self.admitted
    }

    /// The round trip to it; `None` until one was measured. Measurements are rare, so it is the
    /// shortest of the last three: in an average, a single delay would linger for minutes.
    pub fn round_trip(&self) -> Option<Duration> {
        self.round_trips?.into_iter().min()
    }

    /// Its newest signed statement on `topic`.
    pub fn signed_statement(&self, topic: &str) -> Option<&SignedStatement> {
        self.statements.get(topic)
    }

    /// Its decoded statement on `topic`; `None` if there is none, or if it can't be decoded as `T`.
    pub fn statement<T: DeserializeOwned>(&self, topic: &str) -> Option<T> {
        self.statements.get(topic).and_then(|statement| statement.decode().ok())
    }

    pub(super) fn topics(&self) -> usize {
        self.statements.len()
    }

    pub(super) fn heard(&self) -> Time {
        self.heard
    }

    pub(super) fn link(&mut self, now: Time) {
        self.admitted = true;
        self.linked = true;
        self.left = false;
        self.unlinked = None;
        // Earlier gossip and probes describe the time before this connection.
        self.gossip = Gossip::Nothing;
        (self.found, self.unfinished_handshake) = (None, None);
        self.heard = now;
    }

    pub(super) fn unlink(&mut self, now: Time) {
        if self.linked {
            self.linked = false;
            self.unlinked = Some(now);
            self.postponed = Duration::ZERO;
        }
    }

    pub(super) fn postpone(&mut self, by: Duration) {
        if self.status == NodeStatus::Suspect {
            self.postponed = self.postponed.saturating_add(by);
        }
    }

    /// Gossip may call a node alive for a while after it has left, so that verdict only counts
    /// after a verdict of dead. A node that signed a goodbye is back only when it says so itself,
    /// since reports may arrive late.
    pub(super) fn gossip(&mut self, word: Gossip) {
        let signed = self.statements.contains_key(LEFT);
        if self.left && !signed && self.gossip == Gossip::Dead && word == Gossip::Live {
            self.left = false;
        }
        self.gossip = word;
    }

    pub(super) fn leave(&mut self) {
        self.left = true;
        self.gossip = Gossip::Nothing;
    }

    pub(super) fn probed(&mut self, found: Probed) {
        self.found = Some(found).filter(|found| *found != Probed::Direct);
    }

    pub(super) fn unfinished_handshake(&mut self, now: Time) {
        self.unfinished_handshake = Some(now);
    }

    pub(super) fn measured(&mut self, time: Duration) {
        let [last, before, _] = self.round_trips.unwrap_or([time; 3]);
        self.round_trips = Some([time, last, before]);
    }

    pub(super) fn take_statement(&mut self, now: Time, statement: SignedStatement) {
        self.heard = now;
        if statement.topic == reach::TOPIC {
            let report = statement.decode::<ReachReport>().ok().map(Arc::new);
            let both = self.report.as_ref().zip(report.as_ref());
            self.has_reported_change = !both.is_some_and(|(old, new)| old.is_like(new));
            self.report = report;
        }
        // All statements of a node share one sequence. A connected node sends its goodbye over the
        // connection.
        let last = self.statements.values().map(|statement| statement.sequence).max().unwrap_or(0);
        let parted = self.statements.get(LEFT).map_or(0, |statement| statement.sequence);
        if statement.topic == LEFT {
            if statement.sequence > last && !self.linked {
                self.leave();
            }
        } else if statement.sequence > parted && parted > 0 {
            self.left = false;
        }
        self.statements.insert(statement.topic.clone(), statement);
    }

    /// Updates the status for `now`, and returns it.
    pub(super) fn settle(&mut self, now: Time, config: Config) -> NodeStatus {
        let status = self.status_at(now, config);
        if status != self.status {
            self.status = status;
            self.since = now;
        }
        status
    }

    fn status_at(&self, now: Time, config: Config) -> NodeStatus {
        let since_link = self.unlinked.map(|then| now.since(then.plus(self.postponed)));
        match (self.linked, self.gossip) {
            _ if self.left => NodeStatus::Left,
            _ if matches!(self.found, Some(Probed::Via(_))) => NodeStatus::Alive,
            // The connection is still open, but nothing arrives on it.
            (true, _) if self.found.is_some() => NodeStatus::Suspect,
            (true, _) => NodeStatus::Alive,
            (false, Gossip::Live) => match since_link {
                Some(time) if time < config.gossip_lags => NodeStatus::Suspect,
                _ => NodeStatus::Alive,
            },
            (false, Gossip::Dead) => NodeStatus::Unreachable,
            (false, Gossip::Nothing) => match since_link {
                Some(time) if time < config.suspect_for => NodeStatus::Suspect,
                _ => NodeStatus::Unreachable,
            },
        }
    }

    /// The time at which the status changes without new evidence.
    pub(super) fn changes_at(&self, config: Config) -> Time {
        let wait = match self.gossip {
            Gossip::Live => config.gossip_lags,
            Gossip::Nothing => config.suspect_for,
            Gossip::Dead => return Time::NEVER,
        };
        match self.unlinked {
            Some(then) if self.status == NodeStatus::Suspect => {
                then.plus(self.postponed).plus(wait)
            }
            _ => Time::NEVER,
        }
    }
}
