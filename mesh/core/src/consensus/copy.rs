//! Copies the data to a replica that the log can't bring up to date.
//!
//! The receiver fetches piece after piece while the data changes, and then replays the log from the point at which the copy
//! began. It saves its cursor now and then, so a copy resumes after a restart, also from another leader.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use wattle_contracts::consensus::{Base, Body, Entry, Position, RaftKind};
use wattle_contracts::id::NodeId;

use super::{Meta, Replica, Standing, Timeline, convert};
use crate::time::Time;

/// The size of a piece, in bytes. It doubles while pieces arrive quickly, so that a long round trip matters little.
const MIN_PIECE: u32 = 32 << 10;
const MAX_PIECE: u32 = 4 << 20;
const QUICK: Duration = Duration::from_secs(4);

/// The timeout of a request for a piece. It doubles with each that is not answered.
const MIN_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_TIMEOUT: Duration = Duration::from_secs(16);

/// The number of timeouts in a row after which a copy may begin again.
const MAX_TIMEOUTS: u32 = 2;

/// The interval of offers to a member that has been sent a piece. One with each tick would fill a thin line.
const OFFER_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum number of pieces that wait to be written.
const MAX_WAITING: usize = 2;

/// The maximum number of terms whose pieces are checked against the log.
const MAX_SOURCES: usize = 16;

/// Both ends of copies.
#[derive(Default)]
pub(super) struct Copier {
    /// The pieces that members have requested from this replica.
    pub(super) requests: VecDeque<PieceRequest>,
    /// The `newest` of the last piece that each of them was sent.
    pub(super) reported: BTreeMap<u64, u64>,
    /// The pieces that have arrived, each with the cursor after it.
    pub(super) pieces: VecDeque<(Bytes, Option<Vec<u8>>)>,
    /// The cursor after the last piece that is written and not flushed.
    pub(super) written: Option<Option<Vec<u8>>>,
    /// Whether it has sent the last piece of a copy since it last shared its timeline.
    pub(super) owes_timeline: bool,
    /// The `newest` of the pieces in this replica's data, by the term in which they arrived.
    sources: BTreeMap<u64, u64>,
    fetch: Option<Fetch>,
    next_offer: Time,
}

#[derive(Debug, Clone)]
pub(super) struct PieceRequest {
    pub(super) from: (NodeId, u64),
    pub(super) index: u64,
    pub(super) cursor: Vec<u8>,
    pub(super) size: usize,
}

struct Fetch {
    /// `None` after the last piece.
    cursor: Option<Vec<u8>>,
    size: u32,
    timeout: Duration,
    /// The number of timeouts since the last piece.
    timeouts: u32,
    /// The time of the open request, and the leader that it went to.
    sent: Option<(Time, u64)>,
}

impl Copier {
    /// The state after a start. The terms of earlier pieces are not saved, but none is earlier than that of the copy's base.
    pub(super) fn new(meta: &Meta) -> Self {
        let base = match &meta.standing {
            Standing::Copying { base, .. } => base,
            _ => &meta.base,
        };
        let source =
            meta.standing.relies_on_data().then_some((base.position.term, meta.whole_from));
        Self { sources: source.into_iter().collect(), ..Self::default() }
    }
}

impl Replica {
    /// Offers a copy to the members that need entries which the log no longer has.
    pub(super) fn offer_copies(&mut self, now: Time) {
        // The log would not reach back to the start of the copy.
        if self.is_rewriting(now) {
            return;
        }

        let is_due = now >= self.copy.next_offer;
        if is_due {
            self.copy.next_offer = now.plus(OFFER_INTERVAL);
        }
        for member in self.others() {
            let next = self.raft.raft.prs().get(member.id).map(|progress| progress.next_idx);
            if next.is_some_and(|next| next <= self.log().base().index)
                && self.is_responsive(now, member.id)
                && (is_due || !self.copy.reported.contains_key(&member.id))
            {
                self.offer_copy((member.node, member.id));
            }
        }
    }

