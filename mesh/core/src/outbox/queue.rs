//! The queue of one group, with its waiting, in-flight and settled messages.

mod giving_way;
mod held;
mod next;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use rand::Rng;
use wattle_contracts::id::{NodeId, Subject};
use wattle_contracts::message::{DeliveryReply, DeliveryStop, Group};
use wattle_contracts::record::Retries;
use wattle_contracts::wire::reasons::Reason;

use self::held::Parked;
use super::inbox::MAX_AHEAD;
use super::{
    Action, Config, SendOutcome, Sending, SequenceMap, Settled, StoredGroup, backoff, cost,
};
use crate::time::Time;

/// Maximum delay before resending to a node that did not respond, or whose handler lacked a
/// dependency, since either may be back.
const MAX_RESEND_DELAY: Duration = Duration::from_secs(5);

/// The messages for one group.
#[derive(Debug, Default)]
pub(super) struct Queue {
    /// The messages that are not yet settled on disk.
    entries: SequenceMap<Entry>,
    /// Their total size with the overhead, in bytes.
    bytes: u64,
    /// The waiting and the parked messages, by account. Those of one account expire in order.
    held: Vec<(u32, SequenceMap<()>)>,
    /// One for each subject that has messages to be sent.
    lanes: BTreeMap<Subject, Lane>,
    /// The lanes that may send, by their first message.
    ready: BTreeMap<u64, Subject>,
    /// The lanes that wait after a failure.
    later: BTreeSet<(Time, Subject)>,
    busy: usize,
    /// The lanes whose handler lacks a dependency. Each probes with a single message.
    stalled: BTreeSet<Subject>,
    /// The time since which lanes have been stalled at the current node.
    stalled_since: Option<Time>,
    /// The last settled messages above the oldest unsettled one, as far as a window can count them.
    ahead: BTreeSet<u64>,
    /// The messages that were sent, and may have been handled.
    doubt: BTreeSet<u64>,
    /// The messages that a former node may have handled. No response of the present node clears that doubt.
    doubt_elsewhere: BTreeSet<u64>,
    /// The time until which that node may still be at work on them.
    elsewhere_until: Time,
    parked: BTreeMap<u64, Parked>,
    /// The parked messages whose requeueing or deletion is being stored.
    leaving: BTreeMap<u64, Parked>,
    /// The messages that [`Queue::settle`] has parked, until that is on disk. They can still turn out to be handled.
    parking: BTreeSet<u64>,
    /// The reason for each subject whose origin the receiver has last refused. Its old messages are parked, and don't expire.
    unverified: BTreeMap<Subject, String>,
    expired: u64,
    /// The settings of its subscriptions, as of the last delivery.
    retries: Retries,
    /// The node to which the messages go.
    node: Option<NodeId>,
    referral: Option<Referral>,
    /// The time before which referrals are ignored.
    refers_from: Time,
    /// The time since which the messages' node has been unreachable while messages are in doubt.
    away: Option<Time>,
    /// The time since which that node has kept responding that the component does not run there.
    refused: Option<Time>,
    /// Number of consecutive deliveries without a response. Nothing is sent until `held_until`.
    lost: u32,
    held_until: Time,
    problem: Option<String>,
    /// Whether the last search for a node found none.
    is_unserved: bool,
    /// Whether the group's site has no members any more.
    is_vacated: bool,
}

/// The node to which the last receiver has [referred](super::referral).
#[derive(Debug, Clone, Copy)]
struct Referral {
    node: NodeId,
    /// The time until which no delivery begins, so that those in flight end and the queue can follow it.
    drains_until: Option<Time>,
}

#[derive(Debug)]
struct Entry {
    subject: Subject,
    size: u32,
    state: State,
    tries: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// Not on disk yet.
    Writing,
    Waiting,
    UnderWay,
    /// Settled, not yet on disk; in no lane any more.
    Settling,
}

/// The messages of one subject, in order.
#[derive(Debug, Default)]
struct Lane {
    order: VecDeque<u64>,
    state: LaneState,
    failures: u32,
    /// Whether the last response said that the component does not run on that node, as in an office that is starting.
    was_turned_away: bool,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum LaneState {
    #[default]
    Idle,
    /// The lane is listed in `ready` under this sequence.
    Ready(u64),
    Busy,
    Later(Time),
}

impl Queue {
    pub(super) fn new(known: StoredGroup) -> Self {
        Self { node: known.node, expired: known.expired, ..Self::default() }
    }

    /// Finishes loading from disk. Some of the messages may have been sent before the restart.
    pub(super) fn loaded(&mut self, window: usize) {
        if self.node.is_some() {
            self.doubt = self.entries.keys().take(window).collect();
        }
    }

