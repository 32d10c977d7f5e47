//! The messages that a queue holds space for: their expiry, and those that are parked.

mod single;

use std::collections::BTreeMap;

use wattle_contracts::id::Subject;
use wattle_contracts::message::Group;
use wattle_contracts::wire::reasons::Reason;

use super::{Queue, State};
use crate::outbox::{Action, SequenceMap, Settled};

/// Maximum number of messages that expire in one step. Each needs a write, which delays everything
/// else.
const EXPIRE_AT_ONCE: usize = 1024;

/// A message that waits for an operator.
#[derive(Debug)]
pub(super) struct Parked {
    pub(super) subject: Subject,
    /// The last failure of its handler.
    why: String,
    /// Whether the receiver has refused its origin.
    is_unverified: bool,
}

impl Queue {
    /// Counts a message of `account` until [`Queue::release`].
    pub(in crate::outbox) fn hold(&mut self, account: u32, sequence: u64) {
        if self.held.iter().all(|(other, _)| *other != account) {
            self.held.push((account, SequenceMap::default()));
        }
        if let Some((_, held)) = self.held.iter_mut().find(|(other, _)| *other == account) {
            held.insert(sequence, ());
        }
    }

    /// Returns false if the message was released before.
    pub(in crate::outbox) fn release(&mut self, account: u32, sequence: u64) -> bool {
        let held = self.held.iter_mut().find(|(other, _)| *other == account);
        let was_held = held.is_some_and(|(_, held)| held.remove(sequence).is_some());
        self.held.retain(|(_, held)| !held.is_empty());
        was_held
    }

    /// Number of waiting and parked messages in the accounts that `counts` selects.
    pub(in crate::outbox) fn held(&self, counts: impl Fn(u32) -> bool) -> usize {
        self.held.iter().filter(|(account, _)| counts(*account)).map(|(_, held)| held.len()).sum()
    }

    /// The accounts that have waiting or parked messages.
    pub(in crate::outbox) fn accounts(&self) -> impl Iterator<Item = u32> {
        self.held.iter().map(|(account, _)| *account)
    }

    /// Expires the messages that are too old for their account, unless they are in flight. Those whose origin is refused are
    /// parked instead, and stay until an operator decides.
    pub(in crate::outbox) fn expire(
        &mut self,
        group: &Group,
        is_old: impl Fn(u32, u64) -> bool,
        actions: &mut Vec<Action>,
    ) {
        // While some are parked, a log may still bring older rows of their subjects.
        if self.parked.is_empty() && self.parking.is_empty() {
            self.unverified.retain(|subject, _| self.lanes.contains_key(subject));
        }

        let is_old = &is_old;
        let old = self.held.iter().flat_map(|(account, held)| {
            held.keys().take_while(move |sequence| is_old(*account, *sequence))
        });
        let due = old.filter(|sequence| {
            self.parked
                .get(sequence)
                .map_or_else(|| self.is_idle(*sequence), |it| !it.is_unverified)
        });
        for sequence in due.take(EXPIRE_AT_ONCE).collect::<Vec<_>>() {
            let refusal =
                self.entries.get(sequence).and_then(|it| self.unverified.get(&it.subject));
            let how = refusal.cloned().map_or(Settled::Expired, Settled::Parked);
            self.settle_any(group, sequence, how, actions);
        }
    }

    /// Expires the messages for a site that is gone, unless they are in flight.
    pub(in crate::outbox) fn expire_all(&mut self, group: &Group, actions: &mut Vec<Action>) {
        let idle = self.all_held().filter(|sequence| self.is_idle(*sequence));
        for sequence in idle.take(EXPIRE_AT_ONCE).collect::<Vec<_>>() {
            self.settle_any(group, sequence, Settled::Expired, actions);
        }
    }

    fn is_idle(&self, sequence: u64) -> bool {
        match self.entries.get(sequence) {
            Some(entry) => entry.state == State::Waiting,
            None => self.parked.contains_key(&sequence),
        }
    }

