use std::fs;
use std::path::Path;
use std::time::Duration;

use wattle_contracts::audit::{Chain, Header};
use wattle_contracts::trust::UnixMillis;

use super::*;

fn key(seed: u8) -> Arc<SigningKey> {
    Arc::new(SigningKey::from_seed([seed; 32]).unwrap())
}

fn open(path: &Path, limit: u64) -> Arc<Audit> {
    Audit::open(Folder::new(path.to_path_buf()), key(1), WallClock::default(), limit).unwrap()
}

fn stopped(by: &str) -> AuditEvent {
    AuditEvent::Stopped { by: by.into() }
}

fn report(path: &Path) -> AuditReport {
    AuditReport::of_folder(&Folder::new(path.to_path_buf()), |_| Ok(())).unwrap()
}

/// A log with some entries in it.
fn written(path: &Path, count: usize) {
    let audit = open(path, u64::MAX);
    (0..count).for_each(|n| audit.note(stopped(&n.to_string())));
    audit.close();
}

fn only_file(path: &Path) -> std::path::PathBuf {
    let files = Folder::new(path.to_path_buf()).files().unwrap();
    assert_eq!(files.len(), 1);
    files[0].clone()
}

#[test]
fn a_reopened_log_continues_where_it_ended() {
    let folder = tempfile::tempdir().unwrap();
    written(folder.path(), 3);
    written(folder.path(), 2);
    let report = report(folder.path());
    assert!(report.is_good(), "{:?}", report.problems);
    // Each run ends with a signature.
    assert_eq!((report.first, report.last.number, report.checkpoints), (1, 7, 2));
}

#[test]
fn tampering_is_detected_and_reported_at_startup() {
    let folder = tempfile::tempdir().unwrap();
    written(folder.path(), 5);
    let file = only_file(folder.path());
    let text = fs::read_to_string(&file).unwrap().replace("\"by\":\"2\"", "\"by\":\"9\"");
    fs::write(&file, text).unwrap();
    let before = report(folder.path());
    assert!(before.problems[0].contains("entry 3 was changed"), "{:?}", before.problems);
    written(folder.path(), 1);
    let after = report(folder.path());
    assert!(after.problems.iter().any(|p| p.contains("entry 3 was changed")));
    assert_eq!(after.problems.len(), before.problems.len());
    let mut said = 0;
    AuditReport::of_folder(&Folder::new(folder.path().to_path_buf()), |found| {
        said += usize::from(found.line.contains("\"what\":\"damaged\""));
        Ok(())
    })
    .unwrap();
    assert!(said > 0);
}

/// An attacker with the files but without the node's key can recompute the hashes, but not the signatures.
#[test]
fn a_rewritten_log_does_not_match_the_signature_of_the_node() {
    let folder = tempfile::tempdir().unwrap();
    written(folder.path(), 5);
    let file = only_file(folder.path());
    let text = fs::read_to_string(&file).unwrap();
    let (header, entries) = text.split_once('\n').unwrap();
    let header: Header = header.parse().unwrap();
    let (mut chain, mut forged) = (Chain::after(header.after), Chain::after(header.after));
    let mut rewritten = format!("{header}\n");
    for line in entries.lines() {
        let entry = chain.follow(line).unwrap();
        let event = entry.event().filter(|one| *one != stopped("2"));
        let event = match event {
            None | Some(AuditEvent::Checkpoint { .. }) => stopped("nothing"),
            Some(other) => other,
        };
        rewritten += &(forged.append(UnixMillis(entry.at), &event).unwrap() + "\n");
    }
    assert_eq!(forged.head().number, chain.head().number);
    fs::write(&file, rewritten).unwrap();
    written(folder.path(), 1);
    let mut said = Vec::new();
    AuditReport::of_folder(&Folder::new(folder.path().to_path_buf()), |found| {
        if let Some(AuditEvent::Damaged { why }) = found.entry.and_then(|entry| entry.event()) {
            said.push(why);
        }
        Ok(())
    })
    .unwrap();
    assert!(matches!(said.as_slice(), [why] if why.contains("entry 6 differs")), "{said:?}");
    // And with everything gone but what was signed.
    for file in Folder::new(folder.path().to_path_buf()).files().unwrap() {
        fs::remove_file(file).unwrap();
    }
    written(folder.path(), 1);
    assert!(fs::read_to_string(only_file(folder.path())).unwrap().contains("were removed"));
}

