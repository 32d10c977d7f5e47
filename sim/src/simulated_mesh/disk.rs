//! A simulated disk that survives a crash. It has latency, loses unflushed writes, and can be full.
//!
//! Writes become durable atomically and in order. A real node's embedded database gives the same guarantee: it
//! detects a torn write by its checksum and rolls it back.

mod records;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;

use rand::{Rng, RngExt as _};
use wattle_contracts::control::RecordMessage;
use wattle_contracts::id::{AppName, CellName, NodeId, Subject};
use wattle_contracts::message::Group;
use wattle_contracts::record::StoreInstance;
use wattle_mesh_core::bundles::Exchange;
use wattle_mesh_core::consensus::{DiskWrite, Saved};
use wattle_mesh_core::outbox::{
    LogEntries, Origin, OutboxTime, PublishedThrough, Remembered, Settled, StoredGroup,
    StoredMessage, StreamRow, has_row,
};
use wattle_mesh_core::records::{Stored, Write};
use wattle_mesh_core::rollout::KeptVersions;
use wattle_mesh_core::timers::{CellNotes, TimerNotes};
use wattle_mesh_core::versions::Versions;

use self::records::RecordDisk;
use crate::machine::CopiedState;
use crate::wasm::DiskStores;

/// A change of the disk's contents.
#[derive(Debug, Clone)]
pub enum Op {
    /// A change of the records.
    Record(Write),
    /// A durable message.
    Keep {
        /// The message's sequence number.
        sequence: u64,
        /// The subject.
        subject: Subject,
        /// The size of its body, in bytes.
        size: usize,
        /// The time at which it was accepted, by the outbox's clock.
        taken: OutboxTime,
        /// The provider whose limits apply to it.
        through: Option<PublishedThrough>,
        /// Its source, if it came in a bundle.
        origin: Option<Origin>,
        /// The subscribed groups.
        groups: BTreeSet<Group>,
    },
    /// A message is settled for a group.
    Settle(Group, u64, Settled),
    /// The node that receives a group's messages.
    Assign(Group, NodeId),
    /// A component here has handled a message.
    Handled(Group, Remembered),
    /// The sequences of messages below this one may be in use.
    Reserve(u64),
    /// The last known addresses of peers.
    Remember(Vec<(NodeId, Vec<String>)>),
    /// The upper bound of the sequence numbers of this node's statements.
    Said(u64),
    /// The wire versions that peers have announced.
    Versions(Versions),
    /// The kept versions of an app with sites.
    AppVersions(AppName, Box<KeptVersions>),
    /// The body of a durable message, stored only if a component reads it.
    Body(u64, Arc<[u8]>),
    /// An entry of the logs on the node. `None` deletes it.
    LogEntry(String, Option<Vec<u8>>),
    /// A row of such a log is deleted.
    Prune(u64),
    /// The notes of a node on its timers.
    TimerNotes(NodeId, TimerNotes),
    /// The encoded directory of sites.
    Sites(Vec<u8>),
    /// A row about messages that cross an air gap.
    Stream(StreamRow),
    /// The state of the exchange of bundles with a cell.
    Exchange(CellName, Box<Exchange>),
    /// A write of a store, which applies it when the flush has ended.
    Store,
    /// A change of a replica's log.
    Log(Box<StoreInstance>, Box<DiskWrite>),
    /// A state of a read-only copy, which replaces an older one. `None` deletes the copy.
    Copy(Box<StoreInstance>, Option<CopiedState>),
}

/// The durable contents of a node's disk.
#[derive(Debug, Default)]
pub struct DiskContents {
    records: RecordDisk,
    messages: BTreeMap<u64, StoredMessage>,
    groups: BTreeMap<Group, StoredGroup>,
    handled: BTreeMap<(Group, NodeId), (u64, BTreeSet<u64>)>,
    handled_runs: BTreeMap<(Group, NodeId), BTreeSet<(u64, u64)>>,
    next: u64,
    remembered: Vec<(NodeId, Vec<String>)>,
    said: u64,
    timer_notes: CellNotes,
    sites: Vec<u8>,
    versions: Versions,
    app_versions: BTreeMap<AppName, KeptVersions>,
    stores: DiskStores,
    replicas: BTreeMap<StoreInstance, Saved>,
    copies: BTreeMap<StoreInstance, CopiedState>,
    bodies: BTreeMap<u64, Arc<[u8]>>,
    log_entries: BTreeMap<String, Vec<u8>>,
    streams: BTreeMap<String, Vec<u8>>,
    exchanges: BTreeMap<CellName, Exchange>,
}

