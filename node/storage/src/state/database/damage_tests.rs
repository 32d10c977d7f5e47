//! Damage in the database file: no wrong answer, no effect on other stores, and a check that finds it.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use wattle_contracts::message::MessageId;
use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueReply, KeyValueRequest};
use wattle_mesh_core::outbox::OutboxTime;
use wattle_mesh_core::outbox::Remembered;
use wattle_mesh_net::{KeptMessage, MessageStore as _};

use super::check::Inspection;
use super::pages::PAGE_BYTES;
use super::*;
use crate::state::damage::MESSAGES;
use crate::state::{KeyValueTables, MessageTables, ReplicaRows};

thread_local! {
    /// Makes databases that this thread opens read every page from the disk.
    pub(super) static IS_UNCACHED: Cell<bool> = const { Cell::new(false) };
    /// Makes this thread's writes to a database fail.
    pub(super) static IS_DISK_FULL: Cell<bool> = const { Cell::new(false) };
}

/// A small store on each side of one with several pages.
const STORES: [(&str, usize); 3] = [("a/data", 2), ("b/data", 120), ("c/data", 2)];
const MESSAGE_COUNT: u64 = 30;

fn value(store: &str, number: usize) -> Vec<u8> {
    format!("value {number} of {store};").repeat(4).into_bytes()
}

fn body(sequence: u64) -> Vec<u8> {
    format!("body {sequence};").repeat(30).into_bytes()
}

async fn ask(database: &Database, store: &str, operation: Op) -> KeyValueReply {
    let request = KeyValueRequest { bucket: "b".into(), operation };
    KeyValueTables::new(database.clone()).handle(&store.parse().unwrap(), request).await.unwrap()
}

async fn fill(path: &Path) -> Database {
    let database = Database::open(path).unwrap();
    for (store, count) in STORES {
        let pairs = (0..count).map(|number| (format!("key {number}"), value(store, number)));
        assert_eq!(ask(&database, store, Op::SetMany(pairs.collect())).await, KeyValueReply::Done);
    }
    let messages = MessageTables::new(database.clone());
    let keep = (0..MESSAGE_COUNT).map(|sequence| {
        let (subject, groups) = ("a.b".parse().unwrap(), ["shop".parse().unwrap()].into());
        messages.keep(
            sequence,
            KeptMessage {
                subject,
                body: body(sequence),
                taken: OutboxTime(1),
                through: None,
                groups,
            },
        )
    });
    futures::future::try_join_all(keep).await.unwrap();
    let publisher = wattle_contracts::id::NodeId::from_bytes([1; 32]);
    let handled = Remembered::single(MessageId { publisher, sequence: 7 }, 3);
    messages.handled(&"shop".parse().unwrap(), handled).await.unwrap();
    database
}

/// Reads everything, asserts that no answer is wrong, and returns the stores that gave an error.
async fn failing(database: &Database) -> BTreeSet<String> {
    let mut failing = BTreeSet::new();
    for (store, count) in STORES {
        let mut keys: Vec<String> = (0..count).map(|number| format!("key {number}")).collect();
        let mut expected = Vec::new();
        for (number, key) in keys.iter().enumerate() {
            expected.push((Op::Get(key.clone()), KeyValueReply::Value(Some(value(store, number)))));
        }
        keys.sort();
        expected.push((Op::ListKeys(None), KeyValueReply::Keys(keys, None)));
        for (operation, expected) in expected {
            match ask(database, store, operation).await {
                KeyValueReply::Failed(why) => {
                    assert!(why.contains("damaged") && why.contains("wattle store"), "{why}");
                    failing.insert(store.to_owned());
                }
                reply => assert_eq!(reply, expected),
            }
        }
    }
    let messages = MessageTables::new(database.clone());
    let sequences: Vec<u64> = (0..MESSAGE_COUNT).collect();
    let bodies = messages.bodies(&sequences).await.unwrap();
    assert!(
        bodies
            .iter()
            .zip(0..)
            .all(|(found, at)| found.as_ref().is_none_or(|found| *found == body(at)))
    );
    let loaded = messages.load().unwrap();
    assert!(loaded.next >= MESSAGE_COUNT, "no sequence is given out twice");
    let mut heads = messages.messages(0).unwrap();
    while let Some(last) = heads.last()
        && let more @ [_, ..] = &messages.messages(last.sequence + 1).unwrap()[..]
    {
        heads.extend_from_slice(more);
    }
    if bodies.contains(&None) || heads.len() != sequences.len() || loaded.handled.is_empty() {
        failing.insert(MESSAGES.into());
    }
    failing
}

