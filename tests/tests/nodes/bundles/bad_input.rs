//! Bundles and sticks that must be refused, without any change.

use std::fs;
use std::path::{Path, PathBuf};

use wattle_contracts::bundle::{CargoKind, Index, Part};
use wattle_contracts::key::SigningKey;
use wattle_contracts::trust::NodeCertificate;
use wattle_tests::clock::Clock;
use wattle_tests::disk::SmallDisk;
use wattle_tests::manifest::ManifestText;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, requirement};

use super::{Gap, bundle};

const APP: &str = "app = \"hello\"\n[component.hello]\nwasm = \"hello.wasm\"\non = { cell = \"ship\" }\nper = \"cell\"\n";

/// The file of the bundle from the office, and its index.
fn index_on(stick: &Path) -> (PathBuf, Index) {
    let mut files = fs::read_dir(stick.join("wattle")).unwrap().map(|entry| entry.unwrap().path());
    let path = files
        .find(|path| path.file_name().unwrap().to_str().unwrap().starts_with("hq.ship."))
        .unwrap();
    let index = Index::read(&fs::read(&path).unwrap()).unwrap();
    (path, index)
}

fn part_of_file(stick: &Path) -> PathBuf {
    let part = index_on(stick).1.sections_of(CargoKind::FILE).next().unwrap().parts[0];
    stick.join(format!("wattle/parts/{}.part", part.digest.hex()))
}

fn edit(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

#[tokio::test]
async fn a_bad_bundle_stick_or_clock_is_named_and_changes_nothing() {
    let name = "a_bad_bundle_stick_or_clock_is_named_and_changes_nothing";
    if !Clock::is_available(name) || !requirement::mounts(name) {
        return;
    }
    let mesh = TestMesh::new().await;
    let clock = Clock::new(mesh.folder(), "both");
    let mut gap = Gap::start(mesh, |up| up.clock(&clock)).await;
    let Gap { office, ship, stick, mesh } = &gap;
    gap.trip().await;
    office.apply(&ManifestText::new(APP).write(mesh, "app.toml").await).await.ok();
    bundle(office, "pack", stick, &[]).await.ok();

    let key = SigningKey::from_text(&fs::read_to_string(office.data().join("node.key")).unwrap())
        .unwrap();
    let signed = |stick: &Path, change: &dyn Fn(&mut Index)| {
        let (path, mut index) = index_on(stick);
        change(&mut index);
        fs::write(path, index.sign(&key).unwrap()).unwrap();
    };
    let of_other_mesh = |index: &mut Index| {
        let authority = SigningKey::generate().unwrap();
        index.certificate =
            NodeCertificate::issue(&authority, index.signer(), index.packed, None).unwrap();
    };
    let huge = |index: &mut Index| {
        let parts = &mut index.sections.last_mut().unwrap().parts;
        *parts = vec![Part { size: Index::MAX_PART, ..parts[0] }; 10_000];
    };
    type Damage<'a> = &'a dyn Fn(&Path);
    let cases: [(&str, Damage<'_>); 8] = [
        (".part is damaged", &|stick| edit(&part_of_file(stick), |bytes| bytes[900] ^= 4)),
        (".part has 900 bytes instead of", &|stick| {
            edit(&part_of_file(stick), |bytes| bytes.truncate(900))
        }),
        (".part is missing", &|stick| fs::remove_file(part_of_file(stick)).unwrap()),
        ("truncated or damaged", &|stick| edit(&index_on(stick).0, |bytes| bytes[200] ^= 1)),
        ("truncated or damaged", &|stick| edit(&index_on(stick).0, |bytes| bytes.truncate(200))),
        ("one of another mesh", &|stick| signed(stick, &of_other_mesh)),
        ("one for tanker", &|stick| signed(stick, &|index| index.to = "tanker".parse().unwrap())),
        ("instead of 4294967295", &|stick| signed(stick, &huge)),
    ];
    for (number, (expected, damage)) in cases.into_iter().enumerate() {
        let copy = gap.copy_of_stick(&format!("copy-{number}"));
        damage(&copy);
        let refusal = bundle(ship, "sync", &copy, &[]).await.refused();
        assert!(refusal.contains(expected), "{expected}: {refusal}");
    }

    let disk = SmallDisk::new(mesh, "small", 1024);
    let copied = std::process::Command::new("cp")
        .arg("-r")
        .arg(stick.join("wattle"))
        .arg(disk.folder())
        .status();
    assert!(copied.unwrap().success());
    disk.fill();
    assert!(bundle(ship, "sync", disk.folder(), &[]).await.refused().contains("is full"));
    disk.empty();
    disk.make_read_only();
    assert!(bundle(ship, "sync", disk.folder(), &[]).await.refused().contains("is read-only"));

    clock.set_unix_time(3600);
    for (node, verb) in [(ship, "sync"), (office, "pack")] {
        let refusal = bundle(node, verb, stick, &[]).await.refused();
        assert!(refusal.contains("this machine's clock says 1970-01-01"), "{refusal}");
    }
    clock.set_offset(0);
    // The ship has answered all the same, with the reason.
    let said = bundle(office, "sync", stick, &["--no-answer"]).await.ok();
    assert!(said.contains("which it did not take: this machine's clock says 1970-01-01"), "{said}");
    assert!(ship.apps().await.component("hello/hello").is_none());
    assert_eq!(fs::read_dir(ship.data().join("artifacts")).unwrap().count(), 0);

    // What Windows and macOS add does not matter.
    for added in [
        ".DS_Store",
        "wattle/._hq.ship.00000000.index",
        "wattle/parts/Thumbs.db",
        "wattle/desktop.ini",
    ] {
        fs::write(stick.join(added), b"\0\x05\x16\x07").unwrap();
    }
    bundle(ship, "sync", stick, &[]).await.ok();
    ship.sees_running("hello/hello", &[ship]).await;

    // The node died after it had committed a bundle, and the stick is gone: its next start takes the rest.
    office.verb(["config", "put", "hello/hello", "greeting=ahoy"]).await.ok();
    bundle(office, "pack", stick, &[]).await.ok();
    gap.ship.kill();
    let committed = gap.ship.data().join("bundles/.tmp-committed");
    fs::rename(gap.copy_of_stick("staged").join("wattle/parts"), &committed).unwrap();
    fs::copy(index_on(&gap.stick).0, committed.join("index")).unwrap();
    gap.ship.restart().await;
    let Gap { office, ship, stick, mesh } = &gap;
    eventually("the staged copy is gone", PATIENCE, async || holds(!committed.exists(), ())).await;
    assert!(ship.verb(["config", "ls"]).await.ok().contains("ahoy"));

    bundle(office, "sync", stick, &["--no-answer"]).await.ok();
    bundle(ship, "pack", stick, &[]).await.ok();
    office.verb(["revoke", ship.id(), "--key", mesh.key().to_str().unwrap()]).await.ok();
    let refusal = bundle(office, "sync", stick, &[]).await.refused();
    assert!(refusal.contains("is not a member") && refusal.contains("revoked"), "{refusal}");
}
