//! Durable messages whose handlers write to stores on a full disk.

use serde_json::Value;
use wattle_tests::disk::SmallDisk;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::requirement::mounts;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode};

/// The size of each disk, in KiB. A node keeps a twentieth for itself.
const DISK: u32 = 64 * 1024;

const APP: &str = r#"app = "chain"
[provider.news]
contract = "wattle:messaging"
subjects = [">"]
"#;

/// A group with a component, a store and a subject of its own.
struct Subscriber {
    name: &'static str,
    guest: &'static str,
    contract: &'static str,
    has_inbox: bool,
    /// A message that fits on the disk unless that is full.
    ordinary: &'static str,
    /// A message that never fits.
    too_large: Option<&'static str>,
}

const ROWS: Subscriber = Subscriber {
    name: "rows",
    guest: "clerk",
    contract: "wattle:sql",
    has_inbox: false,
    ordinary: "CREATE TABLE \"$id\" AS SELECT zeroblob(1000000) AS receipt",
    too_large: Some(
        "CREATE TABLE huge AS WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) \
         SELECT zeroblob(1000000) AS receipt FROM n",
    ),
};
const BOOKED: Subscriber = Subscriber { name: "booked", has_inbox: true, ..ROWS };
/// Only the inbox writes.
const NOTED: Subscriber =
    Subscriber { name: "noted", ordinary: "begin; commit", too_large: None, ..BOOKED };
const VALUES: Subscriber = Subscriber {
    name: "values",
    guest: "ledger",
    contract: "wasi:keyvalue",
    has_inbox: false,
    ordinary: "large 1000000",
    too_large: Some("large 20000000"),
};
const OBJECTS: Subscriber = Subscriber {
    name: "objects",
    guest: "archivist",
    contract: "wasi:blobstore",
    has_inbox: false,
    ordinary: "1000000",
    too_large: Some("100000000"),
};
const ALL: &[Subscriber] = &[ROWS, BOOKED, NOTED, VALUES, OBJECTS];

impl Subscriber {
    /// Its part of the manifest, with the component on the nodes of `role`. `keys` are those of its store.
    fn declared(&self, role: &str, keys: &str) -> String {
        let Self { name, guest, contract, .. } = self;
        let publishes = if *guest == "clerk" { ", \"news\"" } else { "" };
        let inbox =
            if self.has_inbox { format!("inbox = \"{name}-store\"") } else { String::new() };
        format!(
            r#"
[component.{name}]
wasm = "{guest}.wasm"
uses = ["{name}-store"{publishes}]
on = {{ role = "{role}" }}
limits = {{ time = "30s" }}
[provider.{name}-store]
contract = "{contract}"
on = {{ role = "office" }}
{keys}
[[subscribe]]
component = "{name}"
subjects = ["{name}"]
group = "{name}"
{inbox}
"#
        )
    }

    /// Waits until its queue at `till` is as `expected`.
    async fn queue_becomes(&self, till: &TestNode, what: &str, expected: impl Fn(&Value) -> bool) {
        eventually(&format!("the message for `{}` {what}", self.name), PATIENCE, async || {
            let listed: Value = till.verb(["outbox", "--here", "--json"]).await.json();
            let mut queues = listed["groups"].as_array().unwrap().iter();
            let queue = queues.find(|queue| queue["group"] == format!("chain/{}", self.name));
            holds(queue.is_some_and(&expected), queue)
        })
        .await;
    }
}

/// Whether the handler of a queue's message has failed without using up its only attempt.
fn is_in_outage(queue: &Value) -> bool {
    assert_eq!(queue["parked"], 0, "{queue}");
    queue["problem"].as_str().is_some_and(|why| why.contains("a dependency is unavailable"))
}

