//! A replicated SQLite provider whose members change, crash, or lose their files.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;
use wattle_tests::disk::copy_folder;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

const STORE: &str = "shop/orders";

async fn declare(mesh: &TestMesh, node: &TestNode, replicas: &str) {
    let text =
        format!("app = \"shop\"\n[provider.orders]\ncontract = \"wattle:sql\"\n{replicas}\n");
    node.apply(&mesh.write("app.toml", text)).await.ok();
}

/// Runs `text` until it succeeds, so it must be repeatable.
async fn sql(node: &TestNode, text: &str) -> String {
    eventually("the statements succeed", PATIENCE, async || {
        let answer = node.verb(["sql", STORE, "--csv", text]).await;
        holds(answer.code == Some(0), &answer).map(|()| answer.stdout)
    })
    .await
}

async fn insert(node: &TestNode, id: u32) {
    sql(node, &format!("INSERT OR IGNORE INTO orders VALUES ({id}, randomblob(100000))")).await;
}

fn folder(node: &TestNode) -> PathBuf {
    node.data().join("providers").join(STORE)
}

fn file(node: &TestNode) -> Option<Vec<u8>> {
    fs::read(folder(node).join("default/data.sqlite")).ok()
}

/// Starts nodes whose label `n` is their name.
async fn start<const N: usize>(mesh: &TestMesh, names: [&str; N]) -> [TestNode; N] {
    let nodes =
        Up::start_all(names.map(|name| mesh.node(name).args(["--name", name]).label("n", name)))
            .await;
    meet(&nodes.each_ref(), PATIENCE).await;
    nodes
}

async fn first_order(node: &TestNode) {
    sql(node, "CREATE TABLE IF NOT EXISTS orders (id INTEGER PRIMARY KEY, receipt)").await;
    insert(node, 1).await;
}

async fn orders(node: &TestNode) -> u32 {
    let count = sql(node, "SELECT count(*) FROM orders WHERE length(receipt) = 100000").await;
    count.lines().last().unwrap().parse().unwrap()
}

async fn replicas(node: &TestNode) -> Value {
    node.api("/v1/stores").await[0]["replication"].take()
}

/// Waits until the file `stamp` has changed from `before`.
async fn flushed(stamp: &Path, before: &[u8]) {
    eventually("the files are flushed", PATIENCE, async || {
        holds(fs::read(stamp).unwrap() != before, stamp)
    })
    .await;
}

async fn restart_with_wrong_files(node: &mut TestNode) {
    node.restart().await;
    eventually("the check reports the files", PATIENCE, async || {
        let answer = node.verb(["store", "check", "shop"]).await;
        holds(format!("{answer:?}").contains("put the files back"), answer)
    })
    .await;
}

/// Asserts that a repair waits for nodes that can't be reached.
async fn assert_repair_awaits_others(node: &TestNode) {
    let repair = node.verb(["store", "repair", STORE, "--yes"]).await;
    let names_them = format!("{repair:?}").contains("start each of those nodes");
    assert!(repair.code != Some(0) && names_them, "{repair:?}");
}

async fn restart_and_repair(node: &mut TestNode) {
    restart_with_wrong_files(node).await;
    node.verb(["store", "repair", STORE, "--yes"]).await.ok();
}

/// Waits until all `nodes` are members with the same database.
async fn identical(nodes: &[TestNode]) {
    eventually("all nodes have the database", PATIENCE, async || {
        let set = replicas(&nodes[0]).await;
        let files: Vec<_> = nodes.iter().map(file).collect();
        let are_equal = files.iter().all(|file| file.is_some() && *file == files[0]);
        holds(are_equal && set["complete"] == true, set)
    })
    .await;
}

