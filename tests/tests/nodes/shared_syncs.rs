//! Transactions that share the syncs of a database on another node.

use std::cell::Cell;
use std::fs;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::requirement::programs;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up, slow_disk};

use crate::power_cuts::sync_mark;

const MANIFEST: &str = r#"app = "shop"

[component.till]
wasm = "clerk.wasm"
uses = ["data"]

[provider.data]
contract = "wattle:sql"
"#;

/// Enough for a queue at the write lock.
const CALLERS: usize = 6;

#[tokio::test]
async fn a_caller_on_another_node_runs_ahead_of_a_sync_and_reveals_nothing_before_it() {
    if !programs(
        "a_caller_on_another_node_runs_ahead_of_a_sync_and_reveals_nothing_before_it",
        &["cc"],
    ) {
        return;
    }
    let mesh = TestMesh::new().await;
    let hold = mesh.folder().join("hold");
    let server = mesh
        .node("server")
        .env("LD_PRELOAD", slow_disk::library(mesh.folder()).to_str().unwrap())
        .env(slow_disk::HOLD_SYNCS, hold.to_str().unwrap());
    let [mut server, till] = Up::start_all([server, mesh.node("till")]).await;
    meet(&[&server, &till], PATIENCE).await;
    let manifest =
        ManifestText::new(MANIFEST).on("component.till", "till").on("provider.data", "server");
    till.run(&manifest.write(&mesh, "shop.toml").await, "shop/till", &till).await;
    eventually("the table exists", PATIENCE, async || {
        let created = run(&till, "CREATE TABLE IF NOT EXISTS sales (name text UNIQUE)").await;
        holds(created.starts_with("ok("), created)
    })
    .await;

    let data = server.data().to_owned();
    for is_synced in [true, false] {
        hold_shared_syncs(&till, &data, &hold, &format!("held-sale-{is_synced}")).await;
        let names = ["first", "second"].map(|name| format!("{name}-sale-{is_synced}"));
        let [first, second] = &names;

        // The second `first` fails because of a row that a power cut could still take back.
        let mut calls = pin!(join_all([first, first, second].map(|name| sell(&till, name))));
        let are_written = eventually("both sales are in the log", PATIENCE, async || {
            holds(names.iter().all(|name| is_logged(&data, name)), "one waits for the other's sync")
        });
        tokio::select! {
            outcomes = &mut calls => panic!("{outcomes:?}"),
            () = are_written => {}
        }
        timeout(Duration::from_millis(300), &mut calls).await.unwrap_err();

        if is_synced {
            fs::remove_file(&hold).unwrap();
        } else {
            server.kill();
        }
        let outcomes = calls.await;
        let count = |part| outcomes.iter().filter(|outcome| outcome.contains(part)).count();
        let expected = if is_synced { [2, 1] } else { [0, 0] };
        assert_eq!([count("ok("), count("UNIQUE")], expected, "{outcomes:?}");
    }
}

/// Sells until the commits share their syncs, and then keeps that of the sale `name` from completing.
async fn hold_shared_syncs(till: &TestNode, data: &Path, hold: &Path, name: &str) {
    let sales = ["begin; INSERT INTO sales VALUES (NULL); commit"; 20].join("; ");
    let caller = || async {
        loop {
            run(till, &sales).await;
        }
    };
    let held = async {
        // Commits leave their syncs to the thread only once that has synced the first mark.
        let last = Cell::new(None);
        eventually("the mark advances", PATIENCE, async || {
            let mark = sync_mark(data);
            let earlier = last.replace(mark);
            holds(earlier.is_some() && mark.is_some() && mark != earlier, mark)
        })
        .await;
        fs::write(hold, "").unwrap();

        // The thread then waits in a sync, and so can't end.
        let is_written = eventually("the sale is in the log", PATIENCE, async || {
            holds(is_logged(data, name), name)
        });
        tokio::select! {
            outcome = sell(till, name) => panic!("{outcome}"),
            () = is_written => {}
        }
    };
    tokio::select! {
        _ = join_all((0..CALLERS).map(|_| caller())) => {}
        () = held => {}
    }
}

async fn sell(till: &TestNode, name: &str) -> String {
    run(till, &format!("begin; INSERT INTO sales VALUES ('{name}'); commit")).await
}

/// The result of the clerk's `script`, or the error of its call.
async fn run(till: &TestNode, script: &str) -> String {
    till.call("shop/till", "run", &format!("{script:?}")).await.unwrap_or_else(|error| error.error)
}

/// Whether a write-ahead log at or below `path` contains `text`.
fn is_logged(path: &Path, text: &str) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| is_logged(&entry.path(), text)),
        Err(_) if path.to_string_lossy().ends_with("-wal") => {
            String::from_utf8_lossy(&fs::read(path).unwrap()).contains(text)
        }
        Err(_) => false,
    }
}
