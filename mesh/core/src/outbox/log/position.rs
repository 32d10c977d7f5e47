//! A subscriber's position in a log: the messages by which the log notices that its inbox has gone back in time.
//!
//! The *heads* are acknowledged messages that no later one vouches for. Each delivery names them, and an inbox that lacks one
//! refuses. So a message that is acknowledged vouches for the heads that it named, and takes their place. Since a restore takes
//! back the newest changes first, an inbox that has all heads has every message that it has ever acknowledged.
//!
//! That holds only for a message that the inbox has recorded in this delivery. A duplicate is older than the heads that it
//! names. So a message that the inbox may have already travels with a *bookmark*: a new id, which the inbox records in any
//! case, and which becomes the head in the message's place.
//!
//! A message without an envelope vouches for nothing. Its head is a bookmark that no inbox has, so that the first delivery or
//! probe with an envelope begins a catch-up.
//!
//! The heads of a group also vouch for the messages that its inbox had from the former groups of its subjects, since these must come
//! first. So a rename or a moved subject adds such a bookmark too, and each catch-up also checks those messages.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{Digest, NodeId};
use wattle_contracts::message::{FromLog, Group, IdOwner, MessageId, OwnerTag};
use wattle_contracts::trust::UnixMillis;

use super::carried::IdSet;

/// Maximum number of marks. Each of the newer half stands for one message, and older ones for ever more.
const MAX_MARKS: usize = 48;

/// Maximum number of gaps of one queue. Further ones extend the last.
const MAX_GAPS: usize = 16;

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
    /// The rank of the last acknowledgement.
    rank: u64,
    /// The handled messages that the log has deleted, by rank.
    marks: Vec<Mark>,
    pub(super) lost: Vec<LostMessages>,
    /// Number of unclaimed messages that have given way.
    pub(super) given_up: u64,
    /// The queues of the groups that may have had its subjects before, in the same inbox.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    formers: BTreeSet<Group>,
    /// If there are any: the generation of its newest subscription, which may have been theirs.
    #[serde(skip_serializing_if = "Option::is_none")]
    inherited_in: Option<u64>,
    /// The present round of its questions [across an air gap](super::carried).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) round: Option<u64>,
    /// The message with which the next of those begins, if the last could not cover all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) unchecked: Option<MessageId>,
    /// The unconfirmed messages that a new inbox across an air gap lacked. They may have been handled without it.
    #[serde(skip_serializing_if = "IdSet::is_empty")]
    pub(super) earlier: IdSet,
}

/// Deleted messages that were acknowledged one after another. An inbox that has the last has them all.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Mark {
    id: MessageId,
    rank: u64,
    /// The earliest and the latest time of publishing.
    seen: (UnixMillis, UnixMillis),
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
            let unique = Digest::of(format!("{me} {sequence}").as_bytes());
            IdOwner::Bookmarks(OwnerTag::of_node(me)).publisher(*unique.as_bytes())
        });
    }

    pub(super) fn next(&mut self, queue: &Group) -> Option<MessageId> {
        let last = self.last.entry(queue.clone()).or_default();
        *last += 1;
        Some(MessageId { publisher: self.publisher?, sequence: *last })
    }
}

/// The publisher of the bookmarks that no inbox has.
fn made_up_publisher() -> NodeId {
    IdOwner::Bookmarks(OwnerTag::default()).publisher([0; 32])
}

/// Whether a head is a bookmark, and no message.
pub(super) fn is_bookmark(head: &MessageId) -> bool {
    matches!(IdOwner::of(head.publisher), Some(IdOwner::Bookmarks(_)))
}

/// Whether a head is one that no inbox has. That an inbox lacks it proves no loss.
fn is_made_up(head: &MessageId) -> bool {
    head.publisher == made_up_publisher()
}

impl Position {
    /// The messages that the subscriber's present inbox must have.
    pub(super) fn heads(&self) -> &[MessageId] {
        if self.inbox == self.recorded_in { &self.heads } else { &[] }
    }

    /// The marks that it must have.
    pub(super) fn marks(&self) -> impl Iterator<Item = MessageId> {
        self.marks.iter().map(|mark| mark.id).filter(|_| self.inbox == self.recorded_in)
    }

    /// Its heads and its marks, in any inbox.
    pub(super) fn ids(&self) -> impl Iterator<Item = MessageId> {
        self.heads.iter().copied().chain(self.marks.iter().map(|mark| mark.id))
    }

