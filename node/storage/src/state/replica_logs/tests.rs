use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::executor::block_on;
use proptest::prelude::*;
use wattle_contracts::consensus::{EntryKind, Position};
use wattle_mesh_core::consensus::DiskWrite;
use wattle_node_local::data_dir::{DATABASE_TAIL, DataDir, DataDirLock, NEEDS_TAIL};

use super::*;
use crate::state::DatabaseSnapshot;
use crate::state::reserve::TestDisk;

fn change(base: u64, term: u64, indexes: std::ops::RangeInclusive<u64>) -> DiskWrite {
    let mut meta = Meta { standing: Standing::Member, term, ..Meta::default() };
    meta.base.position.index = base;
    let entry = |index| Entry {
        position: Position { term, index },
        kind: EntryKind::Effect,
        data: vec![index as u8; 3].into(),
    };
    DiskWrite { number: 0, meta, last: *indexes.end(), entries: indexes.map(entry).collect() }
}

fn name(storage: &str) -> ReplicaName {
    ReplicaName {
        storage: storage.parse().unwrap(),
        store: storage.parse().unwrap(),
        site: None,
        contract: "wasi:keyvalue".into(),
    }
}

fn write_of(name: &ReplicaName, writes: Vec<DiskWrite>) -> LogWrite {
    LogWrite::new(name.clone(), writes, LogNotes::default()).unwrap()
}

/// A node with one replica, whose routine writes go to the tail.
struct Node {
    folder: tempfile::TempDir,
    lock: Arc<DataDirLock>,
    disk: TestDisk,
    logs: Option<ReplicaLogs>,
    name: ReplicaName,
    expected: Saved,
}

impl Node {
    fn new() -> Self {
        Self::on_trial(None)
    }

    fn on_trial(fallback: Option<(u32, u32)>) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let lock = DataDir::open(folder.path()).unwrap().lock_on_trial(fallback).unwrap().into();
        let (disk, _) = TestDisk::new();
        let name = name("shop/a");
        let mut node = Self { folder, lock, disk, logs: None, name, expected: Saved::default() };
        node.start();

        let first = change(0, 1, 1..=1);
        block_on(node.logs().write(write_of(&node.name, vec![first.clone()]), None)).unwrap();
        node.expected.apply(first);
        // The first routine write opens the tail.
        node.append(1);
        node
    }

    fn path(&self, file: &str) -> PathBuf {
        self.folder.path().join(file)
    }

    fn logs(&self) -> &ReplicaLogs {
        self.logs.as_ref().unwrap()
    }

    /// Drops the database without closing its tail.
    fn crash(&mut self) {
        self.logs = None;
    }

    fn start(&mut self) {
        let (disk, reserve) = TestDisk::new();
        let database = Database::open_on(&self.path("state.redb"), reserve).unwrap();
        database.allow_tail(&self.lock);
        self.disk = disk;
        self.logs = Some(ReplicaLogs::new(database));
    }

    fn last(&self) -> u64 {
        self.expected.meta.base.position.index + self.expected.entries.len() as u64
    }

    fn write(&mut self, write: DiskWrite) {
        let routine = write_of(&self.name, vec![write.clone()]);
        block_on(self.logs().write_routine(routine, None)).unwrap();
        self.expected.apply(write);
    }

    fn append(&mut self, count: usize) {
        for _ in 0..count {
            let next = self.last() + 1;
            self.write(change(self.expected.meta.base.position.index, 1, next..=next));
        }
    }

    fn write_note_to_tail(&self, text: &str) {
        // The first one opens the tail, and goes to the database itself.
        for note in ["", text] {
            block_on(self.logs().database.write_note("note", note.into())).unwrap();
        }
    }

    fn load(&self) -> Saved {
        self.logs().load(&self.name.storage).unwrap()
    }

    fn change_tail(&self, change: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = fs::read(self.path(DATABASE_TAIL)).unwrap();
        change(&mut bytes);
        fs::write(self.path(DATABASE_TAIL), bytes).unwrap();
    }

    fn needs_0_4(&self) -> bool {
        self.path("lock").join(NEEDS_TAIL).exists()
    }
}

/// The replica in a copy of the database's file alone.
fn load_without_tail(file: &Path) -> Saved {
    let database = redb::Database::open(file).unwrap();
    let read = redb::ReadableDatabase::begin_read(&database).unwrap();
    let table = read.open_table(REPLICAS).unwrap();
    let [(_, meta)] = heads(&table).unwrap().try_into().unwrap();
    let first = entry_key("shop/a", 0);
    let end = entry_key("shop/a", u64::MAX);
    let rows = table.range(&*first..&*end).unwrap();
    Saved { meta, entries: rows.map(|row| wire::decode(row.unwrap().1.value()).unwrap()).collect() }
}

