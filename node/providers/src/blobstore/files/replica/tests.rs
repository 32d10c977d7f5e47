//! Random histories of a leader, and replicas that get them by replays and by copies.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use proptest::prelude::{ProptestConfig, any, proptest};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::JoinSet;
use wattle_contracts::provider::ObjectId;

use super::staging::STAGED;
use super::*;
use crate::blobstore::Containers;
use crate::blobstore::files::container::Container;
use crate::blobstore::files::fixture::{containers, data, names, read, write};
use crate::blobstore::files::{PART, names_in};
use crate::replication::Request;

const CONTAINERS: [&str; 2] = ["photos", "films"];
const OBJECTS: [&str; 2] = ["a", "b"];

/// A leader whose log the test commits, request by request.
struct Group {
    machine: Replica,
    service: Arc<dyn Containers>,
    requests: UnboundedReceiver<Request>,
    log: Vec<(u64, Bytes)>,
}

async fn opened(root: &Path) -> Replica {
    let machine = Replica::new(root);
    machine.open(false).await.unwrap();
    machine
}

impl Group {
    async fn lead(machine: Replica, log: Vec<(u64, Bytes)>) -> Self {
        let (tenure, requests) = Tenure::new(log.len() as u64);
        let Service::Blobs(service) = machine.lead(tenure).await.unwrap() else {
            panic!("it serves another contract")
        };
        Self { machine, service, requests, log }
    }

    async fn commit(&mut self, Request { effect, done }: Request) {
        if let Some(effect) = effect {
            let entry = (self.log.len() as u64 + 1, effect);
            self.log.push(entry.clone());
            self.machine.apply(vec![entry]).await.unwrap();
        }
        _ = done.send(());
    }

    /// Commits all requests until `work` is done.
    async fn run<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                biased;
                Some(request) = self.requests.recv() => self.commit(request).await,
                outcome = &mut work => return outcome,
            }
        }
    }

    /// Drops the uncommitted requests, and restarts the replica with a replay from `index`.
    async fn restart(self, index: usize) -> Self {
        let Self { machine, requests, log, service } = self;
        drop(requests);
        machine.follow().await.unwrap();
        assert!(service.created_at("photos").await.is_err());
        let machine = opened(&machine.root).await;
        machine.apply(log[index..].to_vec()).await.unwrap();
        Self::lead(machine, log).await
    }
}

async fn pieces(machine: &Replica) -> Vec<Bytes> {
    let (mut all, mut cursor) = (Vec::new(), Some(Vec::new()));
    while let Some(from) = cursor {
        let piece = machine.read(from, PART).await.unwrap();
        all.push(piece.effect);
        cursor = piece.next;
    }
    all
}

/// A random operation. All bytes of an object that it writes are the same, and determine its size.
fn operation(
    random: &mut SmallRng,
    service: Arc<dyn Containers>,
) -> impl Future<Output = ()> + use<> {
    let [container, other] = [(); 2].map(|()| CONTAINERS[usize::from(random.random_ratio(1, 5))]);
    let [object, target] = [(); 2].map(|()| OBJECTS[random.random_range(0..2)].to_owned());
    let (kind, byte) = (random.random_range(0..20), random.random::<u8>());
    async move {
        let outcome = match kind {
            0..3 => service.create(container).await,
            3 => service.remove(container).await,
            4 => service.clear(container).await,
            5..8 => service.delete(container, &[object]).await,
            8..10 => {
                service
                    .copy(container, &object, &ObjectId { container: other.into(), object: target })
                    .await
            }
            10..12 => match service.read(container, &object, (0, u64::MAX)).await {
                Ok((_, parts)) => {
                    let bytes = parts.try_collect::<Vec<_>>().await.unwrap().concat();
                    assert!(
                        bytes.first().is_none_or(|byte| bytes == content(*byte)),
                        "a mixed object"
                    );
                    Ok(())
                }
                Err(error) => Err(error),
            },
            _ => {
                service
                    .write(container, &object, stream::iter([Ok(content(byte).into())]).boxed())
                    .await
            }
        };
        let is_expected = matches!(
            outcome,
            Ok(())
                | Err(BackendError::NotFound(_)
                    | BackendError::Moved(_)
                    | BackendError::Unreachable(_))
        );
        assert!(is_expected, "{outcome:?}");
    }
}

fn content(byte: u8) -> Vec<u8> {
    vec![byte; [0, 10, PART, PART + 1, 2 * PART, 2 * PART + 5][usize::from(byte) % 6]]
}