fn reported(inspection: &Inspection) -> BTreeSet<String> {
    let known = STORES.iter().map(|(store, _)| (*store).to_owned()).collect();
    inspection.damage(&known).into_iter().map(|damage| damage.store).collect()
}

fn damaged(database: &Database) -> BTreeSet<String> {
    reported(&database.inspect(&|| false).unwrap())
}

/// Overwrites each occurrence of `text` in place, beyond what can be corrected.
fn destroy(path: &Path, text: &[u8]) {
    let (bytes, file) = (fs::read(path).unwrap(), File::options().write(true).open(path).unwrap());
    let places = bytes.windows(text.len()).enumerate().filter(|(_, found)| *found == text);
    let count = places.map(|(at, _)| file.write_all_at(b"????", at as u64).unwrap()).count();
    assert!(count > 0);
}

fn set_of<const N: usize>(stores: [&str; N]) -> BTreeSet<String> {
    stores.map(String::from).into()
}

#[tokio::test]
async fn a_flipped_bit_anywhere_changes_no_answer() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("db");
    drop(fill(&path).await);
    let whole = fs::read(&path).unwrap();
    let used: Vec<usize> = (0..whole.len()).filter(|at| !matches!(whole[*at], 0 | 0xff)).collect();
    let (mut rng, mut found) = (SmallRng::seed_from_u64(1), 0);
    for round in 0..30 {
        let at = if round < 8 {
            rng.random_range(0..320)
        } else {
            used[rng.random_range(0..used.len())]
        };
        let mut bytes = whole.clone();
        bytes[at] ^= 1 << rng.random_range(0..8);
        fs::write(&path, bytes).unwrap();
        found += reported(&Inspection::of_file(&path).unwrap()).len();
        assert_eq!(failing(&Database::open(&path).unwrap()).await, set_of([]), "byte {at}");
    }
    assert!(found > 5, "only {found} flips hit data");
}

#[tokio::test]
async fn a_destroyed_page_anywhere_gives_errors_that_the_check_explains_also_after_a_crash() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("db");
    let database = fill(&path).await;
    database.inner.file.save_allocator_state().unwrap();
    // A last commit that holds no data: if it is damaged, a recovery takes it for torn.
    let crashed = {
        let _writing = database.inner.file.lock_writes();
        database.inner.file.begin_write().unwrap().commit().unwrap();
        fs::read(&path).unwrap()
    };
    drop(database);
    let (mut rng, mut hit) = (SmallRng::seed_from_u64(2), BTreeSet::new());
    for whole in [fs::read(&path).unwrap(), crashed] {
        let pages = whole.chunks(PAGE_BYTES).enumerate().skip(1);
        for (page, _) in pages.filter(|(_, page)| matches!(page[0], 1 | 2)) {
            let mut bytes = whole.clone();
            let page = &mut bytes[page * PAGE_BYTES..][..PAGE_BYTES];
            let is_catalog = page.windows(14).any(|name| name == b"message_bodies");
            page.fill(0);
            rng.fill(&mut page[..16]);
            fs::write(&path, bytes).unwrap();
            match Database::open(&path) {
                Ok(database) => {
                    let failing = failing(&database).await;
                    assert!(failing.is_subset(&damaged(&database)), "{failing:?}");
                    hit.insert(failing);
                }
                Err(error) => assert!(is_catalog, "{error:#}"),
            }
        }
    }
    for store in ["a/data", "b/data", "c/data", MESSAGES] {
        assert!(hit.contains(&set_of([store])), "no page belongs to {store} alone: {hit:?}");
    }
}