/// Writes that are under way.
#[derive(Debug)]
struct Batch {
    id: u64,
    ops: Vec<Op>,
}

/// A disk.
#[derive(Debug, Default)]
pub struct Disk {
    kept: DiskContents,
    pending: VecDeque<Batch>,
    next: u64,
    is_full: bool,
}

impl Disk {
    /// Begins a write; [`Disk::done`] completes it. Returns `None` if the disk is full.
    pub fn write(&mut self, ops: Vec<Op>) -> Option<u64> {
        // Data about peers replaces the previous data, so it always fits.
        let takes_room = ops.iter().any(|op| {
            !matches!(
                op,
                Op::Remember(_)
                    | Op::Said(_)
                    | Op::Versions(_)
                    | Op::Sites(_)
                    | Op::Settle(..)
                    | Op::Reserve(_)
                    | Op::LogEntry(..)
                    | Op::Prune(_)
                    | Op::Copy(_, None)
            )
        });
        if self.is_full && takes_room {
            return None;
        }
        self.next += 1;
        self.pending.push_back(Batch { id: self.next, ops });
        Some(self.next)
    }

    /// Makes a write durable, along with all earlier ones.
    pub fn done(&mut self, id: u64) {
        while self.pending.front().is_some_and(|batch| batch.id <= id) {
            if let Some(batch) = self.pending.pop_front() {
                batch.ops.into_iter().for_each(|op| self.kept.apply(op));
            }
        }
    }

    /// Simulates a power failure. A prefix of the pending writes may survive; the torn write is rolled back.
    pub fn crash(&mut self, rng: &mut impl Rng) {
        let reached = rng.random_range(0..=self.pending.len());
        let batches: Vec<Batch> = self.pending.drain(..).take(reached).collect();
        for batch in batches {
            batch.ops.into_iter().for_each(|op| self.kept.apply(op));
        }
    }

    /// Flushes all pending writes, as in a graceful shutdown.
    pub fn sync(&mut self) {
        self.done(self.next);
    }

    /// Fills the disk, or makes room.
    pub fn set_full(&mut self, is_full: bool) {
        self.is_full = is_full;
    }

    /// Whether it refuses new data.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full
    }

    /// Replaces the disk with an empty one.
    pub fn wipe(&mut self) {
        *self = Self { next: self.next, ..Self::default() };
    }

    /// The durable contents.
    pub fn kept(&self) -> &DiskContents {
        &self.kept
    }
}

impl DiskContents {
    /// The records.
    pub fn records(&self) -> Vec<Stored> {
        self.records.read()
    }

    /// The notes on the timers of its cell.
    pub fn timer_notes(&self) -> &CellNotes {
        &self.timer_notes
    }

    /// Whether each record in `message` is durable.
    pub(super) fn holds_records(&self, message: &RecordMessage) -> bool {
        self.records.holds_all(message)
    }

    /// Number of times that an older record replaced a newer one.
    pub(super) fn record_regressions(&self) -> u64 {
        self.records.regressions
    }

    /// The highest sequence number that may be in use, the waiting messages, and the known groups.
    pub fn messages(&self) -> (u64, Vec<StoredMessage>, Vec<(Group, StoredGroup)>) {
        let groups = self.groups.iter().map(|(group, known)| (group.clone(), known.clone()));
        (self.next, self.messages.values().cloned().collect(), groups.collect())
    }

    /// The rows about messages that cross an air gap.
    pub(crate) fn streams(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.streams.values()
    }

    /// The state of the exchange of bundles with `peer`.
    pub(crate) fn exchange(&self, peer: &CellName) -> Option<&Exchange> {
        self.exchanges.get(peer)
    }

