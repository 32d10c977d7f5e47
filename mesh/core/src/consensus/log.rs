//! The log in memory, as Raft reads it.

use std::collections::VecDeque;

use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft::{Config, GetEntriesContext, RaftState, RawNode, Storage, StorageError};
use wattle_contracts::consensus::{self as wire, Base, EntryKind, Position};

use super::timing::{HEARTBEAT_TICKS, LEASE_TICKS};
use super::{InvalidLog, Meta, convert};

/// The size of a message with entries, in bytes, unless it has only one.
pub(super) const MESSAGE_BYTES: u64 = 128 << 10;

/// The maximum number of such messages that a follower has not acknowledged.
pub(super) const MAX_IN_FLIGHT: usize = 128;

/// The memory of an entry besides its data, in bytes.
const ENTRY_OVERHEAD: usize = 128;

/// The entries after a base.
pub(super) struct Log {
    initial: RaftState,
    base: Position,
    entries: VecDeque<Entry>,
    bytes: usize,
}

/// Starts Raft on a saved state.
pub(super) fn start(meta: &Meta, entries: Vec<wire::Entry>) -> Result<RawNode<Log>, InvalidLog> {
    let base = meta.base.position;
    if !convert::is_contiguous(base, &entries, meta.term) {
        return Err(InvalidLog("an entry is missing".into()));
    }
    let commit = meta.commit.max(meta.applied).max(base.index);
    if commit > base.index + entries.len() as u64 {
        return Err(InvalidLog("it ends before its last committed entry".into()));
    }
    let ids = |is_voter: bool| {
        let members = meta.base.membership.members.iter();
        members.filter(|member| member.is_voter == is_voter).map(|member| member.id).collect()
    };
    let initial = RaftState::new(
        HardState { term: meta.term, vote: meta.vote, commit, ..HardState::default() },
        ConfState { voters: ids(true), learners: ids(false), ..ConfState::default() },
    );
    let mut log = Log { initial, base, entries: VecDeque::new(), bytes: 0 };
    log.append(&entries.iter().map(convert::entry_to_raft).collect::<Vec<_>>());
    // Raft would draw its election timeout from the thread's generator. So it never reaches it, and `timing` decides.
    let never = 1 << 30;
    let config = Config {
        id: meta.id.max(1),
        applied: base.index,
        election_tick: LEASE_TICKS,
        heartbeat_tick: HEARTBEAT_TICKS,
        min_election_tick: never,
        max_election_tick: never + 1,
        max_size_per_msg: MESSAGE_BYTES,
        max_inflight_msgs: MAX_IN_FLIGHT,
        check_quorum: true,
        pre_vote: true,
        skip_bcast_commit: true,
        ..Config::default()
    };
    let silent = slog::Logger::root(slog::Discard, slog::o!());
    RawNode::new(&config, log, &silent).map_err(|error| InvalidLog(error.to_string()))
}

impl Log {
    pub(super) fn base(&self) -> Position {
        self.base
    }

    pub(super) fn last(&self) -> Position {
        self.entries.back().map_or(self.base, convert::position)
    }

    /// The entries after `index`.
    pub(super) fn after(&self, index: u64) -> impl DoubleEndedIterator<Item = &Entry> {
        let skipped = usize::try_from(index.saturating_sub(self.base.index)).unwrap_or(usize::MAX);
        self.entries.range(skipped.min(self.entries.len())..)
    }

    /// The earliest index after which it has at most `bytes`.
    pub(super) fn before_last(&self, bytes: usize) -> u64 {
        let mut total = 0;
        let excess = self.entries.iter().rfind(|entry| {
            total += size(entry);
            total > bytes
        });
        excess.map_or(self.base.index, |entry| entry.index)
    }

    /// The size of all entries.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends `entries`, in place of any at their indexes and after.
    pub(super) fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        while let Some(replaced) = self.entries.pop_back_if(|last| last.index >= first.index) {
            self.bytes -= size(&replaced);
        }
        self.bytes += entries.iter().map(size).sum::<usize>();
        self.entries.extend(entries.iter().cloned());
    }

    /// Drops the entries up to `needless`, and up to `applied` while the log has more than `max_bytes`. An effect is never
    /// divided. Moves the base of `meta` along.
    pub(super) fn compact(&mut self, meta: &mut Meta, needless: u64, max_bytes: usize) {
        let (mut left, mut end) = (self.bytes, self.base.index);
        for entry in self.entries.iter().take_while(|entry| entry.index <= meta.applied) {
            if entry.index > needless && left <= max_bytes {
                break;
            }
            left -= size(entry);
            if convert::kind(entry) != EntryKind::Part {
                end = entry.index;
            }
        }
        while let Some(entry) = self.entries.pop_front_if(|first| first.index <= end) {
            self.bytes -= size(&entry);
            self.base = convert::position(&entry);
            let Base { position, membership } = &mut meta.base;
            *position = self.base;
            match convert::kind(&entry) {
                EntryKind::Members(members) => {
                    (membership.index, membership.members) = (entry.index, members);
                }
                EntryKind::Effect => meta.last_effect = entry.index,
                _ => {}
            }
        }
        if self.entries.capacity() > 4 * self.entries.len() {
            self.entries.shrink_to(2 * self.entries.len());
        }
    }
}

fn size(entry: &Entry) -> usize {
    ENTRY_OVERHEAD + entry.data.len()
}

impl Storage for Log {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(self.initial.clone())
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.base.index {
            return Err(StorageError::Compacted.into());
        }
        let (max_size, mut total, mut found) = (max_size.into().unwrap_or(u64::MAX), 0, Vec::new());
        for entry in self.after(low - 1).take_while(|entry| entry.index < high) {
            total += size(entry) as u64;
            if total > max_size && !found.is_empty() {
                break;
            }
            found.push(entry.clone());
        }
        Ok(found)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        match index.checked_sub(self.base.index) {
            None => Err(StorageError::Compacted.into()),
            Some(0) => Ok(self.base.term),
            Some(_) => Ok(self.after(index - 1).next().ok_or(StorageError::Unavailable)?.term),
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.base.index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last().index)
    }

    /// The data is copied outside of Raft.
    fn snapshot(&self, _: u64, _: u64) -> raft::Result<Snapshot> {
        Err(StorageError::SnapshotTemporarilyUnavailable.into())
    }
}
