//! Flipped bits in the files of objects.

use std::fs::File;
use std::os::unix::fs::FileExt as _;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use wattle_node_local::store_report::Damage;
use wattle_node_storage::state::{IsCancelled, PLAIN_FILES};

use super::header::Header;
use super::*;
use crate::backends::{check_files, count_entries, repair_files};
use crate::blobstore::files::fixture::{containers, data, names, read, write};

const ALL: (u64, u64) = (0, u64::MAX);

fn never() -> IsCancelled {
    Arc::new(|| false)
}

fn damage(root: &Path) -> Vec<Damage> {
    check_files("shop/photos", root, &never()).unwrap()
}

fn flip(path: &Path, at: u64, bit: u8) {
    let (file, mut byte) = (File::options().read(true).write(true).open(path).unwrap(), [0]);
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ (1 << bit)], at).unwrap();
}

async fn photos(root: &Path) -> (Arc<dyn Containers>, Container) {
    let containers = containers(root);
    containers.create("photos").await.unwrap();
    (containers, Container::of(root, "photos"))
}

#[tokio::test]
async fn a_flipped_bit_in_an_object_is_an_error_for_that_object_alone() {
    let root = tempfile::tempdir().unwrap();
    let (containers, container) = photos(root.path()).await;
    write(&*containers, "other", data(10)).await.unwrap();
    let copy = ObjectId { container: "photos".into(), object: "copy".into() };
    let mut rng = SmallRng::seed_from_u64(1);
    for size in [0, 30, PART, 2 * PART + 5] {
        write(&*containers, "hit", data(size)).await.unwrap();
        let path = container.path("hit");
        for _ in 0..10 {
            let (at, bit) =
                (rng.random_range(0..fs::metadata(&path).unwrap().len()), rng.random_range(0..8));
            flip(&path, at, bit);
            let why = read(&*containers, "hit", ALL)
                .await
                .map(|data| data.len())
                .unwrap_err()
                .to_string();
            assert!(why.contains("damaged"), "byte {at} of {size}: {why}");
            containers.copy("photos", "hit", &copy).await.unwrap_err();
            assert_eq!(damage(root.path()).len(), 1);
            assert_eq!(read(&*containers, "other", ALL).await.unwrap().len(), 10);
            flip(&path, at, bit);
        }
        assert_eq!(damage(root.path()), []);
    }
    let file = File::options().write(true).open(container.path("hit")).unwrap();
    file.set_len(Header::new("hit").size() + PART as u64).unwrap();
    assert!(
        containers.info("photos", "hit").await.unwrap_err().to_string().contains("damaged"),
        "it was cut short"
    );
}

#[tokio::test]
async fn a_range_of_a_large_object_is_verified_with_the_parts_that_share_its_checksum() {
    let root = tempfile::tempdir().unwrap();
    let (containers, container) = photos(root.path()).await;
    let (path, part) = (container.path("film"), PART as u64);
    // As an earlier version wrote it, and sparse.
    fs::create_dir(path.parent().unwrap()).unwrap();
    fs::write(&path, Header::new("film").encode()).unwrap();
    File::options().write(true).open(&path).unwrap().set_len(202 * part + 100).unwrap();
    assert_eq!(read(&*containers, "film", (5, 7)).await.unwrap(), [0; 3]);
    assert_eq!(damage(root.path()), []);
    flip(&path, 3 * part + 100, 0);
    for (start, is_sound) in
        [(part, true), (2 * part, false), (3 * part, false), (202 * part, true)]
    {
        assert_eq!(
            read(&*containers, "film", (start, start + 9)).await.is_ok(),
            is_sound,
            "from {start}"
        );
    }
}

#[tokio::test]
async fn a_repair_deletes_damaged_objects_and_keeps_the_container() {
    let root = tempfile::tempdir().unwrap();
    let (containers, container) = photos(root.path()).await;
    for name in ["hit", "other"] {
        write(&*containers, name, data(100)).await.unwrap();
    }
    assert_eq!(count_entries(root.path()).unwrap(), 2);
    let path = container.path("hit");
    flip(&path, 50, 0);
    flip(&path.ancestors().nth(2).unwrap().join(PLAIN_FILES), 9, 0);
    containers.created_at("photos").await.unwrap_err();
    assert!(damage(root.path())[1].problem.ends_with("1 (\"hit\")"));
    repair_files("shop/photos", root.path(), &never()).unwrap();
    assert_eq!(damage(root.path()), []);
    assert!(containers.created_at("photos").await.unwrap().is_some());
    assert_eq!(names(&*containers, "photos").await, ["other"]);
}

#[tokio::test]
async fn a_snapshot_fails_on_a_damaged_object_that_a_repair_deletes_meanwhile() {
    let root = tempfile::tempdir().unwrap();
    let (containers, container) = photos(root.path()).await;
    write(&*containers, "hit", data(100)).await.unwrap();
    flip(&container.path("hit"), 0, 0);

    let snapshot = containers.snapshot().await.unwrap();
    repair_files("shop/photos", root.path(), &never()).unwrap();
    snapshot.walk(&mut |_| Ok(())).unwrap_err();
}
