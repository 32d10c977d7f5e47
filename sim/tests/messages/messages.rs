//! What the model knows of each committed message, and what it reads in the log's tables.

use std::time::Duration;

use serde_json::Value;
use wattle_contracts::id::SubjectPattern;
use wattle_contracts::message::Group;
use wattle_contracts::trust::UnixMillis;

use crate::Run;
use crate::app::{Reader, SUBJECTS, Takes};
use crate::contents::Progress;
use crate::oracles::Oracle;
use crate::steps::groups;

/// A committed message.
#[derive(Debug, Default)]
pub(crate) struct Message {
    pub(crate) subject: usize,
    pub(crate) committed: Duration,
    /// The times at which a log has first seen it. A restore of the shop can add one.
    pub(crate) seen: Vec<UnixMillis>,
    /// Whether a restore has taken back its transaction.
    pub(crate) is_undone: bool,
    /// Whether a power cut has taken it back before its sync.
    pub(crate) was_never_durable: bool,
    /// Whether its node has been restored from a backup that has it.
    pub(crate) is_from_backup: bool,
    /// Whether it is in no log, because it was published on a node while another one ran 0.3.
    pub(crate) lacks_row: bool,
    pub(crate) is_pruned: bool,
    pub(crate) was_unclaimed: bool,
    /// Whether the log has deleted it while it was unclaimed.
    pub(crate) was_given_up: bool,
    /// Whether it was in the log while a node of 0.3 was in the mesh.
    pub(crate) has_met_older: bool,
    /// Whether its log has begun a new run since its commit, which may not know its copy.
    pub(crate) has_met_new_run: bool,
    pub(crate) fates: [Fate; 3],
}

/// What has happened to a message at one reader.
#[derive(Debug, Default)]
pub(crate) struct Fate {
    /// Whether the reader must get it.
    pub(crate) is_due: bool,
    /// Number of times that the handler will still fail.
    pub(crate) failures: u32,
    /// Its state in the log's tables.
    pub(crate) state: Option<String>,
    pub(crate) was_parked: bool,
    pub(crate) has_expired: bool,
    /// Whether an operator has ordered to drop or move the reader's messages since its commit.
    pub(crate) may_be_dropped: bool,
    pub(crate) was_dropped: bool,
    /// Whether the warehouse may have taken it over.
    pub(crate) may_have_heir: bool,
    pub(crate) was_replayed: bool,
    /// Whether the reader's subscription has changed since its commit.
    pub(crate) was_resubscribed: bool,
    /// Whether the reader's group was renamed since its commit.
    pub(crate) was_renamed: bool,
    /// Number of times that its subject has gone to the office's other group since then.
    pub(crate) moves: usize,
    /// Whether a new run of its log has found its row, but not yet the group that had its subject.
    pub(crate) is_unattributed: bool,
    /// Whether it has arrived without the log's envelope, as between nodes of 0.3.
    pub(crate) came_bare: bool,
    /// Whether that was a copy from an earlier run of a log.
    pub(crate) came_as_leftover: bool,
    /// Whether it has arrived at a node of 0.3.
    pub(crate) came_to_older: bool,
    /// Whether it was handled after `keep`. It may have expired before, on a node that crashed before it wrote that.
    pub(crate) was_overdue: bool,
    /// The group that has last handled it.
    pub(crate) handled_by: Option<Group>,
    /// Whether a restore has taken back its handling.
    pub(crate) was_taken_back: bool,
    /// Whether it was reported in a gap. A restore of the shop can still bring it back.
    pub(crate) was_in_gap: bool,
    /// Whether all who knew that it was handled have been restored.
    pub(crate) is_forgotten: bool,
}

impl Fate {
    pub(crate) fn is_open(&self) -> bool {
        matches!(self.state.as_deref(), Some("waiting" | "again" | "parked"))
    }
}

impl Run {
    /// Reads the log's tables after they have changed.
    pub(crate) fn observe(&mut self) {
        let mut is_in_log = vec![false; self.messages.len()];
        self.stored_rows().into_iter().flatten().for_each(|number| is_in_log[number] = true);

        let unclaimed_before = std::mem::take(&mut self.shop.unclaimed);
        self.messages.iter_mut().flat_map(|one| &mut one.fates).for_each(|fate| fate.state = None);
        self.stored_progress().into_iter().for_each(|progress| self.observe_progress(progress));

        for (number, is_in_log) in is_in_log.into_iter().enumerate() {
            let message = &mut self.messages[number];
            // It may still be on its way to the node's disk.
            if message.lacks_row || (message.is_undone && self.on_node.is_some()) {
                continue;
            }
            let was_pruned = std::mem::replace(&mut message.is_pruned, !is_in_log);
            if is_in_log || was_pruned || message.is_undone {
                continue;
            }
            let is_given_up = unclaimed_before.contains(&number);
            message.was_given_up |= is_given_up;
            let age = self.elapsed - message.committed;
            let least = if is_given_up { self.plan.keep } else { self.plan.retain };
            let may_go = age >= least || (!is_given_up && self.plan.max_messages.is_some());
            self.note(format!("message {number} is pruned"));
            self.ensure(may_go, Oracle::Kept, || format!("message {number} is deleted early"));
        }
    }