    /// Settles a message, whether it waits or is parked. One that is parked again only gets the new reason.
    pub(in crate::outbox) fn settle_any(
        &mut self,
        group: &Group,
        sequence: u64,
        how: Settled,
        actions: &mut Vec<Action>,
    ) {
        let was_parked = match (&how, self.parked.get_mut(&sequence)) {
            (Settled::Parked(why), Some(parked)) => {
                parked.why.clone_from(why);
                true
            }
            (Settled::Handled, None) => self.parking.remove(&sequence),
            _ => self.parked.remove(&sequence).is_some(),
        };
        if was_parked {
            actions.push(Action::Settle { group: group.clone(), sequence, how });
        } else {
            self.settle(group, sequence, how, actions);
        }
    }

    /// Whether it holds space for the message.
    pub(in crate::outbox) fn holds(&self, sequence: u64) -> bool {
        self.held.iter().any(|(_, held)| held.get(sequence).is_some())
    }

    /// The messages that it [holds](Queue::holds), in no order.
    pub(in crate::outbox) fn all_held(&self) -> impl Iterator<Item = u64> {
        self.held.iter().flat_map(|(_, held)| held.keys())
    }

    /// The last failure of a parked message.
    pub(in crate::outbox) fn why_parked(&self, sequence: u64) -> Option<String> {
        self.parked.get(&sequence).map(|parked| parked.why.clone())
    }

    pub(in crate::outbox) fn park(&mut self, sequence: u64, subject: Subject, why: String) {
        let is_unverified = Reason::Unverified.matches(&why);
        if is_unverified {
            self.unverified.insert(subject.clone(), why.clone());
        }
        self.parked.insert(sequence, Parked { subject, why, is_unverified });
    }

    /// The messages that are parked on disk.
    pub(in crate::outbox) fn set_aside(&self) -> impl Iterator<Item = u64> {
        self.parked.keys().chain(self.leaving.keys()).copied()
    }

    /// The last message before `sequence` that waits or is parked.
    pub(in crate::outbox) fn unhandled_before(&self, sequence: u64) -> Option<u64> {
        let last = |all: &BTreeMap<u64, Parked>| all.range(..sequence).next_back().map(|it| *it.0);
        self.entries.key_before(sequence).max(last(&self.parked)).max(last(&self.leaving))
    }

    /// The first of [`Queue::set_aside`].
    pub(in crate::outbox) fn first_set_aside(&self) -> Option<u64> {
        self.parked.keys().take(1).chain(self.leaving.keys().take(1)).copied().min()
    }

    /// Takes all parked messages, each of which is later reported to [`Queue::left`]. Until then,
    /// no other operation can take them.
    pub(in crate::outbox) fn take_parked(&mut self) -> Vec<u64> {
        let taken = std::mem::take(&mut self.parked);
        let sequences = taken.keys().copied().collect();
        self.leaving.extend(taken);
        sequences
    }

    /// The subject of a message from [`Queue::take_parked`].
    pub(in crate::outbox) fn leaving_subject(&self, sequence: u64) -> Option<Subject> {
        self.leaving.get(&sequence).map(|parked| parked.subject.clone())
    }

    /// Handles the result of storing that a message is no longer parked. If that failed, it is
    /// parked again. Returns whether it is gone.
    pub(in crate::outbox) fn left(&mut self, sequence: u64, on_disk: bool) -> bool {
        let Some(parked) = self.leaving.remove(&sequence) else { return false };
        if !on_disk {
            self.parked.insert(sequence, parked);
        }
        on_disk
    }

    /// The sequence, subject and last failure of each parked message.
    pub(in crate::outbox) fn parked(&self) -> impl Iterator<Item = (u64, &Subject, &str)> {
        self.parked.iter().map(|(sequence, one)| (*sequence, &one.subject, one.why.as_str()))
    }

    pub(in crate::outbox) fn parked_count(&self) -> usize {
        self.parked.len()
    }
}