    fn offer_copy(&mut self, to: (NodeId, u64)) {
        let (floor, index) = (self.log().base(), self.data.applied());
        let Ok(applied_term) = self.raft.raft.raft_log.term(index) else { return };
        if self.membership.index <= index {
            let position = Position { term: applied_term, index };
            let base = Base { position, membership: self.membership.clone() };
            self.send(to, Body::Offer { term: self.raft.raft.term, base, floor });
        }
    }

    pub(super) fn handle_offer(
        &mut self,
        now: Time,
        leader: (NodeId, u64),
        term: u64,
        base: Base,
        floor: Position,
    ) {
        let is_valid = (1..=convert::MAX_NUMBER).contains(&base.position.index)
            && (1..=base.position.index).contains(&floor.index)
            && floor.term > 0
            && (floor.term..=term).contains(&base.position.term)
            && convert::are_valid(&base.membership.members)
            && base.membership.get(self.meta.id).is_some();
        if !is_valid || self.raft.raft.term != term || self.raft.raft.leader_id != leader.1 {
            return;
        }
        if self.has_committed_other(floor) || self.has_committed_other(base.position) {
            return self.diverge();
        }
        let log = &self.raft.raft.raft_log;
        let has = |it: Position| log.committed >= it.index || log.match_term(it.index, it.term);
        let (has_floor, has_base) = (has(floor), has(base.position));
        let is_stalled =
            self.copy.fetch.as_ref().is_some_and(|fetch| fetch.timeouts >= MAX_TIMEOUTS)
                && base.position.index < self.needed_index();
        match &self.meta.standing {
            Standing::Member if has_floor => {
                self.process_ready(now);
                self.acknowledge(leader, floor.index);
            }
            // This leader's data is older than the pieces so far, and stays so until this replica's vote counts.
            Standing::Copying { .. } if is_stalled && !has_base => self.begin_copy(base),
            Standing::Copying { base: own, .. } if own.position.index >= floor.index => {}
            _ if has_floor => {}
            _ => self.begin_copy(base),
        }
    }

    fn begin_copy(&mut self, base: Base) {
        if !self.has_data() && !self.has_old_data() {
            self.forget_old_data();
        }
        self.enter(Standing::Copying { base, cursor: None });
    }

    /// Notes that the files have nothing to keep, so that they are deleted before the copy.
    pub(super) fn forget_old_data(&mut self) {
        self.meta.whole_from = self.log().last().index + 1;
    }

    /// Tells the leader that this replica has its log up to `index`.
    fn acknowledge(&mut self, leader: (NodeId, u64), index: u64) {
        let response = convert::plain(RaftKind::AppendResponse, self.meta.term, index, 0);
        self.send_after(self.disk.issued, leader, Body::Raft(response));
    }

    pub(super) fn handle_fetch(
        &mut self,
        from: (NodeId, u64),
        index: u64,
        cursor: Vec<u8>,
        size: u32,
    ) {
        // A higher index was that of an entry which was never committed.
        let needed = index.min(self.log().last().index);
        // If the previous piece came from here, the data is as new, even if a restart has left its index uncertain.
        let is_ready =
            self.data.applied() >= needed || self.copy.reported.get(&from.1) == Some(&index);
        if self.is_leader() && !is_ready {
            self.offer_copy(from);
        } else if self.meta.standing == Standing::Member && is_ready {
            let size = size.min(MAX_PIECE) as usize;
            self.copy.requests.retain(|request| request.from != from);
            self.copy.requests.push_back(PieceRequest { from, index, cursor, size });
        }
    }

    pub(super) fn handle_piece(
        &mut self,
        now: Time,
        (index, cursor): (u64, &[u8]),
        (effect, next): (Bytes, Option<Vec<u8>>),
        newest: u64,
    ) {
        let asked = self.needed_index();
        let Some(fetch) = &mut self.copy.fetch else { return };
        if index != asked || fetch.cursor.as_deref() != Some(cursor) {
            return;
        }
        if let Some((sent, _)) = fetch.sent.take() {
            let size = if now.since(sent) < QUICK { fetch.size * 2 } else { fetch.size / 4 * 3 };
            fetch.size = size.clamp(MIN_PIECE, MAX_PIECE);
            fetch.timeout = (4 * now.since(sent)).clamp(MIN_TIMEOUT, MAX_TIMEOUT);
        }
        fetch.cursor.clone_from(&next);
        fetch.timeouts = 0;
        self.meta.whole_from = self.meta.whole_from.max(newest);
        self.copy.pieces.push_back((effect, next));

        let known = self.copy.sources.entry(self.raft.raft.term).or_default();
        *known = newest.max(*known);
        if self.copy.sources.len() > MAX_SOURCES {
            self.copy.sources.pop_first();
        }
    }

