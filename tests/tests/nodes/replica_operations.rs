//! What operators do when machines with replicas fail: replace one, restore one, and take a store over.

use std::ffi::OsStr;

use serde_json::Value;
use wattle_tests::http::get;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{COMPILE_TIMEOUT, PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up, command};

const STORE: &str = "counter/counts";

/// The nodes find each other only through the office.
const NO_DISCOVERY: [&str; 3] = ["--no-mdns", "--host-directory", "off"];

/// A counter on all nodes that `place` selects, whose store has `replicas`.
fn counter(place: &str, replicas: &str) -> ManifestText {
    ManifestText::of_example("counter")
        .with("replicas = 1", &format!("replicas = \"all\"\n{place}"))
        .with("[provider.counts]", &format!("[provider.counts]\n{place}\n{replicas}"))
}

/// The number of the next visit that succeeds.
async fn visit(node: &TestNode) -> u64 {
    eventually(&format!("{} counts", node.name()), PATIENCE, async || {
        let answer = get(node.http().await, "a", "/").await;
        if answer.status == 200 { Ok(answer.number()) } else { Err(format!("{answer:?}")) }
    })
    .await
}

/// Waits until `node` reports exactly these `members`, all up to date, and returns the replicas.
async fn complete(node: &TestNode, members: &[&TestNode]) -> Value {
    eventually("the store has all its replicas", PATIENCE, async || {
        let set = node.api("/v1/stores").await[0]["replication"].take();
        let all = set["members"].as_array().cloned().unwrap_or_default();
        let is_member =
            |node: &&TestNode| all.iter().any(|one| one["node"] == node.id() && one["lag"] == 0);
        let is_it = all.len() == members.len() && members.iter().all(is_member);
        if is_it && set["complete"] == true { Ok(set) } else { Err(set.to_string()) }
    })
    .await
}

/// Waits until the status of the app on `node` has all these `parts`.
async fn reports(node: &TestNode, parts: &[&str]) {
    eventually(&format!("the status has {parts:?}"), PATIENCE, async || {
        let status = node.verb(["status", "counter"]).await.ok();
        holds(parts.iter().all(|part| status.contains(part)), status)
    })
    .await;
}

