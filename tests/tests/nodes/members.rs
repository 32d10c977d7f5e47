//! Members that are off, and members that move to another site.

use serde_json::Value;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

const STORE: &str = "shop/data";

const APP: &str = r#"app = "shop"
[provider.data]
contract = "wasi:keyvalue"
on = { role = "till" }
per = "cell"
replicas = 2
tiebreaker = { cell = "hq" }
"#;

fn named(mesh: &TestMesh, name: &str) -> Up {
    mesh.node(name).args(["--name", name])
}

/// Waits until the voters of the store of `site`, without its tiebreaker, are exactly `nodes`.
async fn has_replicas(office: &TestNode, site: &str, nodes: &[&TestNode]) {
    eventually(&format!("{site} has its replicas"), PATIENCE, async || {
        let all = office.api("/v1/stores").await;
        let store = all.as_array().unwrap().iter().find(|one| one["site"]["value"] == site);
        let members = store.and_then(|store| store["replication"]["members"].as_array());
        let replicas = members.into_iter().flatten().filter(|one| one["role"] != "tiebreaker");
        let replicas: Vec<&Value> = replicas.collect();
        let votes = |node: &&TestNode| {
            replicas.iter().any(|one| one["node"] == node.id() && one["voter"] == true)
        };
        holds(replicas.len() == nodes.len() && nodes.iter().all(votes), all.to_string())
    })
    .await;
}

/// Repeats a command of `wattle store kv` until it succeeds, and returns its output.
async fn kv(node: &TestNode, verb: &str, words: &[&str]) -> String {
    eventually(&format!("{} can {verb}", node.name()), PATIENCE, async || {
        let answer = node.verb([&["store", "kv", verb, STORE], words].concat()).await;
        if answer.code == Some(0) {
            Ok(answer.stdout.trim().to_owned())
        } else {
            Err(answer.stderr)
        }
    })
    .await
}

#[tokio::test]
async fn a_stopped_member_keeps_its_name_after_a_restart_and_on_a_node_that_never_met_it() {
    let mesh = TestMesh::new().await;
    let [mut first, mut gone] = Up::start_all(["first", "gone"].map(|it| named(&mesh, it))).await;
    meet(&[&first, &gone], PATIENCE).await;
    eventually("its admission is recorded", PATIENCE, async || {
        let key = format!("admitted/{}", gone.id());
        let answer = first.verb(["app", "history", &key]).await;
        holds(answer.code == Some(0), answer.stderr)
    })
    .await;
    gone.stop(PATIENCE).await;
    first.stop(PATIENCE).await;
    first.restart().await;

    let newcomer = named(&mesh, "newcomer").start().await;
    for node in [&first, &newcomer] {
        eventually(&format!("{} lists it", node.name()), PATIENCE, async || {
            let reply = node.api("/v1/nodes").await;
            let mut nodes = reply["nodes"].as_array().unwrap().iter();
            let is_listed = nodes.any(|one| one["id"] == gone.id() && one["name"] == "gone");
            holds(is_listed, reply.to_string())
        })
        .await;
    }

    newcomer.verb(["access", "revoke", "gone", "--key", mesh.key().to_str().unwrap()]).await.ok();
    eventually("the revocation removes it", PATIENCE, async || {
        let nodes = first.nodes().await;
        holds(nodes.get(gone.id()).is_none(), nodes)
    })
    .await;
}

#[tokio::test]
async fn a_till_with_a_replica_changes_its_site_by_a_move_and_not_by_a_new_invitation() {
    let mesh = TestMesh::new().await;
    let key = mesh.key().to_str().unwrap();
    let till = |name, site| named(&mesh, name).label("cell", site).label("role", "till");
    let office = named(&mesh, "office").label("cell", "hq").start().await;
    let north = mesh.invite(["--labels", "cell=north,role=till"]).await;
    let [staying, south, mut moved] = Up::start_all([
        till("north-1", "north"),
        till("south-1", "south"),
        named(&mesh, "north-2").invited(&north.token),
    ])
    .await;
    office.apply(&mesh.write("app.toml", APP)).await.ok();
    has_replicas(&office, "north", &[&staying, &moved]).await;
    kv(&moved, "put", &["receipts", "of north"]).await;
    kv(&south, "put", &["receipts", "of south"]).await;

    let last = office.verb(["site", "move", "south-1", "north", "--yes", "--key", key]).await;
    assert!(last.refused().contains("is the last machine"));

    moved.stop(PATIENCE).await;
    let token = mesh.invite(["--labels", "cell=south,role=till"]).await.token;
    let start = moved.verb(["up", "--invite", &token]).await;
    assert_eq!(start.code, Some(1), "{start:?}");
    let refusal = start.stderr;
    assert!(refusal.contains(STORE) && refusal.contains("wattle site move"), "{refusal}");
    moved.restart().await;

    // The second command finds nothing to do, and waits for the same result.
    for _ in 0..2 {
        office.verb(["site", "move", "north-2", "south", "--yes", "--key", key]).await.ok();
    }
    has_replicas(&office, "north", &[&staying]).await;
    has_replicas(&office, "south", &[&south, &moved]).await;
    assert_eq!(kv(&staying, "get", &["receipts"]).await, "of north");
    assert_eq!(kv(&moved, "get", &["receipts"]).await, "of south");

    office.verb(["site", "confirm", "south", "--yes", "--key", key]).await.ok();
    let shown = office.verb(["site", "show", "south"]).await.ok();
    assert!(shown.contains("north-2") && !shown.contains("wattle site confirm"), "{shown}");
}
