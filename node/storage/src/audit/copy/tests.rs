use std::sync::Arc;

use wattle_contracts::key::SigningKey;
use wattle_contracts::trust::UnixMillis;

use super::super::AuditReport;
use super::super::keep::Keep;
use super::*;

/// A node's log, and the folder with its copy.
struct Logs {
    root: tempfile::TempDir,
    key: Arc<SigningKey>,
}

impl Logs {
    fn new() -> Self {
        let key = Arc::new(SigningKey::from_seed([1; 32]).unwrap());
        Self { root: tempfile::tempdir().unwrap(), key }
    }

    fn log(&self) -> Folder {
        Folder::new(self.root.path().join("audit"))
    }

    fn copy(&self) -> AuditCopy {
        AuditCopy::open(self.root.path(), NodeId::from_bytes(self.key.public())).unwrap()
    }

    /// Adds `count` entries and a checkpoint.
    fn write(&self, at: u64, count: usize, by: &str) {
        let (mut keep, _) = Keep::open(self.log(), Arc::clone(&self.key), u64::MAX).unwrap();
        for _ in 0..count {
            keep.add(UnixMillis(at), &[AuditEvent::Stopped { by: by.into() }]).unwrap();
        }
        keep.checkpoint(UnixMillis(at)).unwrap();
        keep.sync().unwrap();
    }

    fn lacking(&self) -> Vec<Excerpt> {
        let held = self.copy().head().unwrap().into_iter().collect();
        self.log().excerpts(held, 0).unwrap().map(Result::unwrap).collect()
    }

    fn window(&self, since: u64) -> Vec<Excerpt> {
        self.log().excerpts(Vec::new(), since).unwrap().map(Result::unwrap).collect()
    }

    fn take(&self, excerpts: &[Excerpt]) -> AuditArrival {
        let mut copy = self.copy();
        excerpts.iter().for_each(|excerpt| copy.add(excerpt.clone()).unwrap());
        copy.finish(u64::MAX).unwrap()
    }

    fn report(&self) -> AuditReport {
        AuditReport::of_folder(&self.copy().folder, |_| Ok(())).unwrap()
    }
}

fn clean(entries: u64) -> AuditArrival {
    AuditArrival { entries, ..AuditArrival::default() }
}

#[test]
fn a_copy_grows_by_cut_and_repeated_excerpts_within_its_limit() {
    let logs = Logs::new();
    logs.write(1, 109, &"x".repeat(40_000));
    let all = logs.lacking();
    assert_eq!(logs.take(&all[..3]), clean(3));
    assert!(logs.report().is_good());
    assert_eq!(logs.report().signed_through, 0);
    assert_eq!(logs.take(&logs.lacking()), clean(107));
    assert_eq!(logs.take(&all), clean(0));
    assert_eq!(logs.lacking(), []);
    let report = logs.report();
    assert_eq!((report.first, report.last.number, report.problems), (1, 110, vec![]));
    assert_eq!(report.signed_through, 110);

    logs.copy().finish(1 << 20).unwrap();
    let report = logs.report();
    assert!(report.first > 100 && report.last.number == 110 && report.is_good(), "{report:?}");
}

#[test]
fn a_gap_between_windows_is_reported_and_a_wider_window_fills_it() {
    let logs = Logs::new();
    logs.write(1, 2, "a");
    assert_eq!(logs.take(&logs.window(0)), clean(3));
    logs.write(2, 2, "b");
    logs.write(3, 2, "c");
    assert_eq!(logs.take(&logs.window(3)).warnings, ["entries 4 to 6 have not arrived here"]);
    assert!(!logs.report().is_good());
    assert_eq!(logs.take(&logs.window(0)), clean(3));
    assert_eq!(logs.report().problems, Vec::<String>::new());
}

#[test]
fn a_rewritten_log_is_reported_once_and_continues_in_a_new_copy() {
    for (count, is_one_way) in [(1, false), (9, false), (1, true), (9, true)] {
        let logs = Logs::new();
        logs.write(1, 4, "a");
        logs.take(&logs.lacking());
        fs::remove_dir_all(logs.log().path()).unwrap();
        logs.write(2, count, "b");
        let excerpts = if is_one_way { logs.window(0) } else { logs.lacking() };
        let arrival = logs.take(&excerpts);
        assert_eq!((arrival.entries, arrival.failures.len()), (count as u64 + 1, 1), "{arrival:?}");
        assert_eq!(logs.take(&excerpts), clean(0));
        logs.write(3, 1, "c");
        assert_eq!(logs.take(&logs.lacking()), clean(2));

        let problems = logs.report().problems;
        assert!(matches!(&problems[..], [one] if one.contains("contradicted-1")), "{problems:?}");
        let evidence = set_aside_places(&logs.copy().folder).next().unwrap();
        let earlier = AuditReport::of_folder(&Folder::new(evidence), |_| Ok(())).unwrap();
        assert!(earlier.is_good() && earlier.last.number == 5);
    }
}

