//! The copy with which a store continues after take-overs, lost machines and a hung disk.

use std::fs;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::timeout;
use wattle_tests::clock::{Clock, HOUR};
use wattle_tests::disk::{SmallDisk, copy_folder};
use wattle_tests::network::{Network, Shape};
use wattle_tests::node::meet;
use wattle_tests::requirement::{block_devices, networks, programs};
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

const STORE: &str = "shop/data";
const TAKE_OVER: [&str; 4] = ["store", "take-over", STORE, "--yes"];

/// Writes 4,000 rows, whose copy takes more than a minute on a line of 400 kbit/s.
const FILL: &str = "CREATE TABLE IF NOT EXISTS sales AS \
                    WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 4000) \
                    SELECT i, randomblob(1000) AS note FROM n";

fn manifest(contract: &str, settings: &str) -> String {
    format!("app = \"shop\"\n[provider.data]\ncontract = \"{contract}\"\n{settings}\n")
}

async fn declare(mesh: &TestMesh, node: &TestNode, contract: &str, settings: &str) {
    node.apply(&mesh.write("app.toml", manifest(contract, settings))).await.ok();
}

/// Repeats a command until it succeeds, and returns its output.
async fn insist(node: &TestNode, words: &[&str]) -> String {
    eventually(&format!("{words:?} succeeds"), PATIENCE, async || {
        let answer = node.verb(words).await;
        if answer.code == Some(0) {
            Ok(answer.stdout.trim().to_owned())
        } else {
            Err(answer.stderr)
        }
    })
    .await
}

async fn put(node: &TestNode, value: &str) {
    insist(node, &["kv", "put", STORE, "receipts", value]).await;
}

async fn get(node: &TestNode) -> String {
    insist(node, &["kv", "get", STORE, "receipts"]).await
}

/// Waits until `is_it` holds for the store as `node` lists it, and returns that.
async fn listed(node: &TestNode, what: &str, is_it: impl Fn(&Value) -> bool) -> Value {
    eventually(what, PATIENCE, async || {
        let store = node.api("/v1/stores").await[0].clone();
        if is_it(&store) { Ok(store) } else { Err(store.to_string()) }
    })
    .await
}

fn is_whole(store: &Value, count: usize) -> bool {
    let members = store["replication"]["members"].as_array();
    store["replication"]["complete"] == true
        && members.is_some_and(|all| all.len() == count && all.iter().all(|one| one["lag"] == 0))
}

/// Waits until the store has two members, and its only fork is on `holder`. Returns the fork's name.
async fn fork_on(holder: &TestNode) -> String {
    let store = listed(holder, "one fork is left", |store| {
        is_whole(store, 2)
            && store["forks"][0]["node"] == holder.id()
            && store["forks"][1].is_null()
            && store["replication"]["kept"][1].is_null()
    })
    .await;
    store["forks"][0]["kept_as"].as_str().unwrap().to_owned()
}

/// Waits until each of two members keeps one copy, of the history that has served before a switch. Returns their names.
async fn forks_on_both(nodes: [&TestNode; 2]) -> [String; 2] {
    let on = |list: &Value, node: &TestNode, field: &str| -> Vec<Value> {
        let own = list.as_array().into_iter().flatten().filter(|one| one["node"] == node.id());
        own.map(|one| one[field].clone()).collect()
    };
    let store = listed(nodes[0], "each has one fork", |store| {
        is_whole(store, 2)
            && nodes.iter().all(|node| {
                let forks = on(&store["forks"], node, "kept_as");
                forks.len() == 1 && forks == on(&store["replication"]["kept"], node, "name")
            })
    })
    .await;
    nodes.map(|node| on(&store["forks"], node, "kept_as")[0].as_str().unwrap().to_owned())
}

/// Makes `node` the store's leader.
async fn lead(node: &TestNode) {
    insist(node, &["store", "mv", STORE, "--to", node.id()]).await;
}

async fn lose(mesh: &TestMesh, office: &TestNode, mut node: TestNode) {
    node.kill();
    let key = mesh.key().to_str().unwrap();
    office.verb(["revoke", node.id(), "--key", key, "--abandon-stores"]).await.ok();
}