/// A copy in progress.
struct Copy {
    machine: Replica,
    /// The length of the log at its start.
    base: usize,
    cursor: Option<Vec<u8>>,
}

impl Copy {
    async fn step(&mut self, from: &Replica) {
        let Some(cursor) = self.cursor.take() else { return };
        let piece = from.read(cursor, 1).await.unwrap();
        self.machine.apply(vec![(0, piece.effect)]).await.unwrap();
        self.cursor = piece.next;
    }
}

async fn converges(seed: u64) {
    let (mut random, folder) = (SmallRng::seed_from_u64(seed), tempfile::tempdir().unwrap());
    let mut group = Group::lead(opened(&folder.path().join("leader")).await, Vec::new()).await;
    let service = Arc::clone(&group.service);
    group.run(service.create("photos")).await.unwrap();
    let (mut running, mut copies) = (JoinSet::new(), Vec::<Copy>::new());
    for _ in 0..60 {
        while let Some(done) = running.try_join_next() {
            done.unwrap();
        }
        while running.len() < 4 {
            running.spawn(operation(&mut random, Arc::clone(&group.service)));
        }
        tokio::select! {
            Some(request) = group.requests.recv() => group.commit(request).await,
            Some(done) = running.join_next() => done.unwrap(),
        }
        if random.random_ratio(1, 8) {
            let machine = opened(&folder.path().join(copies.len().to_string())).await;
            copies.push(Copy { machine, base: group.log.len(), cursor: Some(Vec::new()) });
        }
        for copy in copies.iter_mut().filter(|_| random.random_ratio(1, 2)) {
            copy.step(&group.machine).await;
        }
        if random.random_ratio(1, 10) {
            let before = pieces(&group.machine).await;
            let index = group.log.len().saturating_sub(random.random_range(0..10));
            group = group.restart(index).await;
            assert!(
                pieces(&group.machine).await == before,
                "a replay from {index} has changed the data"
            );
        }
    }
    group.run(running.join_all()).await;

    let expected = pieces(&group.machine).await;
    assert!(names_in(&group.machine.root.join(STAGED)).unwrap().is_empty());
    for mut copy in copies {
        while copy.cursor.is_some() {
            copy.step(&group.machine).await;
        }
        copy.machine.apply(group.log[copy.base..].to_vec()).await.unwrap();
        assert!(pieces(&copy.machine).await == expected, "the copy from {} differs", copy.base);
        assert!(names_in(&copy.machine.root.join(STAGED)).unwrap().is_empty());
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 8, max_shrink_iters: 0, ..ProptestConfig::default() })]

    #[test]
    fn replays_and_copies_of_changing_data_end_with_the_same_pieces(seed in any::<u64>()) {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(converges(seed));
    }
}

#[tokio::test]
async fn a_write_waits_only_for_the_log_and_a_later_read_waits_for_the_file() {
    let folder = tempfile::tempdir().unwrap();
    let mut group = Group::lead(opened(folder.path()).await, Vec::new()).await;
    let service = Arc::clone(&group.service);
    group.run(service.create("photos")).await.unwrap();

    let (written, effect) = tokio::join!(write(&*service, "a", data(100)), async {
        let Request { effect, done } = group.requests.recv().await.unwrap();
        done.send(()).unwrap();
        effect.unwrap()
    });
    written.unwrap();
    assert!(!Container::of(folder.path(), "photos").path("a").exists());

    let mut reading = std::pin::pin!(read(&*service, "a", (0, u64::MAX)));
    let early = tokio::time::timeout(Duration::from_millis(50), group.run(&mut reading)).await;
    assert!(early.is_err());
    group.machine.apply(vec![(2, effect)]).await.unwrap();
    assert_eq!(group.run(reading).await.unwrap().len(), 100);
}

#[tokio::test]
async fn a_large_object_is_proposed_in_a_window_and_appears_at_once() {
    let folder = tempfile::tempdir().unwrap();
    let mut group = Group::lead(opened(folder.path()).await, Vec::new()).await;
    let service = Arc::clone(&group.service);
    group.run(service.create("photos")).await.unwrap();
    let (size, writer) = ((transfer::WINDOW + 2) * PART, Arc::clone(&service));
    let writing = tokio::spawn(async move { write(&*writer, "a", data(size)).await });
    let mut window = Vec::new();
    while window.len() < transfer::WINDOW {
        window.push(group.requests.recv().await.unwrap());
    }
    assert!(tokio::time::timeout(Duration::from_millis(50), group.requests.recv()).await.is_err());
    for request in window {
        group.commit(request).await;
    }
    assert!(!Container::of(folder.path(), "photos").path("a").exists());
    group.run(writing).await.unwrap().unwrap();
    assert_eq!(group.run(read(&*service, "a", (0, u64::MAX))).await.unwrap().len(), size);
}

