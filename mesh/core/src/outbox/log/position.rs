//! A subscriber's position in a log: the messages by which the log notices that its inbox has gone back in time.
//!
//! The *heads* are acknowledged messages that no later one vouches for. Each delivery names them, and an inbox that lacks one
//! refuses. So a message that is acknowledged vouches for the heads that it named, and takes their place. Since a restore takes
//! back the newest changes first, an inbox that has all heads has every message that it has ever acknowledged.
//!
//! That holds only for a message that the inbox has recorded in this delivery. A duplicate is older than the heads that it
//! names. So a message that the inbox may have already travels with a *bookmark*: a new id, which the inbox records in any
//! case, and which becomes the head in the message's place.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{Digest, NodeId};
use wattle_contracts::message::{FromLog, Group, MessageId};
use wattle_contracts::trust::UnixMillis;

/// Maximum number of marks. Every second one of the older half is forgotten.
const MAX_MARKS: usize = 32;

/// Maximum number of gaps of one queue. Further ones extend the last.
const MAX_GAPS: usize = 16;

/// The beginning of the publisher of each bookmark. That of a message is a hash, so no app can choose it.
const BOOKMARK: &[u8] = b"bookmark";

/// Messages that an inbox has handled and then lost, and that their log no longer retains.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostMessages {
    /// They were published after this time, if it is known.
    pub after: Option<UnixMillis>,
    /// They were published until this time.
    pub until: UnixMillis,
}

/// The stored state of one queue.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Position {
    /// The inbox that the subscriber has last named.
    pub(super) inbox: Option<String>,
    /// The inbox that has acknowledged the heads and the marks.
    recorded_in: Option<String>,
    heads: Vec<MessageId>,
    /// Some of the handled messages that the log has deleted, among them the last, each with its time.
    marks: Vec<(MessageId, UnixMillis)>,
    pub(super) lost: Vec<LostMessages>,
    /// Number of unclaimed messages that have given way.
    pub(super) given_up: u64,
}

/// Numbers the bookmarks of one run of a node. Those of one queue are consecutive, so that its inbox stores them as runs.
#[derive(Debug, Default)]
pub(super) struct Bookmarks {
    publisher: Option<NodeId>,
    last: BTreeMap<Group, u64>,
}

impl Bookmarks {
    /// Names the run, unless it has a name. The node `me` never begins two runs with the same `sequence`.
    pub(super) fn begin(&mut self, me: NodeId, sequence: u64) {
        self.publisher.get_or_insert_with(|| {
            let mut bytes = *Digest::of(format!("{me} {sequence}").as_bytes()).as_bytes();
            bytes.iter_mut().zip(BOOKMARK).for_each(|(byte, fixed)| *byte = *fixed);
            NodeId::from_bytes(bytes)
        });
    }

    pub(super) fn next(&mut self, queue: &Group) -> Option<MessageId> {
        let last = self.last.entry(queue.clone()).or_default();
        *last += 1;
        Some(MessageId { publisher: self.publisher?, sequence: *last })
    }
}

/// Whether a head is a bookmark, and no message.
pub(super) fn is_bookmark(head: &MessageId) -> bool {
    head.publisher.as_bytes().starts_with(BOOKMARK)
}

impl Position {
    /// The messages that the subscriber's present inbox must have.
    pub(super) fn heads(&self) -> &[MessageId] {
        if self.inbox == self.recorded_in { &self.heads } else { &[] }
    }

    pub(super) fn marks(&self) -> impl Iterator<Item = MessageId> {
        self.marks.iter().map(|(id, _)| *id)
    }

    /// Whether `inbox` is the one whose position this is.
    pub(super) fn is_of(&self, inbox: &str) -> bool {
        self.recorded_in.as_deref() == Some(inbox)
    }

    /// Records that the message `id` was acknowledged in this envelope. Returns whether the position has changed.
    pub(super) fn acknowledged(&mut self, id: MessageId, sent: &FromLog) -> bool {
        if sent.inbox.is_none() {
            return false;
        }
        if sent.inbox != self.recorded_in {
            self.recorded_in.clone_from(&sent.inbox);
            self.heads.clear();
            self.marks.clear();
        }
        let id = sent.bookmark.unwrap_or(id);
        self.heads.retain(|head| *head != id && sent.after.iter().all(|named| named != *head));
        self.heads.push(id);
        true
    }

    /// Records the last of some handled messages that the log has deleted.
    pub(super) fn pruned(&mut self, id: MessageId, seen: UnixMillis) {
        self.marks.push((id, seen));
        if self.marks.len() > MAX_MARKS {
            let mut index = 0..;
            self.marks.retain(|_| index.next().is_some_and(|at| at % 2 == 0 || at > MAX_MARKS / 2));
        }
    }

    /// Ends a catch-up, at whose start the inbox has recorded `bookmark`, and has lacked the `lacking` heads and marks.
    /// If the log `is_missing` one of those heads, that was lost before `now`.
    pub(super) fn caught_up(
        &mut self,
        lacking: &[MessageId],
        bookmark: Option<MessageId>,
        is_missing: bool,
        now: UnixMillis,
    ) -> Option<LostMessages> {
        self.heads.retain(|head| !lacking.contains(head));
        let (lost, kept): (Vec<_>, Vec<_>) =
            self.marks.iter().partition(|(id, _)| lacking.contains(id));
        self.marks = kept;
        let vouches = bookmark.or(self.marks.last().map(|(id, _)| *id));
        self.heads.extend(vouches.filter(|id| !self.heads.contains(id)));

        let times = || lost.iter().map(|(_, seen)| *seen);
        let until = times().max().or(is_missing.then_some(now))?;
        let first = times().min().unwrap_or(until);
        let after = self.marks.iter().map(|(_, seen)| *seen).filter(|seen| *seen <= first).max();
        let is_full = self.lost.len() >= MAX_GAPS;
        match self.lost.last_mut().filter(|_| is_full) {
            Some(last) => {
                last.after = last.after.min(after);
                last.until = last.until.max(until);
            }
            None => self.lost.push(LostMessages { after, until }),
        }
        Some(LostMessages { after, until })
    }
}
