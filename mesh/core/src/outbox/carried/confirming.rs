//! Settles the messages that the positions in an inventory confirm.

use wattle_contracts::bundle::Holding;
use wattle_contracts::id::NodeId;

use super::position::Position;
use super::{QueueKey, Unhandled};
use crate::outbox::{Action, Epoch, Outbox, Reach, Settled};

/// The beginning of the reason of [`parked_on`], which is stored.
const PARKED_ON: &str = "it is parked on node ";

/// The reason of such a message once that node no longer has it.
const LOST_WHILE_PARKED: &str =
    "it was parked across the air gap, on a node that was then restored: retry or drop it here";

/// The reason of a message from a backup that is a hole in the other end's position.
const WITHHELD_BEFORE_RESTORE: &str = "it was set aside before its sender was restored, and later messages have crossed the \
     air gap without it: retry or drop it here";

/// The reason of a message in the last run of a full list of holes, which also covers handled ones.
const IN_DOUBT: &str = "too many messages were set aside across the air gap to tell whether this one was handled: check \
     that, then retry or drop it here";

/// The reason of a message that was parked across the gap until another group took its subject.
pub(in crate::outbox) const PARKED_FOR_FORMER_GROUP: &str = "it was parked across the air gap, for the group that had its subject before: retry or drop it here";

/// The result of one message, according to an inventory.
enum Verdict {
    /// It has left the queues over there, for this reason unless it was handled.
    Done(Option<Unhandled>),
    /// The stream has passed over it.
    Withheld,
    /// It waits for an operator, for this reason.
    Parked(String),
}

/// The stored reason of a message that `node` has parked. Only that node's position releases it.
fn parked_on(node: NodeId) -> String {
    format!("{PARKED_ON}{}, across the air gap: retry or drop it there", node.short())
}

/// Whether `why` is the reason of a message that is parked across an air gap.
pub(in crate::outbox) fn is_parked_across_gap(why: &str) -> bool {
    why.starts_with(PARKED_ON)
}

/// The verdict on a waiting message.
fn judge_waiting(
    positions: &[(NodeId, Position)],
    sequence: u64,
    is_hole: impl Fn(&Position) -> bool,
) -> Option<Verdict> {
    let covering = || positions.iter().filter(|(_, at)| at.has_taken(sequence));
    if let Some((on, _)) = covering().find(|(_, at)| at.parked.contains(&sequence)) {
        return Some(Verdict::Parked(parked_on(*on)));
    }

    let settling = || covering().filter(|(_, at)| at.has_settled(sequence));
    if settling().next().is_some() && covering().all(|(_, at)| is_hole(at)) {
        let is_certain = covering().all(|(_, at)| at.has_skipped(sequence));
        return Some(if is_certain { Verdict::Withheld } else { Verdict::Parked(IN_DOUBT.into()) });
    }
    let results = settling().filter(|(_, at)| !is_hole(at));
    results.map(|(_, at)| at.why_unhandled(sequence)).reduce(Option::and).map(Verdict::Done)
}

/// The verdict on a message that is parked here for the reason `why`. One that `is_from_backup` may have been recalled since.
fn judge_parked(
    positions: &[(NodeId, Position)],
    sequence: u64,
    why: &str,
    is_from_backup: bool,
) -> Option<Verdict> {
    if why == LOST_WHILE_PARKED {
        // If a node lists it again, the earlier inventory was only outdated.
        let (on, _) = positions.iter().find(|(_, at)| at.parked.contains(&sequence))?;
        return Some(Verdict::Parked(parked_on(*on)));
    }

    let (_, at) = positions.iter().find(|(on, _)| why == parked_on(*on))?;
    if at.parked.contains(&sequence) {
        None
    } else if at.recalled().contains_exactly(sequence) {
        Some(Verdict::Withheld)
    } else if !at.has_taken(sequence) || at.has_skipped(sequence) {
        Some(Verdict::Parked(LOST_WHILE_PARKED.into()))
    } else if at.holes().contains(sequence) || (is_from_backup && at.may_have_skipped(sequence)) {
        at.has_settled(sequence).then(|| Verdict::Parked(IN_DOUBT.into()))
    } else {
        at.has_settled(sequence).then(|| Verdict::Done(at.why_unhandled(sequence)))
    }
}