    /// The encoded directory of sites; empty if none was saved.
    pub fn sites(&self) -> &[u8] {
        &self.sites
    }

    /// The runs of settled messages, each as its first and last sequence.
    pub(crate) fn handled_runs(
        &self,
    ) -> impl Iterator<Item = (&(Group, NodeId), &BTreeSet<(u64, u64)>)> {
        self.handled_runs.iter()
    }

    /// The messages that components have handled.
    pub fn handled(&self) -> impl Iterator<Item = (&(Group, NodeId), &(u64, BTreeSet<u64>))> {
        self.handled.iter()
    }

    /// The last known addresses of peers.
    pub fn remembered(&self) -> &[(NodeId, Vec<String>)] {
        &self.remembered
    }

    /// The upper bound of the sequence numbers of this node's statements.
    pub fn said(&self) -> u64 {
        self.said
    }

    /// The wire versions that peers have announced.
    pub fn versions(&self) -> &Versions {
        &self.versions
    }

    /// The kept versions of the apps with sites.
    pub fn app_versions(&self) -> &BTreeMap<AppName, KeptVersions> {
        &self.app_versions
    }

    /// The body of a message that waits: zeros of its size, if it was published without one.
    pub fn body(&self, sequence: u64) -> Vec<u8> {
        match self.bodies.get(&sequence) {
            Some(body) => body.to_vec(),
            None => vec![0; self.messages.get(&sequence).map_or(0, |message| message.size)],
        }
    }

    /// The data of the providers whose home this is.
    pub(crate) fn stores(&self) -> &DiskStores {
        &self.stores
    }

    /// The logs of its replicas of stores in `majority` mode.
    pub(crate) fn replicas(&self) -> &BTreeMap<StoreInstance, Saved> {
        &self.replicas
    }

    /// Its read-only copies of stores.
    pub(crate) fn copies(&self) -> &BTreeMap<StoreInstance, CopiedState> {
        &self.copies
    }

    /// Whether a message waits for a group here, or is parked.
    pub fn holds(&self, sequence: u64, group: &Group) -> bool {
        let Some(message) = self.messages.get(&sequence) else {
            // A row without a copy has only its body here.
            return self.bodies.contains_key(&sequence);
        };
        message.groups.iter().any(|(other, _)| other == group)
    }

    fn apply(&mut self, op: Op) {
        match op {
            Op::Record(write) => self.records.write(&write),
            Op::Keep { sequence, subject, size, taken, through, origin, groups } => {
                self.next = self.next.max(sequence + 1);
                let groups = groups.into_iter().map(|group| (group, None)).collect();
                let message =
                    StoredMessage { sequence, subject, size, taken, through, origin, groups };
                self.messages.insert(sequence, message);
            }
            Op::Settle(group, sequence, how) => self.settle(&group, sequence, &how),
            Op::Assign(group, node) => self.groups.entry(group).or_default().node = Some(node),
            Op::Reserve(below) => self.next = self.next.max(below),
            Op::Handled(group, Remembered { id, floor, run_from, .. }) => {
                let (stream, sequence) = ((group, id.publisher), id.sequence);
                if let Some(first) = run_from {
                    let runs = self.handled_runs.entry(stream.clone()).or_default();
                    runs.insert((first, sequence));
                    runs.retain(|(_, last)| *last >= floor);
                }
                let (known, handled) = self.handled.entry(stream).or_default();
                *known = floor.max(*known);
                *handled = handled.split_off(known);
                if sequence >= *known && run_from.is_none() {
                    handled.insert(sequence);
                }
            }
            Op::Remember(nodes) => self.remembered = nodes,
            Op::TimerNotes(node, notes) => _ = self.timer_notes.insert(node, notes),
            Op::Said(number) => self.said = number,
            Op::Versions(versions) => self.versions = versions,
            Op::AppVersions(app, kept) => _ = self.app_versions.insert(app, *kept),
            Op::Body(sequence, body) => _ = self.bodies.insert(sequence, body),
            Op::LogEntry(key, Some(value)) => _ = self.log_entries.insert(key, value),
            Op::LogEntry(key, None) => _ = self.log_entries.remove(&key),
            Op::Prune(sequence) if self.messages.contains_key(&sequence) => {}
            Op::Prune(sequence) => _ = self.bodies.remove(&sequence),
            Op::Sites(sites) => self.sites = sites,
            Op::Stream(StreamRow { key, value: Some(value) }) => {
                _ = self.streams.insert(key, value)
            }
            Op::Stream(StreamRow { key, value: None }) => _ = self.streams.remove(&key),
            Op::Exchange(peer, exchange) => _ = self.exchanges.insert(peer, *exchange),
            Op::Copy(instance, Some(state)) => {
                if self.copies.get(&*instance).is_none_or(|own| state.is_newer_than(own)) {
                    self.copies.insert(*instance, state);
                }
            }
            Op::Copy(instance, None) => _ = self.copies.remove(&*instance),
            Op::Store => {}
            Op::Log(instance, write) => self.replicas.entry(*instance).or_default().apply(*write),
        }
    }