    /// Whether this is a learner whose copy may have effects that the log will never have: a later term has put one of
    /// `entries` in their place. No replay removes them.
    ///
    /// That happens when the copy's source returns from a disk image. It also happens if the source has only named entries
    /// that were never committed, so a voter, which the quorum may need, leaves it to the comparison of checksums.
    pub(super) fn is_copy_superseded_by(&self, entries: &[Entry]) -> bool {
        let supersedes = |entry: &Entry| {
            let Position { term, index } = entry.position;
            // The first entry of a term decides. After a restart, the sources would be too vague to judge that term again.
            // An entry that the log already has was judged when it arrived.
            term != self.log().last().term
                && !self.raft.raft.raft_log.match_term(index, term)
                && self.copy.sources.range(..term).any(|(_, newest)| index <= *newest)
        };
        self.meta.standing == Standing::Member
            && self.data.applied() < self.meta.whole_from
            && self.membership.get(self.meta.id).is_some_and(|me| !me.is_voter)
            && entries.iter().any(supersedes)
    }

    /// The index whose effect the next piece must include. It is never older than the one before it, even from another
    /// leader.
    fn needed_index(&self) -> u64 {
        let Standing::Copying { base, .. } = &self.meta.standing else { return 0 };
        base.position.index.max(self.meta.whole_from)
    }

    /// Requests the next piece.
    pub(super) fn advance_copy(&mut self, now: Time) {
        let Standing::Copying { cursor: Some(cursor), .. } = &self.meta.standing else { return };
        let (index, leader) = (self.needed_index(), self.raft.raft.leader_id);
        let Some(node) = self.leader().filter(|_| self.copy.pieces.len() < MAX_WAITING) else {
            return;
        };
        let fetch = self.copy.fetch.get_or_insert_with(|| Fetch {
            cursor: Some(cursor.clone()),
            size: MIN_PIECE,
            timeout: MIN_TIMEOUT,
            timeouts: 0,
            sent: None,
        });
        match fetch.sent {
            Some((sent, to)) if to == leader && now.since(sent) < fetch.timeout => return,
            Some(_) => {
                (fetch.size, fetch.timeout) = (MIN_PIECE, MAX_TIMEOUT.min(2 * fetch.timeout));
                fetch.timeouts = fetch.timeouts.saturating_add(1);
            }
            None => {}
        }
        let Some(cursor) = fetch.cursor.clone() else { return };
        fetch.sent = Some((now, leader));
        let size = fetch.size;
        self.send((node, leader), Body::Fetch { index, cursor, size });
    }

    /// Saves the progress of the copy after a flush, and ends it after the last piece.
    pub(super) fn save_copy(&mut self, now: Time) {
        let Standing::Copying { base, cursor } = &mut self.meta.standing else { return };
        match self.copy.written.take() {
            None => {}
            Some(Some(next)) => {
                *cursor = Some(next);
                self.write(&[]);
            }
            Some(None) => {
                let (base, leader) = (base.clone(), self.leader());
                let (index, leader) =
                    (base.position.index, leader.zip(Some(self.raft.raft.leader_id)));
                self.process_ready(now);
                let (standing, commit, applied) = (Standing::Member, index, index);
                let meta = Meta { standing, commit, applied, base, ..self.meta.clone() };
                let sources = std::mem::take(&mut self.copy.sources);
                self.restart(
                    Meta { last_effect: index, timeline: Timeline::default(), ..meta },
                    Vec::new(),
                );
                self.copy.sources = sources;
                self.save();
                leader.into_iter().for_each(|leader| self.acknowledge(leader, index));
            }
        }
    }
}