    /// Makes the answers to all earlier questions across an air gap invalid.
    pub(super) fn end_round(&mut self) {
        self.round = self.round.map(|round| round.wrapping_add(1));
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

    /// Records that a message without an envelope was acknowledged, by a subscriber that should have `inbox`.
    pub(super) fn acknowledged_unchecked(&mut self, inbox: Option<&str>) -> bool {
        let Some(inbox) = inbox.map(str::to_owned) else { return false };
        self.inbox = Some(inbox);

        // A catch-up that is under way may have passed the message, and must not remove its head. So each has a new one.
        let publisher = made_up_publisher();
        if self.heads.contains(&MessageId { publisher, sequence: self.rank }) {
            self.next_rank(0);
        }
        let after = self.heads.iter().copied().filter(is_made_up).collect();
        let replacing = FromLog { inbox: self.inbox.clone(), after, ..FromLog::default() };
        self.acknowledged(MessageId { publisher, sequence: self.rank }, &replacing)
    }

    /// Records its `formers`, and the generation `since` which it has all its subjects. Returns whether they have changed. A new
    /// former or a new subject is yet to be checked.
    pub(super) fn follow_formers(&mut self, formers: BTreeSet<Group>, since: Option<u64>) -> bool {
        let since = since.filter(|_| !formers.is_empty());
        if !formers.is_subset(&self.formers) || since > self.inherited_in {
            self.acknowledged_unchecked(self.inbox.clone().as_deref());
        }
        let is_changed = formers != self.formers || since != self.inherited_in;
        self.formers = formers;
        self.inherited_in = since;
        is_changed
    }

    pub(super) fn formers(&self) -> &BTreeSet<Group> {
        &self.formers
    }

    /// The rank of a message that has waited `since`, and is acknowledged now. Ranks have the order in which the inbox has
    /// recorded its messages. That of the log differs, since a failing subject is overtaken.
    pub(super) fn next_rank(&mut self, since: u64) -> u64 {
        self.rank = self.rank.saturating_add(1).max(since);
        self.rank
    }

    /// Records a handled message that the log has deleted.
    pub(super) fn pruned(&mut self, id: MessageId, rank: u64, seen: UnixMillis) {
        let at = self.marks.partition_point(|mark| mark.rank <= rank);
        self.marks.insert(at, Mark { id, rank, seen: (seen, seen) });
        if self.marks.len() <= MAX_MARKS {
            return;
        }

        // The two that are merged cover the least for their age.
        let rank_at = |at: usize| self.marks.get(at).map_or(0, |mark| mark.rank);
        let share = |at: &usize| {
            let span = rank_at(at + 1).saturating_sub(rank_at(at.saturating_sub(1)));
            let age = rank_at(MAX_MARKS).saturating_sub(rank_at(at + 1));
            (u128::from(span) << 32) / (u128::from(age) + 1)
        };
        let at = (0..MAX_MARKS / 2).min_by_key(share).unwrap_or(0);
        let Mark { seen: (first, last), .. } = self.marks.remove(at);
        if let Some(next) = self.marks.get_mut(at) {
            next.seen = (next.seen.0.min(first), next.seen.1.max(last));
        }
    }

    /// Ends a catch-up, at whose start the inbox has recorded `bookmark`, and has lacked the `lacking` heads and marks.
    /// If the log `is_missing` a message that the inbox lacks, that was lost before `now`.
    pub(super) fn caught_up(
        &mut self,
        lacking: &[MessageId],
        bookmark: Option<MessageId>,
        is_missing: bool,
        now: UnixMillis,
    ) -> Option<LostMessages> {
        self.end_round();

        // Deliveries overlap, so the marks beside a lacking one may stand for lost messages too. So may all that the same
        // inventory has confirmed, which share two ranks.
        let first_lost = self.marks.iter().find(|mark| lacking.contains(&mark.id));
        let first_lost =
            first_lost.map(|lost| lost.rank.saturating_sub(self.round.is_some().into()));
        let first_lost = first_lost.map(|rank| self.marks.partition_point(|mark| mark.rank < rank));
        let affected = first_lost.and_then(|at| self.marks.get(at.saturating_sub(1)..));
        let times = || affected.into_iter().flatten().map(|mark| mark.seen);
        let after = times().map(|(first, _)| UnixMillis(first.0.saturating_sub(1))).min();
        let after = after.filter(|_| first_lost != Some(0));
        let until = times().map(|(_, last)| last).max().or(is_missing.then_some(now));

        self.heads.retain(|head| !lacking.contains(head));
        self.marks.retain(|mark| !lacking.contains(&mark.id));
        self.heads.extend(bookmark);

        let until = until?;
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