#[tokio::test]
async fn the_later_take_over_serves_and_an_operator_chooses_between_the_histories() {
    let mesh = TestMesh::new().await;
    let [mut a, mut b] =
        Up::start_all(["a", "b"].map(|name| mesh.node(name).args(["--name", name]))).await;
    meet(&[&a, &b], PATIENCE).await;
    let settings = "replicas = 2\nduring_partition = \"majority\"";
    declare(&mesh, &a, "wasi:keyvalue", settings).await;
    put(&a, "5").await;
    let first = listed(&a, "both have it", |store| is_whole(store, 2)).await;

    a.kill();
    insist(&b, &TAKE_OVER).await;
    put(&b, "6").await;
    b.kill();
    a.restart().await;
    insist(&a, &TAKE_OVER).await;
    put(&a, "1000").await;
    b.restart().await;
    let fork = fork_on(&b).await;
    assert_eq!(get(&b).await, "1000");

    let parts = [
        "serves, but needs attention",
        "one serves on a (last write 2",
        "`shop/data-fenced-1` on b (last write 2",
        "wattle store rm shop/data-fenced-1",
        "wattle store take-over shop/data --from shop/data-fenced-1",
    ];
    eventually("the status has both histories", PATIENCE, async || {
        let status = b.verb(["status", "shop"]).await.ok();
        holds(parts.iter().all(|part| status.contains(part)), status)
    })
    .await;
    declare(&mesh, &a, "wasi:keyvalue", settings).await;

    let question = a.verb(["store", "take-over", STORE, "--from", &fork]).await.refused();
    assert!(question.contains("is set aside") && question.contains("--yes"), "{question}");
    a.verb(["store", "take-over", STORE, "--from", &fork, "--yes"]).await.ok();
    assert_eq!(get(&a).await, "6");
    let operation = format!("take-over from {fork}");
    b.written("store-accessed", |entry| entry["operation"] == operation).await;

    let [fork, _] = forks_on_both([&a, &b]).await;
    a.verb(["store", "take-over", STORE, "--from", &fork, "--yes"]).await.ok();
    assert_eq!(get(&b).await, "1000");

    for (fork, node) in forks_on_both([&a, &b]).await.iter().zip(["a", "b"]) {
        a.verb(["store", "rm", fork, "--on", node, "--yes"]).await.ok();
    }
    let last = listed(&a, "the fork has ended", |store| store["forks"] == json!([])).await;
    assert!(last["id"].is_string() && last["id"] == first["id"], "{last}");
    assert!(last["epoch"].is_string() && last["epoch"] != first["epoch"], "{last}");
    assert_eq!(last["replication"]["generation"], 3);
    assert_eq!(get(&a).await, "1000");
}