    /// Notes that the node `by` has referred to `node`.
    pub(super) fn refer(&mut self, by: NodeId, node: NodeId) {
        if self.node != Some(node) {
            self.referral.get_or_insert(Referral { node, drains_until: None }).node = node;
        } else if by == node {
            self.stalled_since = None;
        }
    }

    pub(super) fn push(&mut self, sequence: u64, subject: &Subject, size: usize, on_disk: bool) {
        let state = if on_disk { State::Waiting } else { State::Writing };
        self.bytes += cost(subject, size);
        // The messages of a lane share one copy of their subject.
        let shared = self.lanes.get_key_value(subject).map_or(subject, |(own, _)| own).clone();
        let size = u32::try_from(size).unwrap_or(u32::MAX);
        self.entries.insert(sequence, Entry { subject: shared, size, state, tries: 0 });
        self.lanes.entry(subject.clone()).or_default().order.push_back(sequence);
        self.refresh(subject);
    }

    pub(super) fn written(&mut self, sequence: u64) {
        let entry = self.entries.get_mut(sequence).filter(|entry| entry.state == State::Writing);
        let Some(entry) = entry else { return };
        entry.state = State::Waiting;
        let subject = entry.subject.clone();
        self.refresh(&subject);
    }

    /// Continues with a message that has failed `attempts` times. It is in doubt if it is among the `first` messages.
    pub(super) fn resume(&mut self, sequence: u64, attempts: u32, first: usize) {
        self.entries.get_mut(sequence).into_iter().for_each(|entry| entry.tries = attempts);
        if self.node.is_some() && self.entries.len() <= first {
            self.doubt.insert(sequence);
        }
    }

    /// Drops a message that was never on disk.
    pub(super) fn forget(&mut self, sequence: u64, next: u64) {
        self.leave_lane(sequence);
        self.doubt.remove(&sequence);
        self.remove(sequence, next);
    }

    pub(super) fn outcome(
        &mut self,
        now: Time,
        sending: &Sending,
        outcome: SendOutcome,
        config: &Config,
        random: &mut impl Rng,
        actions: &mut Vec<Action>,
    ) {
        if self.lanes.get(&sending.subject).is_none_or(|lane| lane.state != LaneState::Busy) {
            return;
        }
        self.busy = self.busy.saturating_sub(1);
        for sequence in &sending.sequences {
            // An operator may have dropped it meanwhile.
            if let Some(entry) = self.entries.get_mut(*sequence)
                && entry.state == State::UnderWay
            {
                entry.state = State::Waiting;
            }
        }
        self.stalled.remove(&sending.subject);
        let again = match outcome {
            SendOutcome::Lost(why) => {
                self.lost = self.lost.saturating_add(1);
                let most = config.last_retry.min(MAX_RESEND_DELAY);
                self.held_until = now.plus(backoff(self.lost, config.first_retry, most, random));
                self.problem = Some(why);
                None
            }
            SendOutcome::Answered(reply) => {
                (self.lost, self.held_until, self.away) = (0, Time::ZERO, None);
                let not_here = matches!(reply.stopped, Some(DeliveryStop::NotHere));
                self.refused = not_here.then(|| self.refused.unwrap_or(now));
                if let Some(lane) = self.lanes.get_mut(&sending.subject) {
                    lane.was_turned_away = not_here;
                }
                let wait = self.answered(now, sending, reply, config, random, actions);
                wait.map(|wait| now.plus(wait))
            }
        };
        self.stalled_since = (!self.stalled.is_empty()).then(|| self.stalled_since.unwrap_or(now));
        if let Some(lane) = self.lanes.get_mut(&sending.subject) {
            match again {
                Some(at) => {
                    lane.state = LaneState::Later(at);
                    self.later.insert((at, sending.subject.clone()));
                }
                None => lane.state = LaneState::Idle,
            }
        }
        self.refresh(&sending.subject);
    }