#[tokio::test]
async fn a_database_keeps_its_rows_from_one_replica_to_three_through_a_crash_and_back() {
    let mesh = TestMesh::new().await;
    let mut nodes = Up::start_all(["a", "b", "c"].map(|name| mesh.node(name))).await;
    meet(&nodes.each_ref(), PATIENCE).await;
    declare(&mesh, &nodes[0], "").await;
    sql(&nodes[0], "CREATE TABLE IF NOT EXISTS orders (id INTEGER PRIMARY KEY, receipt)").await;
    insert(&nodes[0], 1).await;

    declare(&mesh, &nodes[0], "replicas = 3").await;
    let leader = eventually("the store has all its replicas", PATIENCE, async || {
        let mut set = nodes[0].api("/v1/stores").await[0]["replication"].take();
        holds(set["complete"] == true, &set).map(|()| set["leader"].take())
    })
    .await;
    nodes.sort_by_key(|node| leader != node.id());
    insert(&nodes[1], 2).await;
    nodes[0].kill();
    insert(&nodes[1], 3).await;

    nodes[0].restart().await;
    eventually("the files are identical", PATIENCE, async || {
        let files = nodes.each_ref().map(file);
        let sizes = files.each_ref().map(|file| file.as_ref().map(Vec::len));
        holds(sizes[0] > Some(300_000) && files.iter().all(|file| *file == files[0]), sizes)
    })
    .await;
    // Only a replica that knows its replay to be complete can be backed up.
    let backup = mesh.folder().join("backup");
    eventually("the restarted node is backed up", PATIENCE, async || {
        let answer = nodes[0].verb(["backup", backup.to_str().unwrap()]).await;
        holds(answer.code == Some(0), answer)
    })
    .await;

    meet(&nodes.each_ref(), PATIENCE).await;
    declare(&mesh, &nodes[1], "").await;
    let stores = nodes[1].api("/v1/stores").await;
    assert!(
        stores[0]["replication"]["members"].as_array().is_some_and(|all| all.len() == 1),
        "`apply` waits for the group of one: {stores}"
    );
    eventually("one node has the data", PATIENCE, async || {
        let count = nodes.iter().filter_map(file).count();
        holds(count == 1, count)
    })
    .await;
    insert(&nodes[2], 4).await;
    let ids = sql(&nodes[2], "SELECT id FROM orders WHERE length(receipt) = 100000").await;
    assert_eq!(ids.lines().collect::<Vec<_>>(), ["id", "1", "2", "3", "4"]);
}

#[tokio::test]
async fn a_replica_with_lost_or_foreign_files_is_copied_again() {
    let mesh = TestMesh::new().await;
    let mut nodes = start(&mesh, ["a", "b", "c"]).await;
    declare(&mesh, &nodes[0], "").await;
    first_order(&nodes[0]).await;
    declare(&mesh, &nodes[0], "replicas = 3").await;
    let leader = replicas(&nodes[0]).await["leader"].take();
    nodes.sort_by_key(|node| leader != node.id());
    identical(&nodes).await;

    let old = mesh.folder().join("old");
    nodes[2].kill();
    fs::rename(folder(&nodes[2]), &old).unwrap();
    nodes[2].restart().await;
    nodes[2].has_logged("shop/orders is missing").await;
    insert(&nodes[0], 2).await;
    identical(&nodes).await;

    nodes[2].kill();
    fs::remove_dir_all(folder(&nodes[2])).unwrap();
    fs::rename(&old, folder(&nodes[2])).unwrap();
    nodes[2].restart().await;
    nodes[2].has_logged("belong to another replica").await;
    identical(&nodes).await;
    assert_eq!(orders(&nodes[2]).await, 2);

    // The leader loses its files while it has them open.
    let leader = replicas(&nodes[0]).await["leader"].take();
    nodes.sort_by_key(|node| leader != node.id());
    fs::rename(folder(&nodes[0]), &old).unwrap();
    insert(&nodes[1], 3).await;
    identical(&nodes).await;
    nodes[0].kill();
    assert_eq!(orders(&nodes[1]).await, 3);
}