#[tokio::test]
async fn on_selects_between_the_copies_of_one_name() {
    let mesh = TestMesh::new().await;
    let names = ["a", "b", "c"];
    let mut nodes = Up::start_all(names.map(|name| mesh.node(name).label("till", name))).await;
    meet(&nodes.each_ref(), PATIENCE).await;
    declare(&mesh, &nodes[0], "wasi:keyvalue", "replicas = 3").await;
    listed(&nodes[0], "all have it", |store| is_whole(store, 3)).await;

    for node in &mut nodes {
        node.kill();
    }
    for (node, name) in nodes.iter_mut().zip(names) {
        node.restart().await;
        insist(node, &TAKE_OVER).await;
        put(node, name).await;
        node.kill();
    }
    // The first node sets its own history aside, and later that of the second.
    nodes[1].restart().await;
    nodes[0].restart().await;
    fork_on(&nodes[0]).await;
    nodes[2].restart().await;
    meet(&nodes.each_ref(), PATIENCE).await;
    listed(&nodes[0], "three are forks", |it| is_whole(it, 3) && it["forks"][2].is_object()).await;

    for name in ["b", "a", "b"] {
        let with_copy = format!(
            "replicas = 3\n[provider.data-fenced-1]\ncontract = \"wasi:keyvalue\"\non = {{ till = \"{name}\" }}"
        );
        declare(&mesh, &nodes[0], "wasi:keyvalue", &with_copy).await;
        assert_eq!(insist(&nodes[0], &["kv", "get", "shop/data-fenced-1", "receipts"]).await, name);
        declare(&mesh, &nodes[0], "wasi:keyvalue", "replicas = 3").await;
    }

    // The status tells them apart, and its commands work.
    let status = eventually("the status has each copy", PATIENCE, async || {
        let status = nodes[0].verb(["status", "shop"]).await.ok();
        holds(status.matches("to keep the serving one: ").count() == 3, &status).map(|()| status)
    })
    .await;
    for advice in status.lines().filter_map(|line| line.split_once("serving one: wattle ")) {
        let words: Vec<&str> = advice.1.split_whitespace().chain(["--yes"]).collect();
        insist(&nodes[0], &words).await;
    }
    listed(&nodes[0], "no fork is left", |store| store["forks"] == json!([])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_takes_over_with_its_previous_data_if_the_leader_dies_during_the_copy() {
    if !networks("a_learner_takes_over_with_its_previous_data_if_the_leader_dies_during_the_copy") {
        return;
    }
    let mesh = TestMesh::new().await;
    let mut network = Network::new();
    let here = network.place();
    let there = network.place();
    let mut a = mesh.node("a").at(&here).start().await;
    let b = mesh.node("b").at(&there).discovery(["--no-mdns", "--join", &here.join_address()]);
    let mut b = b.start().await;
    meet(&[&a, &b], PATIENCE).await;
    declare(&mesh, &a, "wattle:sql", "replicas = 2\nduring_partition = \"majority\"").await;
    insist(&a, &["sql", STORE, FILL]).await;
    listed(&a, "both have it", |store| is_whole(store, 2)).await;

    b.kill();
    insist(&a, &TAKE_OVER).await;
    there.line().shape(Shape::new(400, 1, 0));
    b.restart().await;
    b.has_logged("shop/data-previous-1").await;
    a.kill();

    listed(&b, "the copy is offered", |it| it["replication"]["kept"][0]["temporary"] == true).await;
    let answer = b.verb(TAKE_OVER).await;
    assert!(answer.stderr.contains("with the copy `shop/data-previous-1`"), "{answer:?}");
    answer.ok();
    let rows = insist(&b, &["sql", STORE, "--csv", "SELECT count(*) FROM sales"]).await;
    assert_eq!(rows.lines().last(), Some("4000"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_office_reads_its_previous_data_of_a_shop_that_was_closed_during_the_copy() {
    if !networks("the_office_reads_its_previous_data_of_a_shop_that_was_closed_during_the_copy") {
        return;
    }
    let mesh = TestMesh::new().await;
    let mut network = Network::new();
    let hq = network.place();
    let north = [network.place(), network.place()];
    let mut office = mesh.node("office").label("cell", "hq").at(&hq).start().await;
    let tills = [("till", &north[0]), ("other", &north[1])].map(|(name, place)| {
        let till = mesh.node(name).label("cell", "north").label("role", "till").at(place);
        till.discovery(["--no-mdns", "--join", &hq.join_address()])
    });
    let [mut till, mut other] = Up::start_all(tills).await;
    let settings =
        "on = { role = \"till\" }\nper = \"cell\"\nreplicas = 2\ntiebreaker = { cell = \"hq\" }";
    let path = mesh.write("app.toml", manifest("wattle:sql", settings));
    office.apply(&path).await.ok();
    insist(&till, &["sql", STORE, FILL]).await;
    listed(&till, "the tiebreaker has it", |store| is_whole(store, 3)).await;

    office.kill();
    other.kill();
    insist(&till, &TAKE_OVER).await;
    hq.line().shape(Shape::new(400, 1, 0));
    office.restart().await;
    office.has_logged("-previous-1").await;
    till.kill();

    let key = mesh.key().to_str().unwrap();
    office.verb(["site", "close", "north", "--abandon-stores", "--yes", "--key", key]).await.ok();
    let count = ["sql", STORE, "--site", "north", "--csv", "SELECT count(*) FROM sales"];
    assert_eq!(insist(&office, &count).await.lines().last(), Some("4000"));
}

#[tokio::test]
async fn a_rebuilt_ship_fences_its_old_tiebreaker() {
    let mesh = TestMesh::new().await;
    let till = |name| mesh.node(name).label("ship", "one").label("role", "till");
    let [mut office, old] =
        Up::start_all([mesh.node("office").label("role", "office"), till("old")]).await;
    meet(&[&office, &old], PATIENCE).await;
    let settings = "on = { role = \"till\" }\nper = \"ship\"\nreplicas = 2\ntiebreaker = { role = \"office\" }";
    declare(&mesh, &office, "wasi:keyvalue", settings).await;
    put(&old, "2").await;
    listed(&office, "the tiebreaker has it", |store| is_whole(store, 2)).await;

    lose(&mesh, &office, old).await;
    let new = till("new").start().await;
    listed(&new, "it knows the store", |store| store["replication"]["members"][0].is_object())
        .await;
    office.kill();
    insist(&new, &["store", "assign", STORE, "--to", new.id(), "--yes"]).await;
    put(&new, "9").await;

    office.restart().await;
    let fork = fork_on(&office).await;
    assert_eq!(get(&new).await, "9");
    eventually("the ship lists only the office's copy", PATIENCE, async || {
        let text = insist(&new, &["store", "ls", "--site", "ship=one", "--json"]).await;
        let rows: Vec<Value> = serde_json::from_str(&text).unwrap();
        let fenced: Vec<_> = rows.iter().filter(|row| row["state"] == "fenced").collect();
        holds(matches!(fenced[..], [row] if row["node"] == office.id()), &rows)
    })
    .await;
    new.verb(["store", "rm", &fork, "--site", "ship=one", "--yes"]).await.ok();
    listed(&new, "the fork has ended", |store| store["forks"] == json!([])).await;
}

#[tokio::test]
async fn an_office_moves_a_sites_store_and_its_tiebreaker_outlasts_new_stores_and_takes_over() {
    let mesh = TestMesh::new().await;
    let till = |name| mesh.node(name).label("ship", "one").label("role", "till");
    let [mut office, mut a, b] =
        Up::start_all([mesh.node("office").label("role", "office"), till("a"), till("b")]).await;
    meet(&[&office, &a, &b], PATIENCE).await;
    let plain = "on = { role = \"till\" }\nper = \"ship\"";
    let tied = format!("{plain}\nreplicas = 2\ntiebreaker = {{ role = \"office\" }}");
    for (settings, count) in [(&*tied, 3), (plain, 1), (&*tied, 3)] {
        declare(&mesh, &office, "wasi:keyvalue", settings).await;
        listed(&office, "it has its members", |store| is_whole(store, count)).await;
        put(&a, &count.to_string()).await;
        for to in [&a, &b] {
            office.verb(["store", "mv", STORE, "--to", to.id()]).await.ok();
            assert_eq!(get(to).await, count.to_string());
        }
    }

    a.has_logged("an operator is moving the store").await;

    let before = listed(&office, "the tiebreaker has it", |store| is_whole(store, 3)).await;

    // This write needs the tiebreaker, which usually hears no more of its commit.
    a.kill();
    insist(&b, &["kv", "put", STORE, "last", "sale"]).await;
    lose(&mesh, &office, b).await;
    lose(&mesh, &office, a).await;
    let last = office.verb(["kv", "get", STORE, "last", "--site", "ship=one"]).await;
    assert_eq!(last.ok().trim(), "sale");

    let app = mesh.write("app.toml", manifest("wasi:keyvalue", &tied));
    let answer = office.verb(["apply", app.to_str().unwrap(), "--new-stores"]).await;
    assert!(format!("{answer:?}").contains("--new-stores does not replace"), "{answer:?}");
    assert_eq!(office.api("/v1/stores").await[0]["id"], before["id"]);

    listed(&office, "it names the cause and the remedy", |store| {
        let problem = store["problem"].to_string();
        problem.contains("has revoked") && problem.contains("such as its tiebreaker")
    })
    .await;
    office.kill();
    let office = till("office").admitted().start().await;
    insist(&office, &TAKE_OVER).await;
    assert_eq!(get(&office).await, "3");

    // Its leader stays usable once `on` selects no node of the site.
    declare(&mesh, &office, "wasi:keyvalue", &tied.replace("till", "server")).await;
    assert_eq!(insist(&office, &["kv", "get", STORE, "receipts", "--site", "ship=one"]).await, "3");
}

#[tokio::test]
async fn a_store_on_a_relabelled_node_names_the_remedy_that_lets_it_move() {
    let mesh = TestMesh::new().await;
    let on = |roles: &str| format!("replicas = 1\non = {{ role = {roles} }}");
    let mut old = mesh.node("old").label("role", "till").start().await;
    declare(&mesh, &old, "wasi:keyvalue", &on("'till'")).await;
    put(&old, "5").await;
    // No node could take the replica, so the command does not wait for a move.
    declare(&mesh, &old, "wasi:keyvalue", &on("'server'")).await;

    old.kill();
    let old = mesh.node("old").label("role", "spare").admitted().start().await;
    let new = mesh.node("new").label("role", "server").start().await;
    meet(&[&old, &new], PATIENCE).await;
    let remedy = "give it the labels back";
    listed(&new, "it names the remedy", |it| it["problem"].to_string().contains(remedy)).await;
    eventually("the status names it too", PATIENCE, async || {
        let status = new.verb(["status", "shop"]).await.stdout;
        holds(status.contains(remedy), status)
    })
    .await;
    assert!(new.verb(["store", "mv", STORE, "--to", new.id()]).await.refused().contains(remedy));

    for roles in ["['spare', 'server']", "'server'"] {
        declare(&mesh, &new, "wasi:keyvalue", &on(roles)).await;
    }
    listed(&new, "it has moved", |store| store["replication"]["leader"] == new.id()).await;
    assert_eq!(get(&new).await, "5");
    old.has_logged("fewer replicas on selected nodes than declared").await;
    old.has_logged("that node has caught up").await;
}

#[tokio::test]
async fn a_store_whose_nodes_are_all_lost_starts_empty_only_on_a_named_node() {
    let mesh = TestMesh::new().await;
    let old = mesh.node("old").start().await;
    declare(&mesh, &old, "wasi:keyvalue", "replicas = 1\nduring_partition = \"majority\"").await;
    put(&old, "5").await;
    let new = mesh.node("new").start().await;
    listed(&new, "it knows the store", |store| is_whole(store, 1)).await;

    lose(&mesh, &new, old).await;
    listed(&new, "it names the way out", |store| {
        store["problem"].as_str().is_some_and(|why| why.ends_with("take-over shop/data --to NODE"))
    })
    .await;
    new.verb(TAKE_OVER).await.refused();
    let question = new.verb(["store", "take-over", STORE, "--to", new.id()]).await.refused();
    assert!(question.contains("EMPTY"), "{question}");
    new.verb(["store", "take-over", STORE, "--to", new.id(), "--yes"]).await.ok();
    put(&new, "1").await;
}

#[tokio::test]
async fn a_leader_whose_disk_hangs_gives_up_the_lead() {
    let test = "a_leader_whose_disk_hangs_gives_up_the_lead";
    if !block_devices(test) || !programs(test, &["fsfreeze"]) {
        return;
    }
    let mesh = TestMesh::new().await;
    let disks = ["a", "b", "c"]
        .map(|name| (name, SmallDisk::ext4(&mesh.folder().join(format!("disk-{name}")), 128)));
    let nodes = disks.each_ref().map(|(name, disk)| mesh.node(name).data(disk.folder().join(name)));
    let nodes = Up::start_all(nodes).await;
    meet(&nodes.each_ref(), PATIENCE).await;
    declare(&mesh, &nodes[0], "wattle:sql", "replicas = 3").await;
    insist(&nodes[0], &["sql", STORE, "CREATE TABLE IF NOT EXISTS sales (i)"]).await;
    let store = listed(&nodes[0], "all have it", |store| is_whole(store, 3)).await;
    let leader = nodes.iter().position(|it| store["replication"]["leader"] == it.id()).unwrap();
    let other = &nodes[(leader + 1) % 3];

    let frozen = disks[leader].1.freeze();
    eventually("the others write", 2 * PATIENCE, async || {
        let write = other.verb(["sql", STORE, "INSERT INTO sales VALUES (1)"]);
        // A request to the hung node may never end.
        let answer = timeout(Duration::from_secs(8), write).await;
        holds(answer.as_ref().is_ok_and(|answer| answer.code == Some(0)), answer)
    })
    .await;
    // Its followers are a majority, so that write may not have needed its disk.
    eventually("the leader gives up", 2 * PATIENCE, async || {
        let write = other.verb(["sql", STORE, "INSERT INTO sales VALUES (2)"]);
        let answer = timeout(Duration::from_secs(8), write).await;
        let log = nodes[leader].process().log();
        let has_written = answer.is_ok_and(|answer| answer.code == Some(0));
        holds(has_written && log.contains("the leader's disk does not respond"), log)
    })
    .await;

    drop(frozen);
    listed(other, "the former leader has caught up", |store| is_whole(store, 3)).await;
}

#[tokio::test]
async fn a_leader_that_two_disk_images_have_left_behind_keeps_its_writes_as_a_fork() {
    let mesh = TestMesh::new().await;
    let mut nodes = Up::start_all(["a", "b", "c"].map(|name| mesh.node(name))).await;
    meet(&nodes.each_ref(), PATIENCE).await;
    declare(&mesh, &nodes[0], "wasi:keyvalue", "replicas = 3").await;
    put(&nodes[0], "5").await;
    listed(&nodes[0], "all have it", |store| is_whole(store, 3)).await;
    lead(&nodes[0]).await;

    let image = |node: &TestNode| node.data().with_extension("image");
    for node in &mut nodes[1..] {
        node.stop(PATIENCE).await;
        copy_folder(node.data(), &image(node));
        node.restart().await;
        listed(node, "it is back", |store| is_whole(store, 3)).await;
    }
    // With the second write, the leader saves that the first is committed.
    put(&nodes[0], "999").await;
    put(&nodes[0], "1000").await;
    listed(&nodes[0], "all have the later writes", |store| is_whole(store, 3)).await;
    nodes[0].kill();

    let [left_behind, imaged @ ..] = &mut nodes;
    for node in imaged.iter_mut() {
        node.kill();
        fs::remove_dir_all(node.data()).unwrap();
        fs::rename(image(node), node.data()).unwrap();
    }
    for node in imaged.iter_mut() {
        node.restart().await;
    }
    put(&imaged[0], "6").await;

    left_behind.restart().await;
    let store = listed(left_behind, "its writes are a fork", |store| {
        is_whole(store, 3) && store["forks"][0]["node"] == left_behind.id()
    })
    .await;
    assert_eq!(get(left_behind).await, "6");
    insist(left_behind, &["store", "check", "shop"]).await;

    let fork = store["forks"][0]["kept_as"].as_str().unwrap();
    insist(left_behind, &["store", "take-over", STORE, "--from", fork, "--yes"]).await;
    assert_eq!(get(&imaged[0]).await, "1000");
}

#[tokio::test]
async fn a_leader_whose_clock_is_ahead_expires_no_key() {
    if !Clock::is_available("a_leader_whose_clock_is_ahead_expires_no_key") {
        return;
    }
    let mesh = TestMesh::new().await;
    let clock = Clock::new(mesh.folder(), "a");
    let [a, b, c] =
        Up::start_all([mesh.node("a").clock(&clock), mesh.node("b"), mesh.node("c")]).await;
    meet(&[&a, &b, &c], PATIENCE).await;
    declare(&mesh, &b, "wasi:keyvalue", "replicas = 3").await;
    insist(&b, &["kv", "put", STORE, "receipts", "valid", "--ttl", "1h"]).await;
    lead(&a).await;

    clock.set_offset(2 * HOUR);
    assert_eq!(get(&b).await, "valid");
}
