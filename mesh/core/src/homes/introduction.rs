//! The introduction of a new candidate to some *witnesses*, before it may win its first election.
//!
//! The candidate gives its record to each witness, and gets the records of the other nodes of its site in return. Of two
//! candidates with a common witness, at least one thus learns of the other. It asks again after [`SETTLE_TIME`], in which
//! different witnesses exchange what they were given.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{LabelSelector, NodeId};
use wattle_contracts::record::{HomeClaims, Record, RecordKey, StoreInstance, Version};

use super::HomeDirectory;
use crate::time::Time;

/// Minimum time between the first response and the request whose response counts.
const SETTLE_TIME: Duration = Duration::from_millis(500);

/// Timeout of a round of requests on a local network.
pub const ROUND_TIMEOUT: Duration = Duration::from_secs(2);

/// Pause after a round in which no witness had the candidate's record. It grows with each such round.
const RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);

/// Maximum number of witnesses in a round.
const MAX_WITNESSES: usize = 3;

/// Maximum number of records in a response.
const MAX_RECORDS: usize = 512;

/// A candidate's request to a witness. It travels with the candidate's record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Introduction {
    /// The round, which the response repeats.
    pub round: u64,
    /// The stores that the candidate stands for, each with the labels of its eligible nodes.
    pub elections: Vec<(StoreInstance, LabelSelector)>,
}

impl Introduction {
    /// The response of a witness that has `directory`. `get` looks up one of its records.
    pub fn answer<'a>(
        &self,
        directory: &HomeDirectory,
        get: impl Fn(&RecordKey) -> Option<&'a Record>,
    ) -> Vec<Record> {
        let nodes = self.elections.iter().flat_map(|(one, on)| directory.concerned(one, on));
        let nodes: BTreeSet<NodeId> = nodes.collect();
        let records = nodes.into_iter().filter_map(|node| directory.record_of(node, &get));
        records.take(MAX_RECORDS).cloned().collect()
    }
}

impl HomeDirectory {
    /// The record with the claims of `node`, which `get` looks up.
    pub fn record_of<'a>(
        &self,
        node: NodeId,
        get: impl Fn(&RecordKey) -> Option<&'a Record>,
    ) -> Option<&'a Record> {
        let is_relabelled = self.claims(node)?.is_relabelled;
        let of_kind = HomeClaims { is_relabelled, ..HomeClaims::default() };
        get(&of_kind.to_record(self.version(node)?.writer).0)
    }
}

/// The progress of one introduction.
#[derive(Debug)]
pub(super) struct Introducer {
    /// The candidate's record when it began.
    own: Version,
    round: u64,
    round_began: Time,
    /// The witnesses of this round that have not responded.
    asked: BTreeSet<NodeId>,
    /// The end of the round, or the start of the next.
    due: Time,
    /// The number of rounds so far. Many of them mean that the witnesses fail, so others get their turn.
    rounds: u32,
    first_response: Option<Time>,
    is_confirmed: bool,
    /// The records that the witnesses have.
    required: BTreeMap<NodeId, Version>,
}

impl Introducer {
    /// Begins to introduce the candidate whose record has the version `own`.
    pub(super) fn new(now: Time, own: Version) -> Self {
        Self {
            own,
            round: 0,
            round_began: now,
            asked: BTreeSet::new(),
            due: now,
            rounds: 0,
            first_response: None,
            is_confirmed: false,
            required: BTreeMap::new(),
        }
    }

    /// Whether the witnesses know the candidate, and it knows all that they do.
    pub(super) fn is_done(&self, now: Time, directory: &HomeDirectory) -> bool {
        self.is_confirmed
            && (self.asked.is_empty() || self.due <= now)
            && self.required.iter().all(|(node, known)| directory.version(*node) >= Some(*known))
    }

    /// Begins a round if one is due, and returns its number and its witnesses. Each of `peers` comes with whether it is
    /// of the candidate's cell.
    pub(super) fn poll(
        &mut self,
        now: Time,
        peers: &[(NodeId, bool)],
        timeout: Duration,
    ) -> Option<(u64, Vec<NodeId>)> {
        if now < self.due {
            return None;
        }
        // Nodes of other cells are the more likely to know the site's past.
        let mut peers = peers.to_vec();
        peers.sort_by_key(|(node, is_near)| (*is_near, *node));
        let skipped = (self.rounds as usize / 4 * MAX_WITNESSES).checked_rem(peers.len());
        peers.rotate_left(skipped.unwrap_or(0));
        self.asked = peers.iter().take(MAX_WITNESSES).map(|(node, _)| *node).collect();
        self.round = self.round.wrapping_add(1).max(now.elapsed().as_millis() as u64);
        (self.round_began, self.due) = (now, now.plus(timeout));
        if self.asked.is_empty() {
            self.due = now.plus(SETTLE_TIME);
        } else {
            self.rounds = self.rounds.saturating_add(1);
        }
        Some((self.round, self.asked.iter().copied().collect()))
    }

    /// Handles a response with the versions of its records, of which a failed request has none.
    pub(super) fn handle_response(&mut self, now: Time, from: (NodeId, u64), records: &[Version]) {
        if from.1 != self.round || !self.asked.remove(&from.0) {
            return;
        }
        let has_own = |one: &Version| one.writer == self.own.writer && *one >= self.own;
        if records.iter().any(has_own) {
            let first = *self.first_response.get_or_insert(now);
            self.is_confirmed |= self.round_began >= first.plus(SETTLE_TIME);
            for version in records.iter().take(MAX_RECORDS) {
                let known = self.required.entry(version.writer).or_insert(*version);
                *known = (*known).max(*version);
            }
        }
        if self.asked.is_empty() {
            let retry = now.plus((RETRY_DELAY * self.rounds).min(MAX_RETRY_DELAY));
            let settled = self.first_response.map(|first| first.plus(SETTLE_TIME));
            self.due = settled.filter(|at| *at > self.round_began).unwrap_or(retry);
        }
    }

    /// The next time at which there is work.
    pub(super) fn next_deadline(&self) -> Time {
        self.due
    }
}