#[tokio::test]
async fn a_replica_waits_for_its_disk_while_no_other_has_the_data() {
    let mesh = TestMesh::new().await;
    let mut nodes = start(&mesh, ["a", "b"]).await;
    declare(&mesh, &nodes[0], "").await;
    first_order(&nodes[0]).await;
    declare(&mesh, &nodes[0], "replicas = 2\nduring_partition = \"majority\"").await;
    let leader = replicas(&nodes[0]).await["leader"].take();
    nodes.sort_by_key(|node| leader != node.id());
    identical(&nodes).await;

    let unmounted = mesh.folder().join("unmounted");
    nodes.iter_mut().for_each(TestNode::kill);
    let [first, last] = &mut nodes;
    fs::rename(folder(last), &unmounted).unwrap();
    last.restart().await;
    last.has_logged("mount its disk").await;
    let take_over = ["store", "take-over", STORE, "--yes"];
    last.verb(take_over).await.refused();
    let backup = mesh.folder().join("backup");
    let refused = last.verb(["backup", backup.to_str().unwrap()]).await.refused();
    assert!(refused.contains("is missing"), "{refused}");

    fs::rename(&unmounted, folder(last)).unwrap();
    eventually("the replica takes over", PATIENCE, async || {
        let answer = last.verb(take_over).await;
        holds(answer.code == Some(0), answer)
    })
    .await;
    assert_eq!(orders(last).await, 1);

    // A copy by hand leaves out the hidden folder.
    last.kill();
    fs::remove_dir_all(folder(last).join(".replica")).unwrap();
    restart_with_wrong_files(last).await;
    assert_repair_awaits_others(last).await;
    last.verb(["revoke", first.id(), "--key", mesh.key().to_str().unwrap()]).await.ok();
    last.verb(["store", "repair", STORE, "--yes"]).await.ok();
    assert_eq!(orders(last).await, 1);
}

#[tokio::test]
async fn an_only_replica_continues_with_older_files_after_a_repair() {
    let mesh = TestMesh::new().await;
    let mut node = mesh.node("a").start().await;
    declare(&mesh, &node, "replicas = 1").await;
    first_order(&node).await;
    let stamp = folder(&node).join(".replica/stamp");
    eventually("the files are stamped", PATIENCE, async || holds(stamp.exists(), &stamp)).await;
    // The log has recorded a flush once the next one has begun.
    let before = fs::read(&stamp).unwrap();
    sql(&node, "CREATE TABLE IF NOT EXISTS notes (text)").await;
    flushed(&stamp, &before).await;
    node.stop(PATIENCE).await;
    let old = mesh.folder().join("old");
    let copy = std::process::Command::new("cp").arg("-r").arg(folder(&node)).arg(&old).status();
    assert!(copy.unwrap().success());

    // The last write is in the log alone.
    node.restart().await;
    for id in 2..=3 {
        let before = fs::read(&stamp).unwrap();
        insert(&node, id).await;
        flushed(&stamp, &before).await;
    }
    insert(&node, 4).await;
    node.kill();
    fs::remove_dir_all(folder(&node)).unwrap();
    fs::rename(&old, folder(&node)).unwrap();
    restart_and_repair(&mut node).await;
    node.has_logged("are older than the replica's log").await;
    assert_eq!(orders(&node).await, 1);
    let before = fs::read(&stamp).unwrap();
    insert(&node, 2).await;
    flushed(&stamp, &before).await;
    insert(&node, 3).await;
    node.verb(["backup", mesh.folder().join("backup").to_str().unwrap()]).await.ok();

    // A check also finds files that vanish while the node runs.
    fs::rename(folder(&node), &old).unwrap();
    let answer = node.verb(["store", "check", "shop"]).await;
    assert!(answer.code != Some(0) && format!("{answer:?}").contains("is missing"), "{answer:?}");
}

/// Lets the first node alone have an order, and returns an image of its disk.
async fn image_of_only_replica(mesh: &TestMesh, nodes: &mut [TestNode; 3]) -> PathBuf {
    declare(mesh, &nodes[0], "replicas = 1\non = { n = \"a\" }").await;
    first_order(&nodes[0]).await;
    let stamp = folder(&nodes[0]).join(".replica/stamp");
    eventually("the files are stamped", PATIENCE, async || holds(stamp.exists(), &stamp)).await;
    let image = mesh.folder().join("image");
    nodes[0].stop(PATIENCE).await;
    copy_folder(nodes[0].data(), &image);
    nodes[0].restart().await;
    meet(&nodes.each_ref(), PATIENCE).await;
    image
}