impl Outbox {
    /// Settles the messages that `theirs`, the holdings of the other end of a route, confirm. `me` is this node's
    /// original id.
    pub fn confirm(
        &mut self,
        me: NodeId,
        theirs: &[Holding],
        reach: &impl Reach,
        actions: &mut Vec<Action>,
    ) {
        self.find_gaps(reach, actions);
        let first_action = actions.len();
        for key in self.queues.keys().cloned().collect::<Vec<_>>() {
            let positions = Position::all_of(&key.stream(me), theirs);
            if !positions.is_empty()
                && (key.origin.is_none() || self.carried.gaps.contains_key(&key))
            {
                self.follow_arrivals(&key, &positions, actions);
                let early = self.unconfirmable(&key, theirs);
                for (own, verdict) in self.judge_queue(&key, &positions, theirs) {
                    if matches!(verdict, Verdict::Parked(_)) || !early.contains(&own) {
                        self.apply_verdict(&key, own, verdict, actions);
                    }
                }
            }
        }
        self.log_confirmed(theirs, actions.get(first_action..).unwrap_or_default());
    }

    fn judge_queue(
        &self,
        key: &QueueKey,
        positions: &[(NodeId, Position)],
        theirs: &[Holding],
    ) -> Vec<(u64, Verdict)> {
        let Some(queue) = self.queues.get(key) else { return Vec::new() };
        // An inbox that lacks a message says so in its answer, and then gets it without a command.
        let is_checked = self.checked_by_inbox(&key.group, theirs);
        let is_from_backup = |own: u64| Epoch::of(own) != Epoch::of(self.next);
        let was_restored = Epoch::of(self.next) != Epoch::INITIAL;
        let judge = |own: u64| {
            let sequence = self.carried.in_stream(own);
            // Only a restore of this node, or of the publisher, lets a withheld or recalled message wait again.
            let is_hole = |at: &Position| match self.carried.custody_of(key) {
                _ if is_from_backup(own) => at.may_have_skipped(sequence) && !is_checked(own),
                Some(custody) if Epoch::of(sequence) != Epoch::of(custody.pass.last) => {
                    at.may_have_skipped(sequence)
                }
                Some(_) => {
                    at.has_skipped(sequence) || (was_restored && at.holes().contains(sequence))
                }
                None => false,
            };
            Some((own, judge_waiting(positions, sequence, is_hole)?))
        };
        let waiting =
            queue.sequences().filter(|own| queue.attempts(*own).is_some()).filter_map(judge);
        let parked = queue.parked().filter_map(|(own, _, why)| {
            Some((
                own,
                judge_parked(positions, self.carried.in_stream(own), why, is_from_backup(own))?,
            ))
        });
        waiting.chain(parked).collect()
    }

    fn apply_verdict(
        &mut self,
        key: &QueueKey,
        own: u64,
        verdict: Verdict,
        actions: &mut Vec<Action>,
    ) {
        let how = match verdict {
            Verdict::Done(None) => Settled::Handled,
            Verdict::Done(Some(Unhandled::Expired)) => Settled::Expired,
            Verdict::Done(Some(Unhandled::Dropped)) => {
                self.record_drop(own, &key.group);
                Settled::Handled
            }
            Verdict::Withheld => Settled::Parked(WITHHELD_BEFORE_RESTORE.into()),
            Verdict::Parked(why) => Settled::Parked(why),
        };
        if let Some(queue) = self.queues.get_mut(key) {
            queue.settle_any(&key.group, own, how, actions);
        }
    }

    /// Notes the last message of a queue that the other end has taken, and the node to which it delivers.
    fn follow_arrivals(
        &mut self,
        key: &QueueKey,
        positions: &[(NodeId, Position)],
        actions: &mut Vec<Action>,
    ) {
        let Some(queue) = self.queues.get_mut(key) else { return };
        let mut arrived = 0;
        let mut node = None;
        for own in queue.sequences() {
            let sequence = self.carried.in_stream(own);
            if let Some((_, holder)) = positions.iter().find(|(_, at)| at.has_taken(sequence)) {
                arrived = own;
                node = holder.node.or(node);
            }
        }

        // If the site comes online, the rest must go to the node that knows what it has handled.
        let node = node.filter(|node| queue.node() != Some(*node));
        if let Some(node) = node {
            queue.assign(node);
            let group = key.group.clone();
            actions.extend(key.origin.is_none().then_some(Action::Assign { group, node }));
        }
        if self.carried.crossings.contains_key(key) {
            self.carried.update(key, actions, |crossing| {
                crossing.arrived = arrived;
                crossing.node = key.origin.and(node).or(crossing.node);
            });
        }
    }
}