#[tokio::test]
async fn reads_continue_without_a_write_after_background_work_has_met_a_full_disk() {
    IS_UNCACHED.set(true);
    let folder = tempfile::tempdir().unwrap();
    let database = fill(&folder.path().join("db")).await;

    IS_DISK_FULL.set(true);
    database.inner.file.save_allocator_state().unwrap_err();
    IS_DISK_FULL.set(false);
    assert_eq!(failing(&database).await, set_of([]));
}

#[tokio::test]
async fn damage_while_open_fails_only_its_keys_until_a_repair_drops_them() {
    IS_UNCACHED.set(true);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("db");
    let database = fill(&path).await;
    assert_eq!(damaged(&database), set_of([]));
    destroy(&path, b"value 0 of b/data");
    assert_eq!(failing(&database).await, set_of(["b/data"]));
    assert_eq!(damaged(&database), set_of(["b/data"]));
    let stores = KeyValueTables::new(database.clone()).stores().await.unwrap();
    assert_eq!(stores, ["a/data", "b/data", "c/data"]);
    let get = |key: &str| Op::Get(key.into());
    let intact = KeyValueReply::Value(Some(value("b/data", 99)));
    assert_eq!(ask(&database, "b/data", get("key 99")).await, intact);
    // A write to the damaged page would give it a valid checksum. Others in its batch are not affected.
    let set = |store| ask(&database, store, Op::Set("key 1".into(), value(store, 1)));
    let (refused, written) = tokio::join!(set("b/data"), set("c/data"));
    assert!(matches!(refused, KeyValueReply::Failed(why) if why.contains("damaged")));
    assert_eq!(written, KeyValueReply::Done);

    database.repair("b/data", &|| false).unwrap();
    assert_eq!(damaged(&database), set_of([]));
    assert_eq!(ask(&database, "b/data", get("key 0")).await, KeyValueReply::Value(None));
    assert_eq!(ask(&database, "b/data", get("key 99")).await, intact);
    assert_eq!(set("b/data").await, KeyValueReply::Done);
    assert!(rebuild::damaged_copy(&path).exists());
    database.narrow_losses(&set_of(["a/data", "b/data", "c/data"])).unwrap();
    database.delete_damaged_copy().unwrap();
    assert!(!rebuild::damaged_copy(&path).exists());
}

#[tokio::test]
async fn a_write_that_meets_damage_rebuilds_the_file_and_the_loss_outlives_a_restart() {
    IS_UNCACHED.set(true);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("db");
    let database = fill(&path).await;
    destroy(&path, b"body 29;");
    destroy(&path, b"value 0 of a/data");
    assert_eq!(failing(&database).await, set_of(["a/data", MESSAGES]));
    let messages = MessageTables::new(database.clone());
    let group = "shop".parse().unwrap();
    messages.drop_parked(&group, vec![29]).await.unwrap_err();
    messages.drop_parked(&group, vec![29]).await.unwrap();
    drop((messages, database));
    let database = Database::open(&path).unwrap();
    assert_eq!(failing(&database).await, set_of(["a/data", MESSAGES]));
    assert_eq!(damaged(&database), set_of(["a/data", MESSAGES]));
    let tables = KeyValueTables::new(database.clone());
    assert!(
        tables.rows_after("a/data", None).await.is_err(),
        "it is not moved or copied as if it were whole"
    );
    let increment = ask(&database, "a/data", Op::Increment("key 0".into(), 1)).await;
    assert!(matches!(increment, KeyValueReply::Failed(_)));
}

