//! The suites on processes: the examples for Python, as a node runs them.

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt as _;
use tempfile::TempDir;
use wattle_contracts::artifact::is_program;
use wattle_contracts::id::{Digest, PublisherKey};
use wattle_contracts::manifest::Process;
use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueReply};
use wattle_contracts::record::Backend;
use wattle_node_providers::backends::Service;
use wattle_node_providers::backends::processes::{Processes, Program};
use wattle_node_providers::blobstore::Containers;
use wattle_tests::requirement::left_out;
use wattle_tests::wait::{PATIENCE, eventually, holds};

use crate::backends::KEY_VALUE;
use crate::inference::Can;
use crate::keyvalue::Tested;

const EXAMPLE: &[u8] = include_bytes!("../../../node/provider-sdk/python/store.py");

pub(crate) fn program(contract: &str, bytes: &[u8], log: &Arc<Mutex<Vec<String>>>) -> Program {
    let backend = Backend {
        contract: contract.into(),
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

/// [`program`], with a timeout of requests that allows for Python to start on a busy machine.
pub(crate) fn patient_program(
    contract: &str,
    bytes: &[u8],
    log: &Arc<Mutex<Vec<String>>>,
) -> Program {
    let mut program = program(contract, bytes, log);
    program.process.time = 2 * PATIENCE;
    program
}

/// A folder that other users can traverse. If the test runs as root, processes run as other users.
pub(crate) fn folder() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    std::fs::set_permissions(folder.path(), Permissions::from_mode(0o711)).unwrap();
    folder
}

pub(crate) fn has_python() -> bool {
    let is_there = Command::new("python3").arg("--version").output().is_ok();
    if !is_there {
        left_out("providers that are processes", "this machine has no python3");
    }
    is_there
}

#[tokio::test]
async fn processes_pass_the_sql_blob_store_and_inference_conformance_suites() {
    if !has_python() {
        return;
    }
    let examples: [(&str, &str, &[u8]); 3] = [
        (
            "wattle:sql",
            "databases.py",
            include_bytes!("../../../node/provider-sdk/python/databases.py"),
        ),
        (
            "wasi:blobstore",
            "containers.py",
            include_bytes!("../../../node/provider-sdk/python/containers.py"),
        ),
        (
            "wattle:inference",
            "models.py",
            include_bytes!("../../../node/provider-sdk/python/models.py"),
        ),
    ];
    for (contract, file, bytes) in examples {
        let (folder, name) = (folder(), format!("a process: `{file}`"));
        let processes = Processes::new(Vec::new(), folder.path().join("processes"));
        match processes.start(patient_program(contract, bytes, &Arc::default())) {
            Service::Sql(databases) => crate::sql::conforms(&*databases, &name).await,
            Service::Blobs(containers) => {
                crate::blobstore::conforms(&*containers, &name).await;
                objects_go_in_parts(&*containers).await;
            }
            Service::Inference(models) => {
                let can = [Can::Embed, Can::Classify, Can::Generate].map(|can| (can, "words"));
                crate::inference::conforms(&name, &*models, &can).await;
            }
            _ => panic!("{file} serves another contract"),
        }
        processes.ended(PATIENCE).await;
    }
}

/// An object larger than a frame is read back whole, and a read does not continue after the object was replaced.
async fn objects_go_in_parts(containers: &dyn Containers) {
    use crate::blobstore::{data, read, write};
    const SIZE: usize = 17 << 20;
    containers.create("photos").await.unwrap();
    write(containers, "long", data(SIZE)).await.unwrap();
    let tail = read(containers, "long", (15 << 20, u64::MAX)).await.unwrap();
    assert!(tail.into_iter().map(usize::from).eq(((15 << 20)..SIZE).map(|at| at % 251)));
    let (_, mut parts) = containers.read("photos", "long", (0, u64::MAX)).await.unwrap();
    parts.next().await.unwrap().unwrap();
    write(containers, "long", data(3 << 20)).await.unwrap();
    assert!(parts.next().await.unwrap().unwrap_err().contains("was replaced"));
}

#[tokio::test]
async fn a_process_passes_the_key_value_conformance_suite_and_keeps_its_files() {
    if !has_python() {
        return;
    }
    assert!(is_program(EXAMPLE));
    let folder = folder();
    let logged = Arc::<Mutex<Vec<String>>>::default();
    let processes = Processes::new(Vec::new(), folder.path().join("processes"));
    let start = || match processes.start(patient_program(KEY_VALUE, EXAMPLE, &logged)) {
        Service::KeyValue(store) => store,
        _ => panic!("it serves another contract"),
    };
    let store = start();
    store.check().await.unwrap_or_else(|why| panic!("{why}: {:?}", logged.lock().unwrap()));
    let tested = Tested(store);
    tested.conforms("a process: `store.py`").await;

    // The provider's next process waits for this one to exit, and finds the data that it wrote.
    let next = Tested(start());
    drop(tested);
    let found = next.ask("b", Op::Get("y".into())).await;
    assert_eq!(found, KeyValueReply::Value(Some(b"2".to_vec())), "{:?}", logged.lock().unwrap());
    drop(next);
    processes.ended(PATIENCE).await;
    let lines = logged.lock().unwrap();
    let count = |start: &str| lines.iter().filter(|line| line.starts_with(start)).count();
    assert_eq!((count("started"), count("stopped")), (2, 2), "{lines:?}");
}

#[tokio::test]
async fn a_program_that_announces_no_atomics_gets_none_of_their_requests() {
    if !has_python() {
        return;
    }
    // The SDK announces them only for a subclass of `KeyValue`.
    const OLDER: &[u8] = b"#!/usr/bin/env python3\nfrom wattle_provider import serve\n\
        class Older:\n  def exists(self, bucket, key): return key == 'k'\nserve(lambda welcome: Older())\n";
    let folder = folder();
    let processes = Processes::new(Vec::new(), folder.path().join("processes"));
    let Service::KeyValue(store) =
        processes.start(patient_program(KEY_VALUE, OLDER, &Arc::default()))
    else {
        panic!("it serves another contract");
    };
    let tested = Tested(store);
    let refused = tested.ask("b", Op::Decrement("k".into(), 1)).await;
    assert!(
        matches!(&refused, KeyValueReply::Failed(why) if why.contains("SDK of Wattle 0.3")),
        "{refused:?}"
    );
    for (key, lifetime) in [("k", Some(None)), ("other", None)] {
        assert_eq!(
            tested.ask("b", Op::TimeToLive(key.into())).await,
            KeyValueReply::TimeToLive(lifetime)
        );
    }
    drop(tested);
    processes.ended(PATIENCE).await;
}

#[tokio::test]
async fn a_program_that_exits_immediately_is_reported_with_its_exit_status() {
    let folder = folder();
    let logged = Arc::<Mutex<Vec<String>>>::default();
    let processes = Processes::new(Vec::new(), folder.path().join("processes"));
    let mut program = program(KEY_VALUE, b"#!/bin/sh\necho no such table >&2\nexit 3\n", &logged);
    program.process.time = Duration::from_secs(2);
    let service = processes.start(program);

    // A check that times out while the program is being started can't name its exit status.
    eventually("the exit status and the output are reported", PATIENCE, async || {
        let why = service.check().await.unwrap_err().to_string();
        let lines = logged.lock().unwrap().clone();
        let has_status = why.contains("is not running") && why.contains("exit status: 3");
        holds(has_status && lines.iter().any(|line| line == "no such table"), (why, lines))
    })
    .await;

    drop(service);
    processes.ended(PATIENCE).await;
}
