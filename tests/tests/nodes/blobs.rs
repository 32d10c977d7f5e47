//! Blobs: a component on one node and its store on another, with an object too large to buffer.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use tokio::task::JoinHandle;
use wattle_tests::http::{HttpConnection, Pieces};
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds, within};
use wattle_tests::{TestMesh, TestNode, Up};

const SIZE: usize = 64 << 20;

/// A node that held the whole object would need more.
const MAX_GROWTH: u64 = 56 << 10;

/// Timeout of the transfer, on a machine that is busy with other tests.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(60);

/// A pattern in which any shift by up to 250 bytes is detectable: byte `i` is `i % 251`.
fn pattern() -> Bytes {
    (0..2_000).flat_map(|_| 0..251).collect()
}

/// Sends `size` bytes of the pattern, as fast as they are accepted.
fn send(size: usize) -> (Pieces, JoinHandle<()>) {
    let (sender, pieces) = Pieces::new();
    let sending = tokio::spawn(async move {
        let pattern = pattern();
        for begin in (0..size).step_by(pattern.len()) {
            let length = pattern.len().min(size - begin);
            if sender.send(pattern.slice(..length)).await.is_err() {
                return;
            }
        }
    });
    (pieces, sending)
}

pub(crate) async fn put(node: &TestNode, name: &str, size: usize) -> u16 {
    let (pieces, sending) = send(size);
    let mut connection = HttpConnection::open(node.http().await).await;
    let status = connection.send("PUT", "a", name, pieces).await.status().as_u16();
    // A server that refuses the body may not have read all of it.
    sending.abort();
    status
}

/// Reads an object, checks that it matches the pattern, and returns its length.
pub(crate) async fn get(node: &TestNode, name: &str) -> usize {
    let (sender, pieces) = Pieces::new();
    drop(sender);
    let mut connection = HttpConnection::open(node.http().await).await;
    let response = connection.send("GET", "a", name, pieces).await;
    assert_eq!(response.status(), 200);
    let (mut body, pattern, mut size) = (response.into_body(), pattern(), 0);
    while let Some(frame) = body.frame().await {
        let mut part = frame.expect("the body is whole").into_data().unwrap_or_default();
        while !part.is_empty() {
            let begin = size % 251;
            let now = part.split_to(part.len().min(pattern.len() - begin));
            assert!(now == pattern[begin..begin + now.len()], "some byte after {size} is wrong");
            size += now.len();
        }
    }
    size
}

/// The peak resident memory of a node, in KiB (proc(5)).
fn peak_kib(node: &TestNode) -> u64 {
    let status = format!("/proc/{}/status", node.process().id());
    let status = std::fs::read_to_string(status).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim().trim_end_matches("kB").trim().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_object_streams_to_another_node_and_back_without_being_buffered() {
    let mesh = TestMesh::new().await;
    let nodes = [mesh.node("compute").http(), mesh.node("store")];
    let [compute, mut store] = Up::start_all(nodes).await;
    meet(&[&compute, &store], PATIENCE).await;
    let manifest = ManifestText::of_example("album")
        .on("component.album", "compute")
        .on("provider.photos", "store");
    let manifest = manifest.write(&mesh, "album.toml").await;
    compute.run(&manifest, "album/album", &compute).await;
    eventually("a photo is kept", PATIENCE, async || {
        let status = put(&compute, "/small", 1_000_000).await;
        holds(status == 201, status)
    })
    .await;
    assert_eq!(get(&compute, "/small").await, 1_000_000);

    let before = [&compute, &store].map(peak_kib);
    let status = within("the way there", TRANSFER_TIMEOUT, put(&compute, "/long", SIZE)).await;
    assert_eq!(status, 201);
    assert_eq!(within("the way back", TRANSFER_TIMEOUT, get(&compute, "/long")).await, SIZE);
    for (node, before) in [&compute, &store].into_iter().zip(before) {
        let growth = peak_kib(node).saturating_sub(before);
        assert!(growth < MAX_GROWTH, "{} has grown by {growth} KiB", node.name());
    }

    // An aborted upload leaves no object, and the store stays on its node.
    let (sender, pieces) = Pieces::new();
    sender.send(pattern()).await.unwrap();
    let mut connection = HttpConnection::open(compute.http().await).await;
    let broken = connection.send("PUT", "a", "/broken", pieces);
    assert!(tokio::time::timeout(Duration::from_millis(200), broken).await.is_err());
    drop(connection);
    store.restart().await;
    eventually("the photos are there again", PATIENCE, async || {
        let names = HttpConnection::open(compute.http().await).await.get("a", "/").await;
        let mut lines: Vec<&str> = names.text.lines().collect();
        lines.sort_unstable();
        holds(lines == ["long", "small"], names)
    })
    .await;
    let stores = store.verb(["store", "ls", "--json"]).await.ok();
    assert!(stores.contains("album/photos"), "{stores}");
    drop(sender);
}

#[tokio::test]
async fn a_rehearsal_fails_a_version_whose_link_no_longer_grants_its_container() {
    let mesh = TestMesh::new().await;
    let [node, other] = Up::start_all([mesh.node("a").http(), mesh.node("b")]).await;
    meet(&[&node, &other], PATIENCE).await;
    let first = ManifestText::of_example("album").on("component.album", "a");
    node.run(&first.clone().write(&mesh, "1.toml").await, "album/album", &node).await;
    let next = first
        .with("[component.album]", "[component.album]\nconfig = { version = \"2\" }")
        .and("\n[update]\nprobe = \"/\"\n");
    let narrowed = next.clone().with("[\"photos\"]", "[\"other\"]");
    for (manifest, outcome) in [(next, "safe"), (narrowed, "goes-back")] {
        let path = manifest.write(&mesh, "2.toml").await.display().to_string();
        let plan = node.verb(["plan", &path, "--rehearse", "--seeds", "1", "--json"]).await;
        let json: serde_json::Value = serde_json::from_str(&plan.stdout).unwrap();
        assert_eq!(json["rehearsal"]["outcome"], outcome, "{plan:#?}");
    }
}