    /// Handles a reply. Returns the lane's backoff, if it has to wait.
    fn answered(
        &mut self,
        now: Time,
        sending: &Sending,
        reply: DeliveryReply,
        config: &Config,
        random: &mut impl Rng,
        actions: &mut Vec<Action>,
    ) -> Option<Duration> {
        let handled = usize::try_from(reply.handled).unwrap_or(usize::MAX);
        let handled = handled.min(sending.sequences.len());
        let (done, rest) = sending.sequences.split_at_checked(handled).unwrap_or_default();
        for sequence in done {
            // The answer to a bundle may have parked it during this delivery.
            self.settle_any(&sending.group, *sequence, Settled::Handled, actions);
        }
        if !matches!(reply.stopped, Some(DeliveryStop::Busy(_))) {
            self.doubt.retain(|sequence| !rest.contains(sequence));
        }
        self.problem = None;
        if handled > 0 {
            self.unverified.remove(&sending.subject);
        }
        let (Some(stop), Some(first)) = (reply.stopped, rest.first()) else {
            self.count_failures(&sending.subject, |_| 0);
            return None;
        };
        let failures = self.count_failures(&sending.subject, |before| match handled {
            0 => before.saturating_add(1),
            _ => 1,
        });
        let (why, wait) = match stop {
            DeliveryStop::Failed(why) if Reason::Late.matches(&why) => {
                // The former node may have got it in time, and still wait for the inbox.
                if now < self.elsewhere_until && self.doubt_elsewhere.contains(first) {
                    return Some(self.elsewhere_until.since(now));
                }
                self.settle(&sending.group, *first, Settled::Expired, actions);
                return None;
            }
            DeliveryStop::Failed(why) => {
                self.clear_doubt(&sending.subject);
                let is_final = Reason::Rejected.matches(&why);
                let tries = self.entries.get_mut(*first).map_or(0, |entry| {
                    entry.tries = entry.tries.saturating_add(1);
                    entry.tries
                });
                // Only a handler's failure follows the subscription's settings, whose backoff may last for hours.
                let config = config.with(self.retries);
                if is_final || tries >= config.tries {
                    self.settle(&sending.group, *first, Settled::Parked(why), actions);
                    return None;
                }
                (why, backoff(tries, config.first_retry, config.last_retry, random))
            }
            DeliveryStop::Busy(why) if Reason::Outage.matches(&why) => {
                self.clear_doubt(&sending.subject);
                self.stalled.insert(sending.subject.clone());
                let most = config.last_retry.min(MAX_RESEND_DELAY);
                (why, backoff(failures, config.first_retry, most, random))
            }
            DeliveryStop::Busy(why) => {
                // No log takes a message from a bundle out of this queue, so refused ones must not use up its window.
                // The same goes for those that have lost their grant.
                if Reason::Unverified.matches(&why) {
                    self.unverified.insert(sending.subject.clone(), why.clone());
                    self.clear_doubt(&sending.subject);
                } else if sending.on_behalf.is_some() && Reason::NotSubscribed.matches(&why) {
                    self.clear_doubt(&sending.subject);
                }
                (why, backoff(failures, config.first_retry, config.last_retry, random))
            }
            DeliveryStop::NotHere => (
                "its component does not run on that node any more".into(),
                backoff(failures, config.first_retry, MAX_RESEND_DELAY, random),
            ),
        };
        self.problem = Some(why);
        Some(wait)
    }

    /// Records that the node has not handled the first message of `subject`, and therefore none that follows it.
    fn clear_doubt(&mut self, subject: &Subject) {
        let subject_of = |sequence| self.entries.get(sequence).map(|entry| &entry.subject);
        self.doubt.retain(|sequence| subject_of(*sequence) != Some(subject));
    }

    fn count_failures(&mut self, subject: &Subject, count: impl Fn(u32) -> u32) -> u32 {
        let Some(lane) = self.lanes.get_mut(subject) else { return 1 };
        lane.failures = count(lane.failures);
        lane.failures
    }

    pub(super) fn settle(
        &mut self,
        group: &Group,
        sequence: u64,
        how: Settled,
        actions: &mut Vec<Action>,
    ) {
        if self.begin_settling(sequence) {
            self.parking.extend(matches!(how, Settled::Parked(_)).then_some(sequence));
            actions.push(Action::Settle { group: group.clone(), sequence, how });
        }
    }

    /// Stops the delivery of a message. Returns false if it was stopped before.
    fn begin_settling(&mut self, sequence: u64) -> bool {
        match self.entries.get_mut(sequence) {
            Some(entry) if entry.state != State::Settling => entry.state = State::Settling,
            _ => return false,
        }
        // The next message of its subject does not inherit its backoff.
        self.end_backoff(sequence);
        self.leave_lane(sequence);
        self.doubt.remove(&sequence);
        true
    }

    /// Stops the delivery of all messages that are on disk, and returns their sequences.
    pub(super) fn drop_waiting(&mut self) -> Vec<u64> {
        let stored = self.entries.iter().filter(|(_, entry)| entry.state != State::Writing);
        let mut sequences: Vec<u64> = stored.map(|(sequence, _)| sequence).collect();
        sequences.retain(|sequence| self.begin_settling(*sequence));
        sequences
    }

    pub(super) fn settled(&mut self, sequence: u64, how: Settled, next: u64) {
        self.parking.remove(&sequence);
        if !matches!(how, Settled::Parked(_)) {
            self.parked.remove(&sequence);
        }
        match (how, self.remove(sequence, next)) {
            (Settled::Expired, _) => self.expired = self.expired.saturating_add(1),
            (Settled::Parked(why), Some(entry)) => self.park(sequence, entry.subject, why),
            (Settled::Parked(_) | Settled::Handled, _) => {}
        }
    }