    fn observe_progress(&mut self, Progress { number, queue, state, seen }: Progress) {
        let message = &mut self.messages[number];
        if !message.seen.contains(&seen) {
            message.seen.push(seen);
        }
        let Some(reader) = Reader::of(&queue) else {
            message.was_unclaimed = true;
            self.shop.unclaimed.insert(number);
            return;
        };

        let fate = &mut message.fates[reader as usize];
        fate.was_parked |= state == "parked";
        fate.was_dropped |= state == "dropped" && fate.may_be_dropped;
        let has_expired = state == "expired";
        if !fate.is_open() {
            fate.state = Some(state);
        }
        if has_expired {
            self.expired(number, reader);
        }
    }

    pub(crate) fn expired(&mut self, number: usize, reader: Reader) {
        let message = &mut self.messages[number];
        message.fates[reader as usize].has_expired = true;
        let is_old = self.elapsed - message.committed >= self.plan.keep;
        self.ensure(is_old, Oracle::Kept, || format!("message {number} expires early"));
    }

    /// Releases the changing reader from the messages that need not wait for it, and that the log has not given to it yet.
    pub(crate) fn release_unawaited(&mut self) {
        let reader = self.plan.changing;
        let has_heir = self.plan.takes[Reader::Warehouse as usize] == Takes::All
            && self.receiver.has_late_warehouse;
        for subject in (0..SUBJECTS.len()).filter(|it| !self.plan.takes(reader, *it)) {
            // A message without any subscriber is unclaimed, and so goes to the next one.
            let is_awaited = !self.plan.has_taker(subject)
                || (self.plan.takes[reader as usize] != Takes::Removed
                    && !self.shop.has_ended_wait
                    && self.log_knows(reader, subject));
            for message in self.messages.iter_mut().filter(|one| one.subject == subject) {
                let fate = &mut message.fates[reader as usize];
                fate.is_due &= is_awaited || fate.state.is_some() || message.is_pruned;
                fate.may_have_heir |= has_heir;
            }
        }
    }

    /// Whether the log has stored that the present group of `reader` was the last of its groups to take `subject`.
    fn log_knows(&self, reader: Reader, subject: usize) -> bool {
        self.last_stored_taker(reader, subject) == Some(self.plan.group(reader))
    }

    fn last_stored_taker(&self, reader: Reader, subject: usize) -> Option<Group> {
        let own = self.stored_subscriptions(subject).into_iter();
        let own = own.filter(|(_, group)| Reader::of(group) == Some(reader));
        own.max().map(|(_, group)| group)
    }

    /// Sets [`Fate::is_unattributed`]. A log writes a change of subscriptions a moment after the next row may commit.
    pub(crate) fn find_unattributed(&mut self) {
        let Some(division) = self.plan.division else { return };
        let stored = [0, 1, 2].map(|subject| self.last_stored_taker(Reader::Office, subject));
        for Message { subject, fates, .. } in self.messages.iter_mut().filter(|it| !it.is_pruned) {
            let fate = &mut fates[Reader::Office as usize];
            let first = &groups(Reader::Office)[(division[*subject] + fate.moves) % 2];
            fate.is_unattributed |=
                fate.state.is_none() && stored[*subject].as_ref() != Some(first);
        }
    }

    /// Whether the log has stored that `group` has ever taken all subjects.
    pub(crate) fn log_has_seen(&self, group: &Group) -> bool {
        self.stored_subscriptions(0).iter().any(|(_, other)| other == group)
    }

    /// The groups that have taken `subject`, each after the generation since which it did.
    fn stored_subscriptions(&self, subject: usize) -> Vec<(u64, Group)> {
        let Some(history) = self.stored_values().remove("subscriptions") else { return Vec::new() };
        let history: Value = serde_json::from_str(&history).unwrap();

        let subject = SUBJECTS[subject].parse().unwrap();
        let entries = history["entries"].as_array().unwrap().iter().filter_map(|entry| {
            let group: Group = entry["group"].as_str()?.parse().ok()?;
            let pattern: SubjectPattern = entry["pattern"].as_str()?.parse().ok()?;
            pattern.matches(&subject).then_some((entry["since"].as_u64()?, group))
        });
        entries.collect()
    }
}