#[tokio::test]
async fn a_stamp_counts_only_for_the_progress_that_it_was_saved_with() {
    let folder = tempfile::tempdir().unwrap();
    let logs = ReplicaLogs::new(Database::open(&folder.path().join("state.redb")).unwrap());
    let own = name("shop/a");
    let stamp = Stamp::write(&folder.path().join("providers/shop/a"), None, Vec::new()).unwrap();
    let write = change(1, 1, 2..=9);
    let mut meta = write.meta.clone();
    let notes = LogNotes { stamp: Some(Arc::new(stamp.clone())), ..LogNotes::default() };
    logs.write(LogWrite::new(own.clone(), vec![write], notes).unwrap(), None).await.unwrap();
    assert_eq!(logs.stamp(&own.storage, &meta).unwrap(), Some(stamp));

    let continued_by_0_3 = Meta { applied: 5, ..meta.clone() };
    assert_eq!(logs.stamp(&own.storage, &continued_by_0_3).unwrap(), None);
    meta.mark_restored();
    assert_eq!(logs.stamp(&own.storage, &meta).unwrap(), None);
}

#[tokio::test]
async fn a_log_is_loaded_as_its_writes_have_left_it() {
    let folder = tempfile::tempdir().unwrap();
    let logs = ReplicaLogs::new(Database::open(&folder.path().join("state.redb")).unwrap());
    let own = name("shop/a");
    let other = ReplicaName { contract: "wattle:sql".into(), ..name("shop/a-b") };
    logs.write(write_of(&other, vec![change(0, 1, 1..=3)]), None).await.unwrap();
    let mut expected = Saved::default();
    // Append, replace the end with less, compact, and jump ahead as after a copy.
    for writes in [
        vec![change(1, 1, 2..=9)],
        vec![change(1, 2, 5..=6), change(4, 2, 7..=7)],
        vec![change(20, 3, 21..=22)],
    ] {
        logs.write(write_of(&own, writes.clone()), None).await.unwrap();
        writes.into_iter().for_each(|write| expected.apply(write));
        assert_eq!(logs.load(&own.storage).unwrap(), expected);
    }

    logs.delete(&own.storage).await.unwrap();
    logs.detach_all().unwrap();
    let [(name, meta)] = logs.list().unwrap().try_into().unwrap();
    assert_eq!(name, other);
    assert_eq!(meta.standing, Standing::Detached { has_data: true, is_restored: true });
    assert_eq!(logs.load(&other.storage).unwrap().entries.len(), 3);

    // The rows of a key-value store are in the same file as its log.
    logs.write(write_of(&own, vec![change(0, 1, 1..=3)]), None).await.unwrap();
    logs.detach_all().unwrap();
    let standing = logs.load(&own.storage).unwrap().meta.standing;
    assert_eq!(standing, Standing::Detached { has_data: true, is_restored: false });
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn a_log_with_a_tail_is_loaded_as_its_writes_have_left_it(
        steps in proptest::collection::vec((0..8u8, 0..4u64), 1..25),
    ) {
        let mut node = Node::new();
        for (step, number) in steps {
            let base = node.expected.meta.base.position.index;
            let last = node.last();
            let kept = last.saturating_sub(number).max(base);
            match step {
                0 | 1 => node.write(change(base, 1, last + 1..=last + number)),
                2 => node.write(change(base, 2, kept + 1..=kept + number / 2)),
                3 => node.write(change(kept, 1, last + 1..=last)),
                4 => block_on(node.logs().delete(&name("shop/b").storage)).unwrap(),
                5 => node.disk.set_free(if number == 0 { 0 } else { 1 << 40 }),
                6 => block_on(node.logs().database.write_note("note", vec![step])).unwrap(),
                _ => {
                    node.crash();
                    node.start();
                }
            }
            prop_assert_eq!(&node.load(), &node.expected);
            prop_assert_eq!(&node.logs().list().unwrap()[0].1, &node.expected.meta);
        }
    }
}

#[test]
fn routine_writes_leave_the_database_alone_until_the_tail_is_closed() {
    let mut node = Node::new();
    let before = node.expected.clone();
    node.append(5);
    block_on(node.logs().database.write_note("note", vec![1])).unwrap();
    node.crash();
    assert_eq!(load_without_tail(&node.path("state.redb")), before);
    assert!(node.needs_0_4());

    node.start();
    assert_eq!(node.logs().database.note("note").unwrap(), Some(vec![1]));
    block_on(node.logs().database.close_tail()).unwrap();
    node.append(2);
    assert_eq!(node.logs().database.note("note").unwrap(), Some(vec![1]));
    node.crash();
    assert_eq!(load_without_tail(&node.path("state.redb")), node.expected);
    assert!(!node.path(DATABASE_TAIL).exists());
}

#[test]
fn a_node_that_may_roll_back_to_0_3_has_no_tail() {
    let mut node = Node::on_trial(Some((0, 3)));
    node.append(3);
    assert!(!node.path(DATABASE_TAIL).exists() && !node.needs_0_4());

    node.lock.end_trial().unwrap();
    node.append(2);
    assert!(node.path(DATABASE_TAIL).exists() && node.needs_0_4());
}