#[tokio::test]
async fn a_check_finds_nothing_in_a_sound_database_that_is_being_written() {
    let folder = tempfile::tempdir().unwrap();
    let database = fill(&folder.path().join("db")).await;
    let checked = database.clone();
    let checks = std::thread::spawn(move || (0..30).flat_map(|_| damaged(&checked)).count());
    while !checks.is_finished() {
        let pairs = (0..120).map(|number| (format!("key {number}"), value("b/data", number)));
        assert_eq!(
            ask(&database, "b/data", Op::SetMany(pairs.collect())).await,
            KeyValueReply::Done
        );
    }
    assert_eq!(checks.join().unwrap(), 0);
}

#[tokio::test]
async fn keys_written_in_order_share_pages_in_spite_of_the_spacers() {
    let folder = tempfile::tempdir().unwrap();
    let database = fill(&folder.path().join("db")).await;
    for (store, sign) in [("a/data", 1), ("b/data", -1), ("d/data", 1)] {
        let pairs = (0..500).map(|number| (format!("{}", 5000 + sign * number), vec![1; 8]));
        assert_eq!(ask(&database, store, Op::SetMany(pairs.collect())).await, KeyValueReply::Done);
    }
    for number in 0..50 {
        let set = Op::Set(format!("{}", 5000 + number), vec![1; 8]);
        assert_eq!(ask(&database, "e/data", set).await, KeyValueReply::Done);
    }
    let table = database.read().unwrap().open_table(crate::state::keyvalue::VALUES).unwrap();
    let leaves = redb::ReadableTableMetadata::stats(&table).unwrap().leaf_pages();
    assert!(leaves < 60, "{leaves} leaves");
}

#[tokio::test]
async fn a_large_file_needs_no_check_after_a_crash() {
    let folder = tempfile::tempdir().unwrap();
    let (path, crashed) = (folder.path().join("db"), folder.path().join("crashed"));
    for (size, needs_check) in [(None, true), (Some((256 << 20) + PAGE_BYTES as u64), false)] {
        drop(fill(&path).await);
        if let Some(size) = size {
            File::options().write(true).open(&path).unwrap().set_len(size).unwrap();
        }
        let database = Database::open(&path).unwrap();
        let file = &database.inner.file;
        let writing = file.lock_writes();
        file.begin_write().unwrap().commit().unwrap();
        fs::copy(&path, &crashed).unwrap();
        drop(writing);
        let opened =
            redb::Builder::new().set_repair_callback(|session| session.abort()).open(&crashed);
        assert_eq!(matches!(opened, Err(redb::DatabaseError::RepairAborted)), needs_check);
        assert_eq!(opened.is_err(), needs_check);
    }
}

#[tokio::test]
async fn replicas_fill_their_gaps_from_each_other_also_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let open = |path: &Path| {
        ReplicaRows::new(KeyValueTables::new(Database::open(path).unwrap()), "b/data")
    };
    let mut replicas = Vec::new();
    for number in [0, 99] {
        let path = folder.path().join(number.to_string());
        drop(fill(&path).await);
        destroy(&path, &value("b/data", number));
        Database::open(&path).unwrap().drop_damaged_pages(&|| false).unwrap();
        replicas.push(open(&path));
    }

    for (own, other) in replicas.iter().zip(replicas.iter().rev()) {
        own.claim(false).await.unwrap();
        for gap in own.find_gaps(Arc::new(|| false)).await.unwrap() {
            own.within(gap.clone(), usize::MAX).await.unwrap_err();
            let (changes, _) = other.within(gap.clone(), usize::MAX).await.unwrap();
            own.fill(gap.clone(), changes.clone()).await.unwrap();
            own.after(None, usize::MAX).await.unwrap_err();
            own.close_gap(gap.clone()).await.unwrap();
            own.fill(gap, changes).await.unwrap_err();
        }
        assert_eq!(own.after(None, usize::MAX).await.unwrap().0.len(), 120);
    }
}
