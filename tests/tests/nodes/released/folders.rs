//! Data folders that released versions wrote open whole.

use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;
use wattle_tests::http::served;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, paths};

use super::{Release, V0_1, V0_2};

/// The contents of the key-value store, the secret and the messages in the saved folders.
const COUNTED: u64 = 5;
const NOTES: [&str; 2] = ["kept for later", "and this"];

/// The folder that a node of this release wrote, with everything in it that a node keeps. Its component files are old.
pub(super) fn kept_folder(mesh: &TestMesh, release: Release) -> PathBuf {
    unpack(mesh, &format!("{}.tar.gz", release.version));
    mesh.folder().join("data")
}

/// Unpacks an archive of `tests/released` into the mesh's folder.
pub(super) fn unpack(mesh: &TestMesh, archive: &str) {
    let archive = paths::in_repository(&format!("tests/released/{archive}"));
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(&archive).arg("-C").arg(mesh.folder());
    assert!(tar.status().unwrap().success());
}

#[tokio::test]
async fn a_data_folder_of_version_0_1_opens_whole() {
    let mesh = TestMesh::new().await;
    let data = kept_folder(&mesh, V0_1);
    let publisher = "publisher:yG4MiDsFjvoZXUhV89Pq5v73sCXU1rohz7KfGx1ySzNWUnQuZ";
    let up = mesh.node("keeper").data(data.clone()).http().label("role", "later");
    // Its publisher is listed in the records.
    let mut node = up.trusting_nobody().admitted().start().await;
    assert_eq!(node.id(), "12D3KooWKxUG7TkcCB3aXzg7UoaaZvQFcrgCtYpyXAu8P2gs3JvE");

    for component in ["counter/counter", "vault/keeper", "messages/ledger"] {
        node.sees_running(component, &[&node]).await;
    }
    assert_eq!(served(node.http().await, "any.example", "/").await.number(), COUNTED + 1);
    eventually("the secret is opened", PATIENCE, async || {
        let said = node.call("vault/keeper", "fingerprint", "\"token\"").await;
        holds(said.as_ref().is_ok_and(|said| said.starts_with("ok(some(\"28 ")), said)
    })
    .await;
    eventually("the messages that waited are handled", PATIENCE, async || {
        let entries = node.call("messages/ledger", "entries", "1, 10").await;
        let has_all = |text: &String| NOTES.iter().all(|note| text.contains(note));
        holds(entries.as_ref().is_ok_and(has_all), entries)
    })
    .await;

    let json = async |verb: &[&str]| -> Value {
        node.verb(verb.iter().copied().chain(["--json"])).await.json()
    };
    let says = |what: &Value, parts: &[&str]| {
        let text = what.to_string();
        for part in parts {
            assert!(text.contains(part), "no `{part}` in {text}");
        }
    };
    says(&json(&["config", "ls"]).await, &["greeting", "hello", "visits"]);
    says(&json(&["link", "ls"]).await, &["spare", "counter/counts"]);
    says(&json(&["publisher", "ls"]).await, &["ours", publisher]);
    says(&json(&["operator", "ls"]).await, &["ann", "bob"]);
    says(&json(&["history", "app/gone"]).await, &["\"is_delete\":true"]);
    let guest = "admitted/12D3KooWL1g9WH5UqXwtA86HtTAffkUAp55DbAfYNsR8Q2mQq62m";
    says(&json(&["history", guest]).await, &["guest"]);
    let missing = missing_fields(&node, include_str!("../../../released/api.txt")).await;
    assert!(missing.is_empty(), "{missing:#?}");
    node.verb(["audit", "verify"]).await.ok();
    assert!(!node.process().log().contains("damaged"), "{}", node.process().log());

    // Its operator's key still signs.
    node.verb(["config", "put", "counter/counter", "greeting=good day"]).await.ok();
    says(&json(&["config", "ls"]).await, &["good day"]);
    // Component files that no start has asked for stay where they are.
    node.restart().await;
    let files = std::fs::read_dir(data.join("artifacts")).unwrap();
    let components = files.filter(|file| {
        let path = file.as_ref().unwrap().path();
        path.extension().is_some_and(|extension| extension == "wasm")
    });
    assert_eq!(components.count(), 3);
    assert!(data.join("lock").is_file(), "version 0.1 can still open it");
}