#[test]
fn a_full_tail_moves_into_the_database_and_begins_again() {
    let mut node = Node::new();
    for _ in 0..5 {
        let next = node.last() + 1;
        let mut write = change(next - 1, 1, next..=next);
        write.entries[0].data = vec![7; 5 << 20].into();
        node.write(write);
    }
    assert!(fs::metadata(node.path(DATABASE_TAIL)).unwrap().len() <= 16 << 20);
    node.crash();
    node.start();
    assert!(node.load() == node.expected);
}

#[test]
fn a_stamp_and_the_time_of_the_last_write_survive_in_the_tail() {
    let mut node = Node::new();
    let stamp = Stamp::write(&node.path("providers/shop/a"), None, Vec::new()).unwrap();
    let mut write = change(2, 1, 3..=3);
    write.meta.applied = 2;
    let last_write = Some(UnixMillis(5000));
    let notes = LogNotes { stamp: Some(Arc::new(stamp.clone())), last_write, timeline: None };
    let routine = LogWrite::new(node.name.clone(), vec![write.clone()], notes).unwrap();
    block_on(node.logs().write_routine(routine, None)).unwrap();

    for _ in 0..2 {
        node.crash();
        node.start();
        assert_eq!(node.logs().stamp(&node.name.storage, &write.meta).unwrap().unwrap(), stamp);
        assert_eq!(node.logs().last_write(&node.name.storage), last_write);
        block_on(node.logs().database.close_tail()).unwrap();
    }
}

#[test]
fn a_torn_last_write_is_dropped() {
    let mut node = Node::new();
    node.append(2);
    let before = node.expected.clone();
    node.append(1);
    node.crash();
    node.change_tail(|bytes| bytes[3 * 4096 + 40] ^= 1);
    node.start();
    assert_eq!(node.load(), before);
}

#[test]
fn a_replica_loses_its_vote_if_its_tail_is_damaged_missing_or_of_another_database() {
    let faults: [fn(&Node, &[u8]); 6] = [
        |node, _| node.change_tail(|bytes| bytes.truncate(2 * 4096)),
        |node, _| node.change_tail(|bytes| bytes[4096 + 40] ^= 1),
        |node, _| node.change_tail(|bytes| bytes[0] ^= 1),
        |node, _| node.change_tail(Vec::clear),
        |node, _| fs::remove_file(node.path(DATABASE_TAIL)).unwrap(),
        |node, older| fs::write(node.path("state.redb"), older).unwrap(),
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        let mut node = Node::new();
        node.crash();
        let older = fs::read(node.path("state.redb")).unwrap();
        node.start();
        node.append(6);
        node.crash();
        fault(&node, &older);

        for _ in 0..2 {
            node.start();
            let lost = Standing::Detached { has_data: false, is_restored: false };
            assert_eq!(node.load().meta.standing, lost, "fault {number}");
            node.crash();
        }
    }
}

#[test]
fn a_snapshot_has_the_writes_of_the_tail_and_needs_none() {
    let mut node = Node::new();
    node.append(3);
    let snapshot = DatabaseSnapshot::begin(&node.logs().database).unwrap();
    let expected = node.expected.clone();
    node.append(1);

    let backup = tempfile::tempdir().unwrap();
    let copy = backup.path().join("state.redb");
    snapshot.copy_to(&copy, &mut |_, _| Ok(())).unwrap();
    assert_eq!(load_without_tail(&copy), expected);
    let restored = ReplicaLogs::new(Database::open(&copy).unwrap());
    assert_eq!(restored.load(&node.name.storage).unwrap(), expected);
}

#[test]
fn each_database_that_is_put_back_finds_its_tail() {
    let mut node = Node::new();
    node.append(3);
    node.crash();
    fs::rename(node.path("state.redb"), node.path("first")).unwrap();

    // Two more databases leave a note in their tails. The last one's tail is still in place.
    for name in ["second", "third"] {
        node.start();
        node.write_note_to_tail(name);
        node.crash();
        fs::rename(node.path("state.redb"), node.path(name)).unwrap();
    }

    for name in ["first", "third", "second"] {
        fs::rename(node.path(name), node.path("state.redb")).unwrap();
        node.start();
        match name {
            "first" => assert_eq!(node.load(), node.expected),
            _ => assert_eq!(node.logs().database.note("note").unwrap(), Some(name.into())),
        }
        node.crash();
    }
}

#[test]
fn all_tails_that_do_not_fit_are_kept_unchanged() {
    let mut node = Node::new();
    let mut tails = Vec::new();
    for _ in 0..10 {
        node.write_note_to_tail("text");
        node.crash();
        node.change_tail(|bytes| bytes[0] ^= 1);
        tails.push(fs::read(node.path(DATABASE_TAIL)).unwrap());
        node.start();
    }

    let kept = |number| fs::read(node.path(&format!("{DATABASE_TAIL}.{number}.damaged"))).ok();
    assert!((1..=10).filter_map(kept).eq(tails));
}