    fn settle(&mut self, group: &Group, sequence: u64, how: &Settled) {
        let Some(message) = self.messages.get_mut(&sequence) else { return };
        if let Settled::Parked(why) = how {
            let parked = message.groups.iter_mut().find(|(other, _)| other == group);
            if let Some((_, reason)) = parked {
                *reason = Some(why.clone());
            }
            return;
        }
        if *how == Settled::Expired {
            self.groups.entry(group.clone()).or_default().expired += 1;
        }
        message.groups.retain(|(other, _)| other != group);
        if message.groups.is_empty() {
            let through = self.messages.remove(&sequence).and_then(|message| message.through);
            if through.is_none_or(|it| has_row(self, &it.provider, sequence) == Ok(false)) {
                self.bodies.remove(&sequence);
            }
        }
    }
}

impl LogEntries for DiskContents {
    type Error = Infallible;

    fn walk(
        &self,
        from: &str,
        to: &str,
        visit: &mut dyn FnMut(&str, &[u8]) -> bool,
    ) -> Result<(), Infallible> {
        let mut entries = self.log_entries.range(from.to_owned()..to.to_owned());
        entries.all(|(key, value)| visit(key, value));
        Ok(())
    }

    fn body(&self, sequence: u64) -> Result<Option<Vec<u8>>, Infallible> {
        Ok(self.bodies.get(&sequence).map(|body| body.to_vec()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Seeded;

    fn keep(sequence: u64) -> Vec<Op> {
        let (subject, groups) = ("a".parse().unwrap(), ["shop/g".parse().unwrap()].into());
        vec![Op::Keep {
            sequence,
            subject,
            size: 1,
            taken: OutboxTime(0),
            through: None,
            origin: None,
            groups,
        }]
    }

    #[test]
    fn a_crash_keeps_completed_writes_and_never_a_later_write_without_an_earlier_one() {
        for seed in 0..50 {
            let mut disk = Disk::default();
            let first = disk.write(keep(1)).unwrap();
            disk.done(first);
            (2..6).for_each(|sequence| _ = disk.write(keep(sequence)));
            disk.crash(&mut Seeded::new(seed));
            let (next, messages, _) = disk.kept().messages();
            let kept: Vec<u64> = messages.iter().map(|message| message.sequence).collect();
            assert_eq!(kept, (1..next).collect::<Vec<_>>());
            assert!(next >= 2);
        }
    }

    #[test]
    fn a_full_disk_refuses_new_data_and_frees_settled_messages() {
        let (mut disk, group) = (Disk::default(), "shop/g".parse::<Group>().unwrap());
        let first = disk.write(keep(1)).unwrap();
        disk.done(first);
        disk.set_full(true);
        assert_eq!(disk.write(keep(2)), None);
        let settle = disk.write(vec![Op::Settle(group.clone(), 1, Settled::Handled)]).unwrap();
        assert!(disk.kept().holds(1, &group));
        disk.done(settle);
        assert!(!disk.kept().holds(1, &group));
    }
}
