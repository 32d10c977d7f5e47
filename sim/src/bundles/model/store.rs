//! The model's each-side store, with a replica on every node. Those of the site begin without the data.

use rand::RngExt as _;
use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueRequest};
use wattle_mesh_core::bundles::Exchange;
use wattle_mesh_core::merge::{Difference, Dot, Part, Replica, Stage, Vector, name_of};

use super::courier::take_room;
use super::{At, Run, Violation, ensure};
use crate::bundles::their_vector;
use crate::stores::each_side::Disk;

/// The first parts of a difference.
pub(super) type Changes = Vec<(Difference, Part)>;

/// An acknowledged write.
pub(super) struct Write {
    dot: Dot,
    /// The amount that it has added to the counter.
    added: u64,
    is_excused: bool,
}

/// The writes that a replica has seen, unless it waits for the data.
pub(super) fn vector_of(disk: &Disk) -> Option<Vector> {
    Some(disk.head()).filter(|head| head.stage == Stage::Ready).map(|head| head.vector)
}

pub(super) fn create(disk: &mut Disk) {
    disk.step(|replica| {
        replica.enter(Stage::Ready, None);
        Ok(())
    })
    .unwrap();
}

/// Receives and merges changes. Returns false if the replica lacks their base.
pub(super) fn merge(disk: &mut Disk, changes: &Changes) -> bool {
    let is_received = changes.iter().all(|(of, part)| disk.step(|it| it.receive(of, part)).is_ok());
    while disk.head().is_merging {
        disk.step(|replica| replica.merge()).unwrap();
    }
    is_received
}

/// The changes that a replica with `theirs` lacks, in parts of about `size` bytes for which there is `room`.
fn changes(
    from: &Disk,
    theirs: Option<Vector>,
    (id, size): (u64, usize),
    room: &mut usize,
) -> Changes {
    let replica = Replica::open(&from.rows).unwrap();
    let is_known = theirs.as_ref().is_some_and(|it| it.includes(&replica.head().vector));
    let Some(difference) = replica.offer(id, theirs.unwrap_or_default()).ok().filter(|_| !is_known)
    else {
        return Vec::new();
    };
    let part = |from: &str| replica.part(&difference, from, size).unwrap();
    let parts = std::iter::successors(Some(part("")), |last| last.next.as_deref().map(part));
    parts.take_while(|_| take_room(room)).map(|part| (difference.clone(), part)).collect()
}

impl Run {
    /// Sets or deletes one of a few keys, or adds to the counter. Sometimes drops the tombstones first.
    pub(super) fn write_store(&mut self, at: At) {
        let (node, number) = (&mut self.ends[at.0][at.1], self.rng.random_range(1..1_000_000u64));
        let (disk, writer, key) = (&mut node.disk.store, node.writer, (number % 4).to_string());
        let Some(before) = vector_of(disk) else { return };
        if self.rng.random_bool(0.2) {
            disk.step(|replica| replica.drop_tombstones(u64::MAX)).unwrap();
        }
        let (operation, added) = match self.rng.random_range(0..3) {
            0 => (Op::Set(key, number.to_string().into()), 0),
            1 => (Op::Delete(key), 0),
            _ => (Op::Increment("counter".into(), number), number),
        };
        let (request, wall) = (KeyValueRequest { bucket: String::new(), operation }, self.now.0);
        disk.step(|replica| {
            replica.execute(writer, wall.saturating_add_signed(node.offset), request)
        })
        .unwrap();
        let dot = Dot { writer, number: disk.head().vector.of(writer) };
        self.writes.extend((dot.number > before.of(writer)).then_some(Write {
            dot,
            added,
            is_excused: false,
        }));
        self.note(|| format!("{at:?} writes to the store"));
    }

    /// Lets one node pull from another.
    pub(super) fn pull(&mut self, from: At, to: At) {
        let (theirs, mut room) = (vector_of(&self.node(to).disk.store), usize::MAX);
        let id = self.rng.random();
        let changes = changes(&self.node(from).disk.store, theirs, (id, usize::MAX), &mut room);
        merge(&mut self.ends[to.0][to.1].disk.store, &changes);
    }

    /// The changes for the other end, from the running replica with the lowest id.
    pub(super) fn pack_store(
        &mut self,
        end: usize,
        exchange: &Exchange,
        room: &mut usize,
    ) -> Changes {
        let (id, nodes) = (self.rng.random(), self.ends[end].iter());
        let ready = nodes.filter(|node| node.is_up && vector_of(&node.disk.store).is_some());
        let Some(source) = ready.min_by_key(|node| node.member.id) else { return Vec::new() };
        changes(&source.disk.store, their_vector(exchange, "", |_| true), (id, 100), room)
    }

    /// After a restore, excuses the writes that no replica has.
    pub(super) fn excuse_writes(&mut self) {
        let vectors: Vec<Vector> = self.nodes().map(|node| node.disk.store.head().vector).collect();
        for write in &mut self.writes {
            write.is_excused |= !vectors.iter().any(|vector| vector.covers(write.dot));
        }
    }

    /// All replicas are equal, have every write that is not excused, and count each increment once.
    pub(super) fn check_store(&self) -> Result<(), Violation> {
        let state = |disk: &Disk| (vector_of(disk), disk.head().checksum, disk.values.clone());
        let expected = state(&self.ends[0][0].disk.store);
        let is_equal = self.nodes().all(|node| state(&node.disk.store) == expected);
        ensure(is_equal, || "the replicas of the store differ".into())?;
        let (vector, counter) =
            (expected.0.unwrap_or_default(), expected.2.get(&name_of("", "counter")));
        let (kept, lost): (Vec<_>, Vec<_>) =
            self.writes.iter().partition(|it| vector.covers(it.dot));
        ensure(lost.iter().all(|write| write.is_excused), || {
            "a write to the store is lost".into()
        })?;
        let counter = counter.map_or(0, |text| str::from_utf8(text).unwrap().parse().unwrap());
        let sum: u64 = kept.iter().map(|write| write.added).sum();
        ensure(counter == sum, || format!("the counter is {counter}, not {sum}"))
    }
}