/// Returns the first node to `image`, lets it write alone, deletes its files, and starts all nodes.
async fn go_on_from_image_and_lose_files(image: &Path, nodes: &mut [TestNode; 3]) {
    nodes.iter_mut().for_each(TestNode::kill);
    fs::remove_dir_all(nodes[0].data()).unwrap();
    fs::rename(image, nodes[0].data()).unwrap();
    let stamp = folder(&nodes[0]).join(".replica/stamp");
    let before = fs::read(&stamp).unwrap();
    nodes[0].restart().await;
    insert(&nodes[0], 10).await;
    // The next flush is many seconds away, so the last write is in the log alone.
    flushed(&stamp, &before).await;
    insert(&nodes[0], 11).await;
    nodes[0].kill();

    fs::remove_dir_all(folder(&nodes[0])).unwrap();
    for node in nodes.iter_mut() {
        node.restart().await;
    }
    meet(&nodes.each_ref(), PATIENCE).await;
}

fn kept_logs(node: &TestNode) -> usize {
    fs::read_dir(node.data().join(".damaged/shop.orders")).map_or(0, Iterator::count)
}

#[tokio::test]
async fn a_repair_copies_a_replica_whose_disk_image_has_no_other_member_and_no_files() {
    let mesh = TestMesh::new().await;
    let mut nodes = start(&mesh, ["a", "b", "c"]).await;
    let image = image_of_only_replica(&mesh, &mut nodes).await;
    declare(&mesh, &nodes[0], "replicas = 3\non = { n = [\"a\", \"b\", \"c\"] }").await;
    nodes[0].verb(["store", "mv", STORE, "--to", "b"]).await.ok();
    for id in 2..=3 {
        insert(&nodes[1], id).await;
    }
    identical(&nodes).await;
    go_on_from_image_and_lose_files(&image, &mut nodes).await;
    assert_eq!(orders(&nodes[1]).await, 3);

    eventually("the first node has the newest declaration", PATIENCE, async || {
        let set = replicas(&nodes[0]).await;
        holds(set["declared"] == 3, set)
    })
    .await;

    // Alone, it would take the store over without any data.
    nodes[0].stop(PATIENCE).await;
    nodes[1..].iter_mut().for_each(TestNode::kill);
    restart_with_wrong_files(&mut nodes[0]).await;
    assert_repair_awaits_others(&nodes[0]).await;
    for node in &mut nodes[1..] {
        node.restart().await;
    }
    meet(&nodes.each_ref(), PATIENCE).await;
    assert_eq!(orders(&nodes[1]).await, 3);

    let check = format!("{:?}", nodes[0].verb(["store", "check", "shop"]).await);
    assert!(
        check.contains("a new copy from the leader") && !check.contains("by itself"),
        "{check}"
    );
    let repair = nodes[0].verb(["store", "repair", STORE, "--yes"]).await;
    assert!(format!("{repair:?}").contains("its last ones is kept in"), "{repair:?}");
    repair.ok();
    identical(&nodes).await;
    assert_eq!(orders(&nodes[0]).await, 3);
    assert_eq!(kept_logs(&nodes[0]), 1);
    nodes[0].verb(["store", "check", "shop"]).await.ok();
}

#[tokio::test]
async fn a_former_member_from_a_disk_image_keeps_the_log_that_it_cannot_apply() {
    let mesh = TestMesh::new().await;
    let mut nodes = start(&mesh, ["a", "b", "c"]).await;
    let image = image_of_only_replica(&mesh, &mut nodes).await;
    declare(&mesh, &nodes[0], "replicas = 1").await;
    nodes[0].verb(["store", "mv", STORE, "--to", "b"]).await.ok();
    eventually("the replica is deleted", PATIENCE, async || holds(file(&nodes[0]).is_none(), "a"))
        .await;
    insert(&nodes[1], 2).await;
    go_on_from_image_and_lose_files(&image, &mut nodes).await;

    assert_eq!(orders(&nodes[1]).await, 2);
    nodes[0].has_logged("their log is kept in").await;
    assert_eq!(kept_logs(&nodes[0]), 1);
}

#[tokio::test]
async fn a_former_home_keeps_its_replica_through_a_restart() {
    let mesh = TestMesh::new().await;
    let mut nodes = start(&mesh, ["a", "b"]).await;
    declare(&mesh, &nodes[0], "").await;
    first_order(&nodes[0]).await;
    nodes.sort_by_key(|node| file(node).is_none());
    nodes[0].verb(["store", "mv", STORE, "--to", nodes[1].name()]).await.ok();
    declare(&mesh, &nodes[0], "replicas = 2\nduring_partition = \"majority\"").await;
    identical(&nodes).await;

    nodes[0].kill();
    nodes[0].restart().await;
    meet(&nodes.each_ref(), PATIENCE).await;
    // Nothing shows that the cleanup of moves has run, which it does every 3 seconds.
    tokio::time::sleep(std::time::Duration::from_secs(4)).await;
    assert!(file(&nodes[0]).is_some());
    assert_eq!(replicas(&nodes[1]).await["generation"], 0, "no replica was lost");
}