#[tokio::test]
async fn a_shop_replaces_its_founding_till_and_takes_over_when_it_also_loses_its_line() {
    let mesh = TestMesh::new().await;
    let mut office = mesh.node("office").label("cell", "hq").discovery(NO_DISCOVERY).start().await;
    let address = office.nodes().await.get(office.id()).unwrap().addresses[0].clone();
    let flags = ["--uses", "2", "--labels", "cell=east,role=till", "--join", &address];
    let plain = mesh.invite(flags).await;
    let till = |name, token| mesh.node(name).invited(token).discovery(NO_DISCOVERY).http();
    let mut tills = Up::start_all(["till-1", "till-2"].map(|name| till(name, &plain.token))).await;
    eventually("the office reaches both tills", PATIENCE, async || {
        let nodes = office.nodes().await;
        let is_alive =
            |till: &TestNode| nodes.get(till.id()).is_some_and(|it| it.status == "alive");
        holds(tills.iter().all(is_alive), nodes)
    })
    .await;
    let place = "on = { role = \"till\" }\nper = \"cell\"";
    let app = counter(place, "replicas = 2\ntiebreaker = { cell = \"hq\" }");
    let app = app.write(&mesh, "app.toml").await;
    office.apply(&app).await.ok();
    let set = office.api("/v1/stores").await[0]["replication"].take();
    assert!(set["complete"] == true && set["members"][2]["role"] == "tiebreaker", "{set}");
    assert_eq!(visit(&tills[0]).await, 1);

    tills.sort_by_key(|till| set["leader"] != till.id());
    let [mut dead, mut other] = tills;
    let refused = other.verb(["store", "take-over", STORE, "--yes"]).await.refused();
    assert!(refused.contains("as its leader"), "{refused}");
    let (old, data) = (dead.id().to_owned(), office.data().display().to_string());
    let replaces = ["--replaces", &old, "--data", &data, "--labels", "name=till-3"];
    let key = mesh.key().to_str().unwrap();
    let refused =
        command::wattle([&["invite", "--key", key][..], &replaces].concat()).await.refused();
    assert!(refused.contains("is alive"), "{refused}");

    dead.kill();
    assert!(visit(&other).await >= 2);
    reports(&office, &["serving (!)", "there are replicas on"]).await;
    let folder = mesh.folder().join("refused").display().to_string();
    let up = ["up", "--invite", &plain.token, "--replaces", &old, "--data", &folder];
    let refused = command::wattle(up).await.refused();
    assert!(refused.contains("only an admin may revoke"), "{refused}");
    let invite = eventually("the office has lost the till", PATIENCE, async || {
        let answer = command::wattle([&["invite", "--key", key][..], &replaces].concat()).await;
        if answer.stdout.is_empty() { Err(answer.stderr) } else { Ok(answer.ok()) }
    })
    .await;
    let mut new = till("till-3", invite.trim()).args(["--replaces", &old]).start().await;
    let marker = new.data().join("replaces");
    eventually("it restarts", PATIENCE, async || holds(marker.exists(), &marker)).await;
    new.ready().await;
    complete(&office, &[&office, &other, &new]).await;
    // The store's founder is revoked now.
    office.apply(&app).await.ok();
    let count = visit(&new).await;
    complete(&new, &[&office, &other, &new]).await;

    office.kill();
    other.kill();
    reports(&new, &["failing", "no quorum", "take-over counter/counts --cell east"]).await;
    let refused = new.verb(["kv", "ls", STORE]).await.refused();
    assert!(refused.contains("wattle store take-over"), "{refused}");
    let refused = new.verb(["store", "take-over", STORE]).await.refused();
    assert!(refused.contains("are lost") && refused.contains("--yes"), "{refused}");
    new.verb(["store", "take-over", STORE, "--yes"]).await.ok();
    assert_eq!(visit(&new).await, count + 1);
    new.written("store-accessed", |entry| entry["operation"] == "take-over").await;
}

#[tokio::test]
async fn a_restored_replica_is_repaired_and_a_take_over_fences_the_old_majority() {
    let mesh = TestMesh::new().await;
    let [mut a, mut b, mut c] =
        Up::start_all(["a", "b", "c"].map(|name| mesh.node(name).http())).await;
    meet(&[&a, &b, &c], PATIENCE).await;
    a.apply(&counter("", "replicas = 3").write(&mesh, "app.toml").await).await.ok();
    assert_eq!(visit(&a).await, 1);
    let backup = mesh.folder().join("backup");
    c.verb([OsStr::new("backup"), backup.as_os_str()]).await.ok();
    assert_eq!([visit(&b).await, visit(&c).await], [2, 3]);

    c.kill();
    std::fs::remove_dir_all(c.data()).unwrap();
    c.verb([OsStr::new("restore"), backup.as_os_str()]).await.ok();
    c.restart().await;
    complete(&c, &[&a, &b, &c]).await;
    a.verb(["store", "check", "counter"]).await.ok();
    // A backup has no compiled code.
    c.sees_running_within("counter/counter", &[&a, &b, &c], COMPILE_TIMEOUT).await;

    c.kill();
    assert!(visit(&a).await >= 4);
    a.kill();
    b.kill();
    c.restart().await;
    c.verb(["store", "take-over", STORE, "--yes"]).await.ok();
    assert_eq!([visit(&c).await, visit(&c).await], [4, 5], "it had the writes after its backup");

    a.restart().await;
    b.restart().await;
    assert_eq!(complete(&c, &[&a, &b, &c]).await["generation"], 1);
    assert_eq!(visit(&a).await, 6);
    let rows: Vec<Value> = c.verb(["store", "ls", "--json"]).await.json();
    assert_eq!(rows.iter().filter(|row| row["state"] == "fenced").count(), 2, "{rows:#?}");
}