#[tokio::test]
async fn an_upload_outlasts_a_deletion_in_any_replay_and_an_abandoned_one_leaves_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let mut group = Group::lead(opened(folder.path()).await, Vec::new()).await;
    let service = Arc::clone(&group.service);
    group.run(service.create("photos")).await.unwrap();
    let other = Arc::clone(&service);
    let deleting = stream::once(async move {
        other.delete("photos", &["a".into()]).await.unwrap();
        Ok(Bytes::new())
    });
    group.run(write(&*service, "a", data(2 * PART + 1).chain(deleting).boxed())).await.unwrap();
    let broken = data(2 * PART).chain(stream::iter([Err("broken".into())])).boxed();
    group.run(write(&*service, "a", broken)).await.unwrap_err();
    let expected = data(2 * PART + 1).try_collect::<Vec<_>>().await.unwrap().concat();
    for index in (0..=group.log.len()).rev() {
        let service = Arc::clone(&group.service);
        assert!(
            group.run(read(&*service, "a", (0, u64::MAX))).await.unwrap() == expected,
            "{index}"
        );
        assert!(names_in(&folder.path().join(STAGED)).unwrap().is_empty());
        group = group.restart(index).await;
    }
}

#[tokio::test]
async fn the_embedded_backend_and_a_replica_take_over_each_others_files() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path().join("shop/photos");
    let plain = containers(&root);
    plain.create("photos").await.unwrap();
    write(&*plain, "old", data(PART + 1)).await.unwrap();
    let machine = Replica::new(&root);
    machine.open(true).await.unwrap();
    let mut group = Group::lead(machine, Vec::new()).await;
    let service = Arc::clone(&group.service);
    let to = ObjectId { container: "photos".into(), object: "new".into() };
    group.run(service.copy("photos", "old", &to)).await.unwrap();
    group.machine.follow().await.unwrap();
    assert_eq!(group.machine.flush().await.unwrap(), None);
    let mut objects = BTreeMap::new();
    for name in names(&*plain, "photos").await {
        objects.insert(name.clone(), read(&*plain, &name, (0, u64::MAX)).await.unwrap());
    }
    assert!(objects.len() == 2 && objects["old"] == objects["new"]);

    // A damaged object is not copied, and does not keep the replica from being cleared.
    let file = std::fs::File::options()
        .write(true)
        .open(Container::of(&root, "photos").path("new"))
        .unwrap();
    file.set_len(100).unwrap();
    assert!(matches!(
        group.machine.read(Vec::new(), usize::MAX).await,
        Err(BackendError::Damaged(_))
    ));
    group.machine.clear().await.unwrap();
    assert_eq!(group.machine.read(Vec::new(), PART).await.unwrap(), Piece::default());
}

#[tokio::test]
async fn an_invalid_effect_is_refused_and_changes_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let machine = opened(&folder.path().join("photos")).await;
    let outside = [b"\x01".as_slice(), &b"./".repeat(31), b".."].concat();
    for effect in [outside, vec![9], vec![5, 0, 0]] {
        let refused = machine.apply(vec![(1, effect.into())]).await;
        assert!(matches!(refused, Err(BackendError::Protocol(_))), "{refused:?}");
    }
    assert_eq!(names_in(folder.path()).unwrap().len(), 0);
}