#[tokio::test]
async fn a_store_without_replicas_keeps_its_rows_after_its_first_home_was_the_tiebreaker() {
    let mesh = TestMesh::new().await;
    let nodes = start(&mesh, ["a", "b", "c"]).await;
    let office = &nodes[0];
    declare(&mesh, office, "on = { n = \"a\" }").await;
    first_order(office).await;
    declare(&mesh, office, "replicas = 3").await;
    let tills = "replicas = 2\non = { n = [\"b\", \"c\"] }\ntiebreaker = { n = \"a\" }";
    declare(&mesh, office, tills).await;

    declare(&mesh, office, "").await;
    assert_eq!(orders(office).await, 1);

    office.verb(["rm", "shop"]).await.ok();
    declare(&mesh, office, "").await;
    assert_eq!(orders(office).await, 1);
    assert_eq!(replicas(office).await["declared"], 1);
}

#[tokio::test]
async fn a_group_of_one_moves_and_gets_replicas_again() {
    let mesh = TestMesh::new().await;
    let nodes = start(&mesh, ["a", "b", "c", "d"]).await;
    let [a, b, _, d] = &nodes;
    let move_to = async |node: &TestNode, count: usize| {
        a.verb(["store", "mv", STORE, "--to", node.name()]).await.ok();
        let set = replicas(node).await;
        assert_eq!(set["leader"], node.id());
        assert_eq!(set["members"].as_array().unwrap().len(), count, "{set}");
        assert_eq!(orders(a).await, 1);
    };
    declare(&mesh, a, "replicas = 3\non = { n = [\"a\", \"b\", \"c\"] }").await;
    first_order(a).await;
    let refused = a.verb(["store", "mv", STORE, "--to", "d"]).await.refused();
    assert!(refused.contains("does not carry the labels"), "{refused}");

    declare(&mesh, a, "").await;
    move_to(d, 1).await;
    let listed = a.verb(["store", "ls", "--json"]).await.ok();
    assert!(listed.contains("\"home\"") && !listed.contains("\"replica\""), "{listed}");

    declare(&mesh, a, "replicas = 3").await;
    move_to(b, 3).await;
}

#[tokio::test]
async fn new_stores_replaces_a_moved_group_only_after_its_node_is_revoked() {
    let mesh = TestMesh::new().await;
    let [a, mut b] = start(&mesh, ["a", "b"]).await;
    declare(&mesh, &a, "replicas = 1\non = { n = \"a\" }").await;
    first_order(&a).await;
    declare(&mesh, &a, "replicas = 1\non = { n = \"b\" }").await;
    assert_eq!(replicas(&a).await["leader"], b.id());

    declare(&mesh, &a, "replicas = 1").await;
    let manifest = mesh.folder().join("app.toml");
    let key = mesh.key().to_str().unwrap();
    let anew = ["apply", "--new-stores", manifest.to_str().unwrap()];
    a.verb(anew).await.ok();
    assert_eq!(orders(&a).await, 1);

    b.kill();
    a.verb(["revoke", b.id(), "--abandon-stores", "--key", key]).await.ok();
    a.verb(anew).await.ok();
    sql(&a, "CREATE TABLE IF NOT EXISTS orders (id INTEGER PRIMARY KEY, receipt)").await;
    assert_eq!(orders(&a).await, 0);
}

