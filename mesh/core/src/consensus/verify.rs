//! Compares the replicas' data piece by piece. The leader appends an entry for each piece, at which every replica computes its
//! checksum. A replica that differs from most is copied again.

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::consensus::{Body, EntryKind};

use super::{Replica, convert};
use crate::time::Time;

/// The size of a piece, in bytes.
pub(super) const PIECE_BYTES: usize = 1 << 20;

/// The time from a write to the next comparison. An idle store has none.
const DELAY: Duration = Duration::from_secs(3600);

/// The time that the leader waits for the checksums of a piece.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Verifier {
    due: Option<Time>,
    piece: Option<Piece>,
    passes: u64,
    /// Whether the pass in progress, and the last complete one, had a difference that no majority settles.
    has_tie: bool,
    had_tie: bool,
}

struct Piece {
    index: u64,
    until: Time,
    sums: BTreeMap<u64, u64>,
    next: Option<Vec<u8>>,
}

impl Verifier {
    pub(super) fn note_write(&mut self, now: Time) {
        self.due.get_or_insert(now.plus(DELAY));
    }

    pub(super) fn abort(&mut self) {
        self.piece = None;
    }

    pub(super) fn is_idle(&self) -> bool {
        self.piece.is_none()
    }

    pub(super) fn passes(&self) -> u64 {
        self.passes
    }

    pub(super) fn deadline(&self) -> Time {
        self.piece.as_ref().map(|piece| piece.until).or(self.due).unwrap_or(Time::NEVER)
    }

    pub(super) fn problem(&self) -> Option<&'static str> {
        (self.has_tie || self.had_tie).then_some(
            "the data of the replicas differs, and no majority tells which is right; check the disks of their nodes \
             (wattle store check), or add a replica",
        )
    }
}

impl Replica {
    /// Begins a comparison of all data, if this replica leads.
    pub fn verify(&mut self, now: Time) {
        self.verifier.due = Some(now);
    }

    pub(super) fn report_checksum(&mut self, index: u64, sum: u64, next: Option<Vec<u8>>) {
        if let Some(piece) = self.verifier.piece.as_mut().filter(|piece| piece.index == index) {
            piece.sums.insert(self.meta.id, sum);
            piece.next = next;
        } else if let Some(node) = self.leader().filter(|_| !self.is_leader()) {
            self.send((node, self.raft.raft.leader_id), Body::Checksum(index, sum));
        }
    }

    pub(super) fn handle_checksum(&mut self, from: u64, index: u64, sum: u64) {
        if let Some(piece) = self.verifier.piece.as_mut().filter(|piece| piece.index == index) {
            piece.sums.insert(from, sum);
        }
    }

    pub(super) fn advance_verification(&mut self, now: Time) {
        // No entry may overtake the proposals that wait for a change of members.
        if !self.is_leader() || self.raft.raft.has_pending_conf() {
            return;
        }
        let Some(piece) = &self.verifier.piece else {
            if self.verifier.due.take_if(|due| *due <= now).is_some() {
                self.verifier.has_tie = false;
                self.begin_piece(now, Vec::new());
            }
            return;
        };
        let is_awaited = |id| {
            let is_following = self.matched(id) >= self.log().base().index;
            let may_respond = self.is_responsive(now, id) || !self.has_listened(now);
            !piece.sums.contains_key(&id) && is_following && may_respond
        };
        if now < piece.until && self.membership.members.iter().any(|one| is_awaited(one.id)) {
            return;
        }
        let Some(Piece { sums, next, .. }) = self.verifier.piece.take() else { return };
        if !sums.contains_key(&self.meta.id) {
            return self.verifier.note_write(now);
        }
        self.judge(&sums);
        match next {
            Some(cursor) => self.begin_piece(now, cursor),
            None => {
                self.verifier.passes += 1;
                self.verifier.had_tie = self.verifier.has_tie;
            }
        }
    }

    fn begin_piece(&mut self, now: Time, cursor: Vec<u8>) {
        self.propose_batch();
        if self.append(vec![convert::new_entry(&EntryKind::Verify, cursor.into())]) {
            let (index, until) = (self.raft.raft.raft_log.last_index(), now.plus(TIMEOUT));
            self.verifier.piece = Some(Piece { index, until, sums: BTreeMap::new(), next: None });
            // Followers learn of the commit at once, instead of with the next heartbeat.
            self.raft.skip_bcast_commit(false);
            self.wake(now);
        }
    }

    fn judge(&mut self, sums: &BTreeMap<u64, u64>) {
        self.raft.skip_bcast_commit(true);
        let count = |sum: &u64| sums.values().filter(|other| *other == sum).count();
        let Some(right) = sums.values().find(|sum| 2 * count(sum) > sums.len()) else {
            self.verifier.has_tie = true;
            return;
        };
        for member in self.others() {
            if sums.get(&member.id).is_some_and(|sum| sum != right) {
                self.send((member.node, member.id), Body::Diverged);
            }
        }
        if sums.get(&self.meta.id) != Some(right) {
            self.detach();
        }
    }
}
