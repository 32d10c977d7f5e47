//! The same on a process: the example for Python, as a node runs it.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use tempfile::TempDir;
use wattle_contracts::artifact::is_program;
use wattle_contracts::id::{Digest, PublisherKey};
use wattle_contracts::manifest::Process;

use super::*;
use crate::providers::processes::{Processes, Program};

const EXAMPLE: &[u8] = include_bytes!("../../../provider-sdk/python/store.py");

fn program(bytes: &[u8], log: &Arc<Mutex<Vec<String>>>) -> Program {
    let backend = Backend {
        contract: "wasi:keyvalue".into(),
        name: Process::BACKEND.into(),
        settings: BTreeMap::from([(Process::PROGRAM.into(), Digest::of(bytes).to_string())]),
        secrets: BTreeMap::new(),
    };
    let log = Arc::clone(log);
    Program {
        provider: "shop/carts".parse().unwrap(),
        publisher: PublisherKey::from_bytes([1; 32]),
        digest: Digest::of(bytes),
        bytes: bytes.to_vec(),
        process: Process::of(&backend).unwrap().unwrap(),
        settings: backend.settings,
        log: Arc::new(move |_: &str, _: &str, line: &str| log.lock().unwrap().push(line.into())),
    }
}

/// One through which others can pass: where the test runs as root, processes are others.
fn folder() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    std::fs::set_permissions(folder.path(), Permissions::from_mode(0o711)).unwrap();
    folder
}

#[tokio::test]
async fn a_process_answers_as_every_store_does_and_keeps_its_files() {
    if Command::new("python3").arg("--version").output().is_err() {
        left_out("key-value stores of processes: this machine has no python3");
        return;
    }
    assert!(is_program(EXAMPLE));
    let folder = folder();
    let logged = Arc::<Mutex<Vec<String>>>::default();
    let processes = Processes::new(Vec::new(), folder.path().join("processes"));
    let store = processes.start(program(EXAMPLE, &logged));
    store.check().await.unwrap_or_else(|why| panic!("{why}: {:?}", logged.lock().unwrap()));
    let tested = Tested::Backend(store);
    tested.conforms("a process: `store.py`").await;

    // The next one of the same provider waits for the end of this one, and finds what it has written.
    let next = Tested::Backend(processes.start(program(EXAMPLE, &logged)));
    drop(tested);
    let found = next.ask("b", Op::Get("y".into())).await;
    assert_eq!(found, KeyValueReply::Value(Some(b"2".to_vec())), "{:?}", logged.lock().unwrap());
    drop(next);
    processes.ended(Duration::from_secs(10)).await;
    let lines = logged.lock().unwrap();
    let count = |start: &str| lines.iter().filter(|line| line.starts_with(start)).count();
    assert_eq!((count("started"), count("stopped")), (2, 2), "{lines:?}");
}

#[tokio::test]
async fn a_program_that_ends_at_once_is_told_of_with_how_it_did() {
    let folder = folder();
    let logged = Arc::<Mutex<Vec<String>>>::default();
    let processes = Processes::new(Vec::new(), folder.path().join("processes"));
    let mut program = program(b"#!/bin/sh\necho no such table >&2\nexit 3\n", &logged);
    program.process.time = Duration::from_secs(2);
    let why = processes.start(program).check().await.unwrap_err();
    assert!(why.contains("does not run") && why.contains("exit status: 3"), "{why}");
    assert!(logged.lock().unwrap().iter().any(|line| line == "no such table"));
    processes.ended(Duration::from_secs(10)).await;
}
