//! The durable state of one destination, which the nodes of its site copy to each other.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::trust::UnixMillis;

use super::{Notifier, Silences};
use crate::cells::rank::ranked;
use crate::problems::{Survey, Tracker};
use crate::time::Time;

/// Maximum number of senders that a revision counts. Forgetting one can only cause a needless merge.
const MAX_SENDERS: usize = 64;

/// The delay before the first retry of a request. It doubles up to the maximum.
const FIRST_RETRY: Duration = Duration::from_secs(1);
const MAX_RETRY: Duration = Duration::from_secs(60);

/// The time for which the requests of one sender may fail, since the cause may be its own cable or firewall. The turns grow
/// with the outage, because each handover restarts the holds of problems.
const MIN_FAILING_TURN: Duration = Duration::from_secs(60);
const MAX_FAILING_TURN: Duration = Duration::from_secs(3600);

/// The state of one destination.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Ledger {
    revision: Revision,
    tracker: Tracker,
    notifier: Notifier,
    failure: Option<DeliveryFailure>,
    /// The nodes that have lost their turn, the latest last.
    #[serde(default)]
    passed_over: Vec<NodeId>,
    #[serde(skip)]
    retry: Option<Retry>,
}

/// The failed requests of the present sender.
#[derive(Debug, Clone, Copy)]
struct Retry {
    first: Time,
    last: Time,
    delay: Duration,
}

/// A version vector: the number of changes that each sender has made to a ledger.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revision(BTreeMap<NodeId, u64>);

/// The failure of all requests since some time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryFailure {
    /// The time of the first.
    pub since: UnixMillis,
    /// The reason for the last.
    pub why: String,
}

impl Revision {
    /// Whether it has every change of `other`.
    pub fn covers(&self, other: &Self) -> bool {
        other.0.iter().all(|(node, count)| self.0.get(node).is_some_and(|own| own >= count))
    }

    fn advance(&mut self, me: NodeId) {
        let own = self.0.remove(&me).unwrap_or_default();
        while self.0.len() >= MAX_SENDERS {
            self.0.pop_first();
        }
        self.0.insert(me, own.saturating_add(1));
    }
}

impl Ledger {
    /// Its revision. It must be saved and copied whenever this changes.
    pub fn revision(&self) -> &Revision {
        &self.revision
    }

    /// Its incidents.
    pub fn tracker(&self) -> &Tracker {
        &self.tracker
    }

    /// Its notifications.
    pub fn notifier(&self) -> &Notifier {
        &self.notifier
    }

    /// The failure of the last request, if it has failed.
    pub fn failure(&self) -> Option<&DeliveryFailure> {
        self.failure.as_ref()
    }

    /// The `live` nodes of `site` that may have the URL, in the order of their turns. The first one sends.
    pub fn senders(&self, site: &CellName, live: impl IntoIterator<Item = NodeId>) -> Vec<NodeId> {
        let mut order = ranked(site, live);
        order.sort_by_key(|node| self.passed_over.iter().position(|other| other == node));
        order
    }

    /// Moves `node` behind all other senders.
    pub fn pass_over(&mut self, me: NodeId, node: NodeId) {
        if self.passed_over.last() == Some(&node) {
            return;
        }
        self.passed_over.retain(|other| *other != node);
        self.passed_over.push(node);
        self.passed_over.drain(..self.passed_over.len().saturating_sub(MAX_SENDERS));
        self.revision.advance(me);
    }

    /// Prepares for a time as the sender. Its holds are from an earlier one.
    pub fn take_over(&mut self) {
        self.tracker.restart_holds();
        self.retry = None;
    }

    /// Handles a survey on the sender `me`.
    pub fn observe(
        &mut self,
        me: NodeId,
        (now, wall): (Time, UnixMillis),
        survey: &Survey,
        silences: &Silences,
    ) {
        let has_moved = self.tracker.handle(now, wall, survey);
        let has_queued = self.notifier.handle(now, wall, &self.tracker, silences);
        if has_moved || has_queued {
            self.revision.advance(me);
        }
    }

    /// Whether a request may be made, after the failures so far.
    pub fn may_send(&self, now: Time) -> bool {
        self.retry.is_none_or(|retry| now.since(retry.last) >= retry.delay)
    }

    /// Notes that the webhook has accepted the next notification.
    pub fn delivered(&mut self, me: NodeId) {
        self.notifier.mark_delivered();
        self.reached(me);
        self.revision.advance(me);
    }

    /// Notes that the webhook has accepted a request.
    pub fn reached(&mut self, me: NodeId) {
        self.retry = None;
        if self.failure.take().is_some() {
            self.revision.advance(me);
        }
    }

    /// Notes that a request has failed.
    pub fn failed(&mut self, me: NodeId, (now, wall): (Time, UnixMillis), why: String) {
        let first = self.retry.map_or(now, |retry| retry.first);
        let delay = self.retry.map_or(FIRST_RETRY, |retry| (2 * retry.delay).min(MAX_RETRY));
        self.retry = Some(Retry { first, last: now, delay });

        let since = self.failure.as_ref().map_or(wall, |failure| failure.since);
        let outage = Duration::from_millis(wall.0.saturating_sub(since.0));
        if now.since(first) >= (outage / 2).clamp(MIN_FAILING_TURN, MAX_FAILING_TURN) {
            self.pass_over(me, me);
        }

        let failure = Some(DeliveryFailure { since, why });
        if self.failure != failure {
            self.failure = failure;
            self.revision.advance(me);
        }
    }

    /// Takes the copy of another node, if that continues this one.
    pub fn follow(&mut self, other: Self) {
        if other.revision.covers(&self.revision) && other.revision != self.revision {
            *self = other;
        }
    }

    /// Takes the copy of another node on the sender `me`, also if both have sent meanwhile.
    ///
    /// A node that was cut off has found every site silent, which nobody needs to hear. So the side with fewer open
    /// incidents prevails, with its queue. The other adds only what it has told the webhook, since that needs an end.
    pub fn absorb(&mut self, me: NodeId, mut other: Self) {
        if self.revision.covers(&other.revision) || other.revision.covers(&self.revision) {
            return self.follow(other);
        }

        if other.tracker.open().count() < self.tracker.open().count() {
            std::mem::swap(self, &mut other);
            self.take_over();
        }
        for told in other.notifier.firing() {
            self.tracker.adopt(&other.tracker, &told.problem.id);
        }
        self.notifier.merge(&other.notifier);
        for (node, count) in other.revision.0 {
            let own = self.revision.0.entry(node).or_default();
            *own = count.max(*own);
        }
        self.revision.advance(me);
    }
}