#[tokio::test]
async fn replicas_move_off_their_leader_and_swap_with_their_tiebreaker() {
    let mesh = TestMesh::new().await;
    let mut nodes = start(&mesh, ["a", "b", "c", "d"]).await;
    let place = async |one: &TestNode, other: &TestNode, tiebreaker: &TestNode| {
        let settings = format!(
            "replicas = 2\non = {{ n = {:?} }}\ntiebreaker = {{ n = {:?} }}",
            [one.name(), other.name()],
            tiebreaker.name()
        );
        declare(&mesh, one, &settings).await;
        let set = replicas(one).await;
        let members = set["members"].as_array().unwrap();
        let is_tiebreaker = |node: &TestNode| {
            members.iter().find(|it| it["node"] == node.id()).map(|it| it["role"] == "tiebreaker")
        };
        let roles = [one, other, tiebreaker].map(is_tiebreaker);
        assert_eq!((members.len(), roles), (3, [false, false, true].map(Some)), "{set}");
    };
    place(&nodes[0], &nodes[1], &nodes[2]).await;
    first_order(&nodes[0]).await;
    let leader = replicas(&nodes[0]).await["leader"].take();
    nodes.sort_by_key(|node| leader != node.id());

    let [former, staying, c, d] = &nodes;
    place(staying, d, c).await;
    staying.has_logged(&format!("{} is now the leader of", staying.name())).await;
    former.has_logged(&format!("{} is handing `{STORE}` over to", former.name())).await;
    former.has_logged("no longer selects the leader's node").await;
    staying.has_logged("the previous leader has handed over").await;
    place(staying, c, d).await;
    staying.has_logged("no longer selects that node for its role").await;
    assert_eq!(orders(c).await, 1);
}

#[tokio::test]
async fn two_replicas_with_different_damaged_pages_repair_each_other() {
    use std::os::unix::fs::FileExt as _;

    let mesh = TestMesh::new().await;
    let nodes = start(&mesh, ["a", "b"]).await;
    declare(&mesh, &nodes[0], "").await;
    first_order(&nodes[0]).await;
    declare(&mesh, &nodes[0], "replicas = 2\nduring_partition = \"majority\"").await;
    identical(&nodes).await;
    let receipt = "SELECT hex(receipt) FROM orders";
    let before = sql(&nodes[0], receipt).await;

    for (node, offset) in nodes.iter().zip([30_000, 70_000]) {
        let path = folder(node).join("default/data.sqlite");
        let database = fs::File::options().write(true).open(path).unwrap();
        database.write_all_at(b"damaged", offset).unwrap();
    }
    eventually("the check finds no more damage", PATIENCE, async || {
        let answer = nodes[0].verb(["store", "check", "shop"]).await;
        holds(answer.code == Some(0), answer)
    })
    .await;

    identical(&nodes).await;
    for node in &nodes {
        node.has_logged("repaired damage in `shop/orders`").await;
    }
    assert!(sql(&nodes[1], receipt).await == before);
}

/// Starts a node whose only replica has lost most of its database, which its log can't supply.
async fn with_a_truncated_only_replica(mesh: &TestMesh) -> TestNode {
    let node = mesh.node("a").start().await;
    declare(mesh, &node, "replicas = 1").await;
    first_order(&node).await;
    let stamp = folder(&node).join(".replica/stamp");
    eventually("the files are stamped", PATIENCE, async || holds(stamp.exists(), &stamp)).await;
    for id in 2..=3 {
        let before = fs::read(&stamp).unwrap();
        insert(&node, id).await;
        flushed(&stamp, &before).await;
    }

    let path = folder(&node).join("default/data.sqlite");
    fs::File::options().write(true).open(path).unwrap().set_len(8192).unwrap();
    node
}

#[tokio::test]
async fn an_only_replica_with_a_truncated_database_is_repaired() {
    let mesh = TestMesh::new().await;
    let mut node = with_a_truncated_only_replica(&mesh).await;
    node.verb(["store", "repair", STORE, "--yes"]).await.ok();
    assert!(folder(&node).join(".damaged").exists());
    first_order(&node).await;
    assert_eq!(orders(&node).await, 1);

    // The check of a stopped node notices missing files.
    let stamp = folder(&node).join(".replica/stamp");
    for id in 2..=3 {
        let before = fs::read(&stamp).unwrap();
        insert(&node, id).await;
        flushed(&stamp, &before).await;
    }
    node.stop(PATIENCE).await;
    fs::remove_dir_all(folder(&node)).unwrap();
    let answer = node.verb(["store", "check"]).await;
    assert!(answer.code != Some(0) && format!("{answer:?}").contains("is missing"), "{answer:?}");
}