#[tokio::test]
async fn no_replica_is_deleted_while_another_is_away_and_a_revoked_node_takes_nothing_over() {
    let mesh = TestMesh::new().await;
    let [a, b, mut c] = Up::start_all(["a", "b", "c"].map(|name| mesh.node(name))).await;
    meet(&[&a, &b, &c], PATIENCE).await;
    let store = |name, mode| {
        format!(
            "[provider.{name}]\ncontract = \"wasi:keyvalue\"\nreplicas = 3\nduring_partition = \"{mode}\"\n"
        )
    };
    let app =
        format!("app = \"shop\"\n{}{}", store("stock", "majority"), store("prices", "each-side"));
    a.apply(&mesh.write("app.toml", app)).await.ok();
    let stores = ["shop/stock", "shop/prices"];
    for store in stores {
        a.verb(["kv", "put", store, "tea", "1"]).await.ok();
    }
    eventually("all nodes announce both stores", PATIENCE, async || {
        let apps = a.api("/v1/apps").await["apps"][0]["providers"].take();
        let has_all = |at: usize| apps[at]["replicas"].as_array().is_some_and(|all| all.len() == 3);
        holds(has_all(0) && has_all(1), &apps)
    })
    .await;

    c.kill();
    a.verb(["rm", "shop"]).await.ok();
    for store in stores {
        eventually("the deletion is refused", PATIENCE, async || {
            let refused = a.verb(["store", "rm", store, "--yes"]).await.refused();
            holds(refused.contains("would bring the data back"), refused)
        })
        .await;
    }
    a.verb(["revoke", c.id(), "--key", mesh.key().to_str().unwrap()]).await.ok();
    for store in stores {
        eventually("the store is deleted", PATIENCE, async || {
            let answer = a.verb(["store", "rm", store, "--yes"]).await;
            holds(answer.code == Some(0) && answer.stdout.lines().count() == 2, answer)
        })
        .await;
    }

    c.restart().await;
    eventually("it reports its revocation", PATIENCE, async || {
        let status = c.verb(["status", "shop"]).await.ok();
        holds(status.contains("the node was revoked"), status)
    })
    .await;
    let refused = c.verb(["store", "take-over", "shop/stock", "--yes"]).await.refused();
    assert!(refused.contains("this node was revoked"), "{refused}");
}

#[tokio::test]
async fn the_store_of_a_shop_is_not_deleted_while_its_tills_are_away_and_not_revoked() {
    let mesh = TestMesh::new().await;
    let office = mesh.node("office").label("cell", "hq");
    let till = |name| mesh.node(name).label("cell", "east").label("role", "till").http();
    let [office, mut one, mut other] = Up::start_all([office, till("one"), till("other")]).await;
    meet(&[&office, &one, &other], PATIENCE).await;
    let place = "on = { role = \"till\" }\nper = \"cell\"";
    let app = counter(place, "replicas = 2\ntiebreaker = { cell = \"hq\" }");
    office.apply(&app.write(&mesh, "app.toml").await).await.ok();
    assert_eq!(visit(&one).await, 1);
    complete(&office, &[&office, &one, &other]).await;

    // A shop that is only cut off would go on writing to a store that no longer exists.
    one.kill();
    other.kill();
    office.verb(["rm", "counter"]).await.ok();
    let remove = async || office.verb(["store", "rm", STORE, "--cell", "east", "--yes"]).await;
    eventually("the deletion is refused", PATIENCE, async || {
        let refused = remove().await.refused();
        holds(refused.contains("would bring the data back"), refused)
    })
    .await;

    for till in [&one, &other] {
        office.verb(["revoke", till.id(), "--key", mesh.key().to_str().unwrap()]).await.ok();
    }
    let deleted = remove().await.ok();
    assert!(deleted.starts_with(&format!("deleted {STORE} on ")), "the tiebreaker's: {deleted}");
    let rows: Vec<Value> = office.verb(["store", "ls", "--json"]).await.json();
    assert_eq!(rows, [] as [Value; 0]);
}