#[tokio::test]
async fn replicas_with_different_damage_in_one_object_mend_each_other() {
    use std::os::unix::fs::FileExt as _;

    let folder = tempfile::tempdir().unwrap();
    let one = opened(&folder.path().join("one")).await;
    let other = opened(&folder.path().join("other")).await;
    let container = crate::blobstore::files::container::file_name("photos");
    let mut effect = Vec::new();
    Change::Create(container.clone(), Header::new("photos")).encode(&mut effect);
    let part = super::effect::Part {
        transfer: 1,
        header: Header::new("a"),
        offset: 0,
        data: vec![7; 1000].into(),
        container: Some(container),
    };
    Change::Write(part).encode(&mut effect);
    for (machine, offset) in [(&one, 3), (&other, 500)] {
        machine.apply(vec![(1, effect.clone().into())]).await.unwrap();
        machine.flush().await.unwrap();
        let path = Container::of(&machine.root, "photos").path("a");
        let file = std::fs::File::options().write(true).open(path).unwrap();
        file.write_all_at(b"x", offset).unwrap();
    }

    for (machine, donor) in [(&one, &other), (&other, &one)] {
        let extent = machine.damaged_extents(Arc::new(|| false)).await.unwrap().remove(0);
        let outside = Extent { file: format!("../one/{}", extent.file), ..extent.clone() };
        donor.read_extent(outside, 0).await.unwrap_err();
        let damaged = machine.read_extent(extent.clone(), 0).await.unwrap();
        assert!(!machine.mend(extent.clone(), damaged).await.unwrap());
        let sound = donor.read_extent(extent.clone(), 0).await.unwrap();
        assert!(machine.mend(extent, sound).await.unwrap());
    }
    assert_eq!(pieces(&one).await, pieces(&other).await);
}

#[tokio::test]
async fn an_object_whose_staged_file_is_lost_is_damaged_until_it_is_written_again() {
    let folder = tempfile::tempdir().unwrap();
    let mut group = Group::lead(opened(&folder.path().join("leader")).await, Vec::new()).await;
    let service = Arc::clone(&group.service);
    group.run(service.create("photos")).await.unwrap();
    let root = folder.path().join("follower");
    let follower = opened(&root).await;

    // The object is new in the first round, and has an old version in the second.
    for _ in 0..2 {
        group.run(write(&*service, "a", data(PART + 1))).await.unwrap();
        let last = group.log.len() - 1;
        follower.apply(group.log[..last].to_vec()).await.unwrap();
        std::fs::remove_dir_all(root.join(STAGED)).unwrap();
        follower.apply(group.log[last..].to_vec()).await.unwrap();
        let all = follower.read(Vec::new(), usize::MAX).await;
        assert!(matches!(all, Err(BackendError::Damaged(_))));

        group.run(write(&*service, "a", data(10))).await.unwrap();
        follower.apply(group.log[last..].to_vec()).await.unwrap();
        assert_eq!(pieces(&follower).await, pieces(&group.machine).await);
    }
}

/// Makes `machine` believe that a sync of `path` has failed.
fn fail_sync(machine: &Replica, path: &Path) {
    let full = Err(std::io::ErrorKind::StorageFull.into());
    machine.state.lock().data.syncs.check(path, full).unwrap_err();
}

#[tokio::test]
async fn after_a_failed_sync_the_log_is_kept_until_a_restart_or_a_new_copy() {
    let folder = tempfile::tempdir().unwrap();
    let machine = opened(folder.path()).await;
    fail_sync(&machine, folder.path());
    for _ in 0..2 {
        assert_eq!(machine.flush().await.unwrap(), Some(0));
    }

    assert_eq!(opened(folder.path()).await.flush().await.unwrap(), None);
    machine.clear().await.unwrap();
    assert_eq!(machine.flush().await.unwrap(), None);
}

#[tokio::test]
async fn an_object_whose_staged_file_has_lost_a_write_is_published_only_by_a_replay() {
    let [own, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut group = Group::lead(opened(own.path()).await, Vec::new()).await;
    let service = Arc::clone(&group.service);
    group.run(service.create("photos")).await.unwrap();
    group.run(write(&*service, "a", data(3 * PART))).await.unwrap();
    let (last, earlier) = group.log.split_last().unwrap();

    let follower = opened(other.path()).await;
    follower.apply(earlier.to_vec()).await.unwrap();
    let staged = other.path().join(STAGED);
    let file = staged.join(&names_in(&staged).unwrap()[0]);
    fail_sync(&follower, &file);
    std::fs::File::options().write(true).open(&file).unwrap().write_all_at(&[255], 9999).unwrap();
    let refused = follower.apply(vec![last.clone()]).await;
    assert!(matches!(refused, Err(BackendError::Damaged(_))), "{refused:?}");

    opened(other.path()).await.apply(group.log[1..].to_vec()).await.unwrap();
    let whole = async |root| read(&*containers(root), "a", (0, u64::MAX)).await.unwrap();
    assert!(whole(other.path()).await == whole(own.path()).await);
}