#[tokio::test]
async fn a_repair_ends_although_its_command_is_interrupted() {
    let mesh = TestMesh::new().await;
    let node = with_a_truncated_only_replica(&mesh).await;

    let mut repair = node.command(["store", "repair", STORE, "--yes"]).spawn().unwrap();
    node.has_logged("closed for a repair").await;
    repair.kill().await.unwrap();

    first_order(&node).await;
    assert_eq!(orders(&node).await, 1);
}

#[tokio::test]
async fn checks_during_a_repair_do_not_undo_it() {
    let mesh = TestMesh::new().await;
    let node = with_a_truncated_only_replica(&mesh).await;

    // Each check sees that the repair has set the database aside, and asks for the replica to be loaded again.
    let checks = async {
        loop {
            node.verb(["store", "check", "shop"]).await;
        }
    };
    tokio::select! {
        repaired = node.verb(["store", "repair", STORE, "--yes"]) => repaired.ok(),
        never = checks => never,
    };

    first_order(&node).await;
    assert_eq!(orders(&node).await, 1);
}

#[tokio::test]
async fn a_repair_after_a_crash_applies_the_log_to_the_sound_databases() {
    let mesh = TestMesh::new().await;
    let mut node = mesh.node("a").start().await;
    declare(&mesh, &node, "").await;
    first_order(&node).await;

    // The command line creates no second database.
    node.kill();
    let archive = folder(&node).join("archive");
    fs::create_dir(&archive).unwrap();
    for file in fs::read_dir(folder(&node).join("default")).unwrap().flatten() {
        fs::copy(file.path(), archive.join(file.file_name())).unwrap();
    }
    node.restart().await;

    declare(&mesh, &node, "replicas = 1").await;
    identical(std::slice::from_ref(&node)).await;
    first_order(&node).await;
    node.verb(["sql", STORE, "--database", "archive", "CREATE TABLE old (id)"]).await.ok();
    let acknowledged = crash_with_an_order_only_in_the_log(&mut node).await;

    fs::remove_dir_all(archive).unwrap();
    restart_and_repair(&mut node).await;
    assert_eq!(orders(&node).await, acknowledged);
}

#[tokio::test]
async fn an_only_replica_with_a_damaged_log_continues_after_a_repair() {
    let mesh = TestMesh::new().await;
    let mut node = mesh.node("a").start().await;
    declare(&mesh, &node, "replicas = 1").await;
    first_order(&node).await;
    let acknowledged = crash_with_an_order_only_in_the_database(&mesh, &mut node).await;
    damage_last_entry(&node.data().join("state.redb"));
    continues_without_its_last_order(node, acknowledged).await;
}

#[tokio::test]
async fn a_backup_right_after_a_write_has_the_replica_flush_it_first() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    declare(&mesh, &node, "replicas = 1").await;
    first_order(&node).await;
    let unflushed = folder(&node).join("default/data.sqlite-unflushed");
    eventually("the first flush", PATIENCE, async || holds(!unflushed.exists(), &unflushed)).await;

    insert(&node, 2).await;
    eventually("the order is applied", PATIENCE, async || {
        holds(file(&node).is_some_and(|bytes| bytes.len() > 200_000), "the file is short")
    })
    .await;
    node.verb(["backup", mesh.folder().join("backup").to_str().unwrap()]).await.ok();
    assert!(!unflushed.exists());
}

#[tokio::test]
async fn an_only_replica_with_a_lost_tail_continues_after_a_repair() {
    let mesh = TestMesh::new().await;
    let mut node = mesh.node("a").start().await;
    declare(&mesh, &node, "replicas = 1").await;
    first_order(&node).await;
    let acknowledged = crash_with_an_order_only_in_the_log(&mut node).await;
    fs::remove_file(node.data().join("state.redb.tail")).unwrap();
    continues_without_its_last_order(node, acknowledged).await;
}

async fn continues_without_its_last_order(mut node: TestNode, acknowledged: u32) {
    node.restart().await;
    node.has_logged("has no usable log").await;
    let found = node.verb(["store", "check", "shop"]).await;
    assert!(found.stdout.contains("wattle store repair shop/orders"), "{found:?}");
    let repaired = node.verb(["store", "repair", STORE, "--yes"]).await.ok();
    assert!(repaired.contains("its last writes may be missing"), "{repaired}");
    assert_eq!(orders(&node).await, acknowledged - 1);

    insert(&node, acknowledged).await;
    node.restart().await;
    assert_eq!(orders(&node).await, acknowledged);
    node.verb(["store", "check"]).await.ok();
}