#[test]
fn a_changed_entry_and_a_foreign_signature_are_reported_on_arrival() {
    let logs = Logs::new();
    logs.write(1, 1, "a");
    logs.write(1, 1, "b");
    let file = logs.log().file(1);
    fs::write(&file, fs::read_to_string(&file).unwrap().replace("\"b\"", "\"c\"")).unwrap();
    let arrival = logs.take(&logs.lacking());
    assert_eq!(arrival.entries, 4);
    assert!(arrival.failures[0].contains("entry 3 was changed"), "{arrival:?}");
    assert!(logs.report().problems[0].contains("entry 3 was changed"));
    assert_eq!(logs.lacking(), []);

    let after = logs.copy().head().unwrap().unwrap();
    let signature = after.sign(&SigningKey::from_seed([2; 32]).unwrap()).unwrap();
    let line = Chain::after(after).append(UnixMillis(2), &AuditEvent::Checkpoint { signature });
    let entries = Excerpt::Entries { after, lines: vec![line.unwrap()] };
    let failures = logs.take(&[Excerpt::Signed(after, signature), entries]).failures;
    assert!(failures.len() == 2 && failures.iter().all(|why| why.contains("not the node's")));
}

#[test]
fn a_bundle_that_a_line_has_overtaken_is_no_sign_of_tampering() {
    let logs = Logs::new();
    logs.write(1, 2, "a");
    let late = logs.lacking();
    logs.write(2, 2, "b");
    logs.take(&logs.lacking());

    let mut copy = logs.copy().with_line(true);
    late.iter().for_each(|excerpt| copy.add(excerpt.clone()).unwrap());
    assert_eq!(copy.finish(u64::MAX).unwrap(), clean(0));
    assert_eq!(logs.take(&late).failures.len(), 1);
}

#[test]
fn lines_with_false_numbers_do_not_erase_what_has_arrived() {
    let logs = Logs::new();
    logs.write(1, 2, "the theft");
    logs.take(&logs.lacking());

    let after = logs.copy().head().unwrap().unwrap();
    let rewind = format!(r#"{} {{"n":0,"at":1,"what":"lost"}}"#, after.hash.hex());
    let start = Head { number: 0, hash: Digest::of(b"another start") };
    logs.take(&[
        Excerpt::Entries { after, lines: vec![rewind] },
        Excerpt::Entries { after: start, lines: vec!["nothing".into()] },
    ]);

    let evidence = Folder::new(set_aside_places(&logs.copy().folder).next().unwrap());
    assert!(fs::read_to_string(evidence.file(1)).unwrap().contains("the theft"));
}

#[test]
fn a_log_that_keeps_starting_anew_waits_and_replaces_no_copy() {
    let logs = Logs::new();
    for round in 0..=MAX_SET_ASIDE {
        logs.write(1, 1, &format!("round {round}"));
        logs.take(&logs.lacking());
        fs::remove_dir_all(logs.log().path()).unwrap();
    }
    logs.write(1, 1, "once more");
    logs.copy().add(logs.lacking().remove(0)).unwrap_err();

    let copies = AuditCopy::folders(logs.root.path(), logs.copy().node);
    assert_eq!(copies.len(), MAX_SET_ASIDE + 1);
    for (round, copy) in copies.iter().enumerate() {
        assert!(fs::read_to_string(copy.file(1)).unwrap().contains(&format!("round {round}")));
    }

    fs::remove_dir_all(copies[1].path()).unwrap();
    assert_eq!(logs.take(&logs.lacking()).entries, 2);
}

#[test]
fn neither_unreadable_lines_nor_a_withdrawal_hide_a_copy() {
    let logs = Logs::new();
    logs.write(1, 2, "the theft");
    logs.take(&logs.lacking());

    let after = logs.copy().head().unwrap().unwrap();
    let lines = vec!["#".into(), "a\n#".into(), "é".repeat(2 * MAX_ENTRY_BYTES)];
    logs.take(&[Excerpt::Entries { after, lines }]);
    assert_eq!(logs.report().problems.len(), 3);

    logs.take(&[Excerpt::Lacks(after)]);
    let node = logs.copy().node;
    assert_eq!(AuditCopy::nodes_in(logs.root.path()).unwrap(), BTreeSet::from([node]));
    assert_eq!(AuditCopy::folders(logs.root.path(), node).len(), 1);
}