    fn remove(&mut self, sequence: u64, next: u64) -> Option<Entry> {
        let entry = self.entries.remove(sequence)?;
        self.bytes = self.bytes.saturating_sub(cost(&entry.subject, entry.size as usize));
        self.doubt_elsewhere.remove(&sequence);
        self.ahead.insert(sequence);
        let floor = self.floor(next);
        while self.ahead.first().is_some_and(|first| *first < floor) || self.ahead.len() > MAX_AHEAD
        {
            self.ahead.pop_first();
        }
        Some(entry)
    }

    /// Everything below is settled, and that is on disk.
    fn floor(&self, next: u64) -> u64 {
        self.entries.keys().next().unwrap_or(next)
    }

    fn leave_lane(&mut self, sequence: u64) {
        let Some(entry) = self.entries.get(sequence) else { return };
        let subject = entry.subject.clone();
        if let Some(lane) = self.lanes.get_mut(&subject) {
            // It is nearly always the first. Scanning a long lane for each message would be slow.
            if lane.order.front() == Some(&sequence) {
                lane.order.pop_front();
            } else if let Ok(at) = lane.order.binary_search(&sequence) {
                lane.order.remove(at);
            }
        }
        self.refresh(&subject);
    }

    /// Updates whether a lane is ready to send, after it has changed.
    fn refresh(&mut self, subject: &Subject) {
        let Some(lane) = self.lanes.get_mut(subject) else { return };
        if let LaneState::Ready(first) = lane.state {
            self.ready.remove(&first);
            lane.state = LaneState::Idle;
        }
        if lane.state == LaneState::Idle {
            let Some(first) = lane.order.front().copied() else {
                self.lanes.remove(subject);
                self.stalled.remove(subject);
                return;
            };
            let waits = |entry: &Entry| entry.state == State::Waiting;
            if self.entries.get(first).is_some_and(waits) {
                lane.state = LaneState::Ready(first);
                self.ready.insert(first, subject.clone());
            }
        }
    }

    /// Number of unsettled messages.
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Number of failures of a message that is still to be delivered.
    pub(super) fn attempts(&self, sequence: u64) -> Option<u32> {
        self.entries
            .get(sequence)
            .filter(|entry| entry.state != State::Settling)
            .map(|entry| entry.tries)
    }

    pub(super) fn subject(&self, sequence: u64) -> Option<Subject> {
        let waiting = self.entries.get(sequence).map(|entry| &entry.subject);
        waiting.or(self.parked.get(&sequence).map(|parked| &parked.subject)).cloned()
    }

    /// Whether a handler may have had the message.
    pub(super) fn is_in_doubt(&self, sequence: u64) -> bool {
        self.doubt.contains(&sequence) || self.doubt_elsewhere.contains(&sequence)
    }

    /// Whether a subject waits after a failure.
    pub(super) fn is_failing(&self) -> bool {
        !self.later.is_empty()
    }

    /// Forgets the last error.
    pub(super) fn clear_problem(&mut self) {
        self.problem = None;
    }

    pub(super) fn sequences(&self) -> impl Iterator<Item = u64> {
        self.entries.keys()
    }

    /// The sequence, subject and size of the messages to be delivered, up to the first that is not on disk yet.
    pub(super) fn waiting_from(&self, from: u64) -> impl Iterator<Item = (u64, &Subject, usize)> {
        let stored =
            self.entries.iter_from(from).take_while(|(_, one)| one.state != State::Writing);
        let waiting = stored.filter(|(_, entry)| entry.state != State::Settling);
        waiting.map(|(sequence, entry)| (sequence, &entry.subject, entry.size as usize))
    }

    /// Sets the node that has handled the earlier messages.
    pub(super) fn assign(&mut self, node: NodeId) {
        (self.node, self.away, self.refused) = (Some(node), None, None);
    }

    /// The size of the unsettled messages, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn set_vacated(&mut self, is_vacated: bool) {
        self.is_vacated = is_vacated;
    }

    pub(super) fn is_vacated(&self) -> bool {
        self.is_vacated
    }

    pub(super) fn expired(&self) -> u64 {
        self.expired
    }

    pub(super) fn node(&self) -> Option<NodeId> {
        self.node
    }

    pub(super) fn problem(&self) -> Option<&str> {
        if self.is_vacated {
            Some(
                "its site has no members any more; the messages will expire unless a node joins it",
            )
        } else if self.is_unserved {
            Some("no reachable node runs its subscriber")
        } else {
            self.problem.as_deref()
        }
    }
}