#[tokio::test]
async fn a_damaged_log_is_reported_with_a_remedy_if_the_second_replica_has_never_joined() {
    let mesh = TestMesh::new().await;
    let mut node = mesh.node("a").start().await;
    declare(&mesh, &node, "replicas = 2\nduring_partition = \"majority\"").await;
    first_order(&node).await;
    let acknowledged = crash_with_an_order_only_in_the_database(&mesh, &mut node).await;
    damage_last_entry(&node.data().join("state.redb"));

    node.restart().await;
    node.has_logged("has no usable log").await;
    for words in [&["store", "check", "shop"][..], &["store", "repair", STORE, "--yes"]] {
        let answer = node.verb(words).await;
        let names_remedy = format!("{answer:?}").contains("apply it with `replicas = 1`");
        assert!(answer.code == Some(1) && names_remedy, "{answer:?}");
    }

    let text = "app = \"shop\"\n[provider.orders]\ncontract = \"wattle:sql\"\nreplicas = 1\n";
    let manifest = mesh.write("app.toml", text);
    node.verb(["apply", manifest.to_str().unwrap(), "--wait", "0"]).await.ok();
    node.verb(["store", "repair", STORE, "--yes"]).await.ok();
    assert_eq!(orders(&node).await, acknowledged - 1);
}

/// Adds orders to the first, and leaves the files as a power cut before the last flush does. Returns the number of orders.
async fn crash_with_an_order_only_in_the_log(node: &mut TestNode) -> u32 {
    crash_before_a_flush(node, async |_, _| {}).await
}

/// The same, after another write has moved that order from the database's tail into the database.
async fn crash_with_an_order_only_in_the_database(mesh: &TestMesh, node: &mut TestNode) -> u32 {
    crash_before_a_flush(node, async |node, count| {
        let text =
            format!("app = \"other-{count}\"\n[provider.keys]\ncontract = \"wasi:keyvalue\"\n");
        let manifest = mesh.write("other.toml", &text);
        node.verb(["apply", manifest.to_str().unwrap(), "--wait", "0"]).await.ok();
    })
    .await
}

/// `meanwhile` runs between the last order and the crash, with the number of the attempt.
async fn crash_before_a_flush(node: &mut TestNode, meanwhile: impl AsyncFn(&TestNode, u32)) -> u32 {
    let stamp = folder(node).join(".replica/stamp");
    let database = folder(node).join("default");
    insert(node, 2).await;
    for count in 2..20_u32 {
        eventually("all orders are flushed", PATIENCE, async || {
            let has_all = file(node).is_some_and(|bytes| bytes.len() > count as usize * 100_000);
            let is_flushed = !database.join("data.sqlite-unflushed").exists();
            holds(has_all && is_flushed && stamp.exists(), count)
        })
        .await;
        let paths = ["data.sqlite", "checksums"].map(|name| database.join(name));
        let files = paths.map(|path| (fs::read(&path).unwrap(), path));
        let before = fs::read(&stamp).unwrap();

        insert(node, count + 1).await;
        meanwhile(node, count).await;
        node.kill();
        // The log drops an entry only after a new stamp.
        if fs::read(&stamp).unwrap() == before {
            files.iter().for_each(|(bytes, path)| fs::write(path, bytes).unwrap());
            return count + 1;
        }
        node.restart().await;
    }
    panic!("every order was flushed before the crash");
}

/// Gives the last entry of the log in the database at `path` a page of its own, and damages that.
fn damage_last_entry(path: &Path) {
    use redb::ReadableTable as _;

    let database = redb::Database::open(path).unwrap();
    let transaction = database.begin_write().unwrap();
    let logs = redb::TableDefinition::<&str, &[u8]>::new("replicas");
    let mut table = transaction.open_table(logs).unwrap();
    let keys = table.iter().unwrap().map(|row| row.unwrap().0.value().to_owned());
    let last = keys.filter(|key| key.contains("\0e")).max().unwrap();
    table.insert(last.as_str(), "last-entry;".repeat(1000).as_bytes()).unwrap();
    drop(table);
    transaction.commit().unwrap();
    drop(database);

    crate::damage::replace(path, b"last-entry;", b"?????");
}