#[tokio::test]
async fn a_data_folder_of_version_0_2_opens_whole() {
    let mesh = TestMesh::new().await;
    let up = mesh.node("kitchen").data(kept_folder(&mesh, V0_2)).http().label("role", "later");
    let node = up.trusting_nobody().admitted().start().await;
    assert_eq!(node.id(), "12D3KooWSk4G7YU3UzE8erFqwuqNPb6DkJcqXJKdnrVqBEpq4oir");
    let http = node.http().await;
    let returns = async |call: [&str; 3], parts: &[&str]| {
        eventually(&format!("{call:?} returns {parts:?}"), PATIENCE, async || {
            let result = node.call(call[0], call[1], call[2]).await;
            let has_all = |text: &String| parts.iter().all(|part| text.contains(part));
            holds(result.as_ref().is_ok_and(has_all), result)
        })
        .await;
    };
    let prints = async |verb: &[&str], part: &str| {
        let printed = node.verb(verb).await.ok();
        assert!(printed.contains(part), "no `{part}` in {printed}");
    };

    assert_eq!(served(http, "shop", "/").await.number(), COUNTED + 1);
    assert_eq!(served(http, "album", "/a/note.txt").await.text, "kept as an object");
    returns(["book/guestbook", "guests", ""], &["(\"anna\", 2)", "(\"ben\", 1)"]).await;
    returns(["book/guestbook", "sign", "\"ben\""], &["ok(2)"]).await;
    returns(["vault/keeper", "fingerprint", "\"token\""], &["ok(some(\"13 "]).await;
    returns(["later/ledger", "entries", "1, 10"], &NOTES).await;
    // The timer has run again after the last run that the folder has.
    returns(["clock/diary", "entries", ""], &["\"often 1798270936000\", \"often "]).await;
    prints(&["outbox", "parked"], "refuse this").await;
    prints(&["config", "ls"], "hello").await;
    prints(&["operator", "ls"], "ann").await;
    prints(&["logs", "shop"], "count is now 5").await;
    prints(&["up", "--show-settings"], "87600").await;

    // Earlier versions of apps, with their buckets and the store of a removed app.
    node.verb(["revert", "shop", "1"]).await.ok();
    assert_eq!(served(http, "shop", "/peek").await.number(), 2);
    node.verb(["revert", "gone"]).await.ok();
    assert_eq!(served(http, "gone", "/peek").await.number(), 3);
    node.verb(["store", "check"]).await.ok();
    node.verb(["audit", "verify"]).await.ok();
}

/// The fields that the responses of `node` lack. `released` lists the routes of an API, each with its fields.
pub(super) async fn missing_fields(node: &TestNode, released: &str) -> Vec<String> {
    let mut problems = Vec::new();
    for paragraph in released.split("\n\n").skip(1) {
        let mut lines = paragraph.lines().map(str::trim);
        let route = lines.next().unwrap();
        let answer = node.api(route).await;
        let missing: Vec<&str> = lines.filter(|field| !has_field(&answer, field)).collect();
        if !missing.is_empty() {
            problems.push(format!("{route} has no {missing:?}: {answer}"));
        }
    }
    problems
}

/// Whether a value has a field, by its path; `*` is an element of a list.
fn has_field(value: &Value, path: &str) -> bool {
    let Some(rest) = path.strip_prefix('/') else { return true };
    let (name, _) = rest.split_once('/').unwrap_or((rest, ""));
    let inner = &rest[name.len()..];
    match name {
        "*" => value.as_array().is_some_and(|all| all.iter().any(|one| has_field(one, inner))),
        _ => value.get(name).is_some_and(|value| has_field(value, inner)),
    }
}