#[test]
fn a_truncated_log_is_detected() {
    let folder = tempfile::tempdir().unwrap();
    written(folder.path(), 5);
    let file = only_file(folder.path());
    let text = fs::read_to_string(&file).unwrap();
    let lines: Vec<&str> = text.lines().collect();
    fs::write(&file, lines[..3].join("\n") + "\n").unwrap();
    let problems = report(folder.path()).problems;
    assert!(problems[0].contains("removed from its end"), "{problems:?}");
}

#[test]
fn a_partly_written_entry_is_removed() {
    let folder = tempfile::tempdir().unwrap();
    written(folder.path(), 5);
    let file = only_file(folder.path());
    let mut text = fs::read_to_string(&file).unwrap();
    text.push_str("0123 {\"n\":");
    fs::write(&file, text).unwrap();
    assert!(report(folder.path()).is_good());
    written(folder.path(), 1);
    let report = report(folder.path());
    assert!(report.is_good(), "{:?}", report.problems);
    assert_eq!(report.last.number, 9);
}

#[test]
fn a_signature_by_another_key_is_detected() {
    let folder = tempfile::tempdir().unwrap();
    written(folder.path(), 2);
    let signed = super::files::SignedHead::new(&key(2), report(folder.path()).last).unwrap();
    let text = serde_json::to_string(&signed).unwrap();
    fs::write(folder.path().join("head"), text).unwrap();
    assert!(!report(folder.path()).is_good());
}

#[test]
fn the_oldest_entries_are_dropped_and_the_log_records_that() {
    let folder = tempfile::tempdir().unwrap();
    let audit = open(folder.path(), 12 << 20);
    let long = "x".repeat(20_000);
    for n in 0..1200 {
        audit.note(stopped(&format!("{n} {long}")));
        // A writer that falls behind writes larger batches, and so fewer and larger files.
        while n % 100 == 0 && audit.head().borrow().number < n {
            std::thread::sleep(Duration::from_millis(5));
        }
    }
    audit.close();
    let report = report(folder.path());
    assert!(report.first > 1);
    assert!(report.is_good(), "{:?}", report.problems);
    let kept: u64 = Folder::new(folder.path().to_path_buf())
        .files()
        .unwrap()
        .iter()
        .map(|file| fs::metadata(file).unwrap().len())
        .sum();
    assert!(kept <= 20 << 20, "{kept}");
    // Deleting a file without an entry for it is detected.
    fs::remove_file(&Folder::new(folder.path().to_path_buf()).files().unwrap()[0]).unwrap();
    assert!(!super::tests::report(folder.path()).is_good());
}

#[test]
fn a_log_is_checked_against_the_heads_that_another_has_witnessed() {
    let folder = tempfile::tempdir().unwrap();
    let (mine, theirs) = (folder.path().join("mine"), folder.path().join("theirs"));
    written(&theirs, 4);
    let seen = report(&theirs).last;
    let node = wattle_node_local::data_dir::node_id(&key(1));
    let witness = |head: Head| {
        let folder = Folder::new(mine.clone());
        let audit = Audit::open(folder, key(2), WallClock::default(), u64::MAX).unwrap();
        let Head { number, hash } = head;
        audit.note(AuditEvent::Witnessed { node, number, hash });
        audit.close();
    };
    witness(seen);
    assert_eq!(cross_check(&[report(&mine), report(&theirs)]), Vec::<String>::new());
    // The whole log re-created, signatures and all, by whoever has the node's key: of another
    // length, and of the same.
    fs::remove_dir_all(&theirs).unwrap();
    written(&theirs, 2);
    let problems = cross_check(&[report(&mine), report(&theirs)]);
    assert!(problems[0].contains("witnessed entry"), "{problems:?}");
    fs::remove_dir_all(&theirs).unwrap();
    let audit = open(&theirs, u64::MAX);
    (0..4).for_each(|n| audit.note(stopped(&format!("another {n}"))));
    audit.close();
    let problems = cross_check(&[report(&mine), report(&theirs)]);
    assert!(problems[0].contains("differs from the one"), "{problems:?}");
}
