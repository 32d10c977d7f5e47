//! Stores whose home is elected: one for each site, and one that is declared before its machine exists.

use serde_json::Value;
use wattle_tests::http::get;
use wattle_tests::manifest::ManifestText;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

const STORE: &str = "counter/counts";

/// The nodes find each other only through the office.
const NO_DISCOVERY: [&str; 3] = ["--no-mdns", "--host-directory", "off"];

/// A counter with a store for each cell that has tills.
fn chain() -> ManifestText {
    let per_cell = "on = { role = \"till\" }\nper = \"cell\"";
    ManifestText::of_example("counter")
        .with("replicas = 1", &format!("replicas = \"all\"\n{per_cell}"))
        .with("[provider.counts]", &format!("[provider.counts]\n{per_cell}"))
}

/// The office, and its address.
async fn office(mesh: &TestMesh) -> (TestNode, String) {
    let office = mesh.node("office").label("cell", "hq").discovery(NO_DISCOVERY).start().await;
    let address = office.nodes().await.get(office.id()).unwrap().addresses[0].clone();
    (office, address)
}

/// The number of the next visit that succeeds.
async fn visit(till: &TestNode) -> u64 {
    eventually(&format!("{} counts", till.name()), PATIENCE, async || {
        let answer = get(till.http().await, "a", "/").await;
        if answer.status == 200 { Ok(answer.number()) } else { Err(format!("{answer:?}")) }
    })
    .await
}

/// Waits until `node` lists an elected store for which `is_it` holds, and returns it.
async fn elected(node: &TestNode, what: &str, is_it: impl Fn(&Value) -> bool) -> Value {
    eventually(what, PATIENCE, async || {
        let all = node.api("/v1/stores").await;
        all.as_array().unwrap().iter().find(|one| is_it(one)).cloned().ok_or(all.to_string())
    })
    .await
}

fn has_problem(one: &Value, cell: &str, part: &str) -> bool {
    one["site"]["value"] == cell && one["problem"].as_str().is_some_and(|why| why.contains(part))
}

#[tokio::test]
async fn a_new_shop_gets_one_store_which_moves_within_it_and_outlives_its_app() {
    let mesh = TestMesh::new().await;
    let (office, address) = office(&mesh).await;
    let archive = "[provider.archive]\ncontract = \"wasi:keyvalue\"\non = { cell = \"east\" }\n";
    let path = chain().and(archive).write(&mesh, "app.toml").await.display().to_string();
    let said = office.verb(["apply", "--wait", "0", &path]).await.ok();
    assert!(said.contains("`counter/archive` waits for a node"), "{said}");

    let flags = ["--uses", "2", "--labels", "cell=east,role=till", "--join", &address];
    let invite = mesh.invite(flags).await;
    let till = |name| mesh.node(name).invited(&invite.token).discovery(NO_DISCOVERY).http();
    let [one, two] = Up::start_all([till("till-1"), till("till-2")]).await;
    assert_eq!([visit(&one).await, visit(&two).await], [1, 2]);
    let has_home = |one: &Value| one["problem"].is_null();
    elected(&office, "the archive has a home", |one| {
        one["store"] == "counter/archive" && has_home(one)
    })
    .await;
    let east =
        elected(&office, "east has a home", |one| one["store"] == STORE && has_home(one)).await;
    let other = if east["homes"][0] == one.id() { &two } else { &one };
    eventually("the office reaches both tills", PATIENCE, async || {
        let nodes = office.nodes().await;
        holds(
            [&one, &two]
                .iter()
                .all(|till| nodes.get(till.id()).is_some_and(|node| node.status == "alive")),
            nodes,
        )
    })
    .await;

    for (till, peer) in [(&one, &two), (&two, &one)] {
        eventually("the tills reach each other", PATIENCE, async || {
            let nodes = till.nodes().await;
            holds(nodes.get(peer.id()).is_some_and(|node| node.labels.contains_key("name")), nodes)
        })
        .await;
    }

    let said = office.verb(["store", "mv", STORE, "--to", other.id()]).await.ok();
    assert!(said.contains("moved counter/counts of cell=east to"), "{said}");
    assert_eq!([visit(&one).await, visit(&two).await], [3, 4]);
    let refused = office.verb(["store", "mv", STORE, "--to", office.id()]).await.refused();
    assert!(refused.contains("does not carry the labels"), "{refused}");
    eventually("only the new home has the store", PATIENCE, async || {
        let rows: Vec<Value> =
            office.verb(["store", "ls", "--cell", "east", "--json"]).await.json();
        let rows: Vec<&Value> = rows.iter().filter(|row| row["store"] == STORE).collect();
        holds(
            matches!(&*rows, [row] if row["node"] == other.id() && row["site"]["value"] == "east"),
            &rows,
        )
    })
    .await;

    let shared = ManifestText::of_example("counter").write(&mesh, "shared.toml").await;
    let refused = office.verb(["apply", shared.to_str().unwrap()]).await.refused();
    assert!(refused.contains("changing `per`"), "{refused}");
    office.verb(["rm", "counter"]).await.ok();
    for till in [&one, &two] {
        eventually("the shop has removed the app", PATIENCE, async || {
            let answer = get(till.http().await, "a", "/").await;
            holds(answer.status == 404, answer)
        })
        .await;
    }
    office.verb(["apply", "--wait", "0", "--at-once", &path]).await.ok();
    // `--wait 0` returns before the shop has the declaration, so the office stays until it has.
    let last = visit(&one).await.max(visit(&two).await);
    assert!(last > 5, "the count started again: {last}");
    drop(office);
    assert!(visit(&one).await > last);
}

#[tokio::test]
async fn a_relabelled_till_keeps_its_data_from_the_other_site_until_an_operator_assigns_it() {
    let mesh = TestMesh::new().await;
    let (office, address) = office(&mesh).await;
    let flags =
        |cell: &'static str| [&NO_DISCOVERY[..], &["--join", &address, "--label", cell]].concat();
    let till = |name| mesh.node(name).label("role", "till").discovery(flags("cell=north")).http();
    let path = chain().write(&mesh, "app.toml").await;
    office.verb(["apply", "--wait", "0", path.to_str().unwrap()]).await.ok();
    let mut first = till("first").start().await;
    assert_eq!([visit(&first).await, visit(&first).await], [1, 2]);
    let second = till("second").start().await;
    assert_eq!(visit(&second).await, 3);

    first.discover(flags("cell=south"));
    first.restart().await;
    let has_left = |one: &Value| has_problem(one, "north", "now belongs to another site");
    elected(&second, "north knows where its data is", has_left).await;
    elected(&office, "south waits", |one| has_problem(one, "south", "holds other data")).await;
    for till in [&first, &second] {
        assert_ne!(get(till.http().await, "a", "/").await.status, 200);
    }

    let assign = async |to: &TestNode, flags: &[&str]| {
        office.verb([&["store", "assign", STORE, "--to", to.id()], flags].concat()).await
    };
    eventually("an empty store needs a confirmation", PATIENCE, async || {
        let said = assign(&second, &[]).await.refused();
        holds(said.contains("starts empty") && said.contains("--yes"), said)
    })
    .await;
    assign(&second, &["--yes"]).await.ok();
    assert_eq!(visit(&second).await, 1);
    eventually("the use of its data needs a confirmation", PATIENCE, async || {
        let said = assign(&first, &["--cell", "south"]).await.refused();
        holds(said.contains("that it has") && said.contains("--yes"), said)
    })
    .await;
    assign(&first, &["--cell", "south", "--yes"]).await.ok();
    assert_eq!([visit(&first).await, visit(&second).await], [4, 2]);
}