/// Fills and empties the disks of `offices` nodes, whose stores have these `keys`. The handlers run on the nodes of `role`.
async fn only_a_message_that_is_too_large_is_parked(
    subscribers: &[Subscriber],
    role: &str,
    offices: usize,
    keys: &str,
) {
    let mesh = TestMesh::new().await;
    let names = &["a", "b", "c"][..offices];
    let disks: Vec<_> =
        names.iter().map(|name| SmallDisk::new(&mesh, &format!("disk-{name}"), DISK)).collect();
    let till = mesh.node("till").label("role", "till").args(["--outbox-tries", "1"]).start().await;
    let mut nodes = Vec::new();
    for (name, disk) in names.iter().zip(&disks) {
        let office = mesh.node(name).label("role", "office").data(disk.folder().join(name));
        nodes.push(office.start().await);
    }
    meet(&nodes.iter().chain([&till]).collect::<Vec<_>>(), PATIENCE).await;

    let mut text = APP.to_owned();
    text.extend(subscribers.iter().map(|subscriber| subscriber.declared(role, keys)));
    till.apply(&ManifestText::new(text).write(&mesh, "chain.toml").await).await.ok();
    let publish =
        async |subject, body| till.verb(["publish", subject, body, "--durable"]).await.ok();

    // First only the reserve is left, and then nothing at all.
    for free_kib in [2048, 0] {
        disks.iter().for_each(|disk| disk.fill_but(free_kib));
        for subscriber in subscribers {
            publish(subscriber.name, subscriber.ordinary).await;
        }
        for subscriber in subscribers {
            // Once the inbox exists, its entry may fit into space that the files have already allocated.
            let may_fit = subscriber.name == NOTED.name && free_kib == 0;
            let waits = |queue: &Value| is_in_outage(queue) || (may_fit && queue["waiting"] == 0);
            let what = format!("waits with {free_kib} KiB free");
            subscriber.queue_becomes(&till, &what, waits).await;
        }

        disks.iter().for_each(SmallDisk::empty);
        for subscriber in subscribers {
            subscriber.queue_becomes(&till, "is settled", |queue| queue["waiting"] == 0).await;
        }
        let parked = till.verb(["outbox", "parked", "--here"]).await.ok();
        assert!(parked.contains("nothing is parked"), "after {free_kib} KiB were free: {parked}");
    }
    assert_eq!(till.metrics().await.counter("messages_acknowledged"), 2 * subscribers.len() as u64);

    for subscriber in subscribers {
        let Some(body) = subscriber.too_large else { continue };
        publish(subscriber.name, body).await;
        subscriber.queue_becomes(&till, "is parked", |queue| queue["parked"] == 1).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_of_the_handlers_node_uses_up_no_attempt() {
    if mounts("a_full_disk_of_the_handlers_node_uses_up_no_attempt") {
        only_a_message_that_is_too_large_is_parked(ALL, "office", 1, "").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_of_a_remote_store_uses_up_no_attempt() {
    if mounts("a_full_disk_of_a_remote_store_uses_up_no_attempt") {
        only_a_message_that_is_too_large_is_parked(ALL, "till", 1, "").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disks_of_a_replicated_store_use_up_no_attempt() {
    if mounts("full_disks_of_a_replicated_store_use_up_no_attempt") {
        only_a_message_that_is_too_large_is_parked(ALL, "till", 3, "replicas = 3").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_of_an_each_side_store_uses_up_no_attempt() {
    if mounts("a_full_disk_of_an_each_side_store_uses_up_no_attempt") {
        let keys = "replicas = \"all\"\nduring_partition = \"each-side\"";
        only_a_message_that_is_too_large_is_parked(&[VALUES, OBJECTS], "office", 1, keys).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_that_has_no_room_to_publish_uses_up_no_attempt() {
    if !mounts("a_handler_that_has_no_room_to_publish_uses_up_no_attempt") {
        return;
    }
    let mesh = TestMesh::new().await;
    let disk = SmallDisk::new(&mesh, "disk", DISK);
    let till = mesh.node("till").args(["--outbox-tries", "1"]).start().await;
    let office = mesh.node("a").label("role", "office").data(disk.folder().join("a")).start().await;
    meet(&[&till, &office], PATIENCE).await;
    let manifest = ManifestText::new(APP).and(&ROWS.declared("office", ""));
    till.apply(&manifest.write(&mesh, "chain.toml").await).await.ok();

    // The database exists before the disk is full, so only publishing fails.
    till.verb(["publish", "rows", ROWS.ordinary, "--durable"]).await.ok();
    ROWS.queue_becomes(&till, "is handled", |queue| queue["waiting"] == 0).await;
    disk.fill_but(2048);
    eventually("the office stores no more messages", PATIENCE, async || {
        let answer = office.verb(["publish", "rows", "leak", "--durable"]).await;
        holds(answer.stderr.contains("nearly full"), answer)
    })
    .await;

    till.verb(["publish", "rows", "publish rows leak", "--durable"]).await.ok();
    ROWS.queue_becomes(&till, "waits", is_in_outage).await;
    disk.empty();
    ROWS.queue_becomes(&till, "is handled", |queue| queue["waiting"] == 0).await;
    assert_eq!(till.metrics().await.counter("messages_acknowledged"), 2);
}
