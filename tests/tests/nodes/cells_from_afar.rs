//! A shop as the office sees it: its nodes, files, failures and logs cross the cells.

use wattle_tests::http::get;
use wattle_tests::manifest::ManifestText;
use wattle_tests::view::{Node, Nodes};
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

/// The nodes find each other only through the address in their invitation.
const NO_DISCOVERY: [&str; 3] = ["--no-mdns", "--host-directory", "off"];

async fn seen(by: &TestNode, node: &TestNode, status: &str) -> Node {
    eventually(&format!("{} is {status}", node.name()), PATIENCE, async || {
        let nodes = by.nodes().await;
        let found = nodes.get(node.id()).filter(|node| node.status == status);
        found.filter(|node| node.labels.contains_key("name")).cloned().ok_or(format!("{nodes:?}"))
    })
    .await
}

/// An office, and two tills that have joined it by one invitation.
async fn office_and_shop(mesh: &TestMesh) -> [TestNode; 3] {
    let office = mesh.node("office").label("cell", "hq").discovery(NO_DISCOVERY).start().await;
    let address = seen(&office, &office, "alive").await.addresses.remove(0);
    let flags = ["--uses", "2", "--labels", "cell=east,role=till", "--join", &address];
    let invite = mesh.invite(flags).await;
    let till = |name: &str| {
        mesh.node(name).args(["--name", name]).invited(&invite.token).discovery(NO_DISCOVERY).http()
    };
    let [one, two] = Up::start_all([till("till-1"), till("till-2")]).await;
    seen(&one, &two, "alive").await;
    seen(&two, &one, "alive").await;
    [office, one, two]
}

#[tokio::test]
async fn a_new_shop_fetches_a_file_once_and_its_logs_and_failures_reach_the_office() {
    let mesh = TestMesh::new().await;
    let [office, one, two] = office_and_shop(&mesh).await;
    let on_tills = "[component.counter]\non = { role = \"till\" }\nper = \"cell\"";
    let app = ManifestText::of_example("counter").with("replicas = 1", "replicas = 2");
    let app = app.with("[component.counter]", on_tills).on("provider.counts", "office");
    office.apply(&app.write(&mesh, "app.toml").await).await.ok();
    office.sees_running("counter/counter", &[&one, &two]).await;
    assert_eq!(office.metrics().await.counter("artifacts_served"), 1);

    let http = one.http().await;
    assert_eq!(get(http, "a", "/tea").await.status, 200);
    let logs = office.verb(["logs", "--cell", "east"]).await.ok();
    assert!(logs.contains("till-1") && logs.contains("tea is now 1"), "{logs}");
    assert_eq!(office.verb(["logs", "counter", "--cell", "hq"]).await.ok(), "");
    let unknown = office.verb(["logs", "counter", "--cell", "west"]).await.refused();
    assert!(unknown.contains("east, hq"), "{unknown}");
    let table = office.verb(["nodes", "--cell", "east"]).await.ok();
    assert!(table.contains(&http.to_string()) && !table.contains(office.id()), "{table}");
    assert!(!table.contains("wattle."), "{table}");

    let address = seen(&office, &office, "alive").await.addresses.remove(0);
    let west = mesh.node("west").label("cell", "west").label("role", "till").trusting_nobody();
    let west = west.discovery(NO_DISCOVERY).args(["--join", &address]).start().await;
    eventually("the office knows why it fails", PATIENCE, async || {
        let apps = office.apps().await;
        let why = apps.component("counter/counter").and_then(|one| one.failing.get(west.id()));
        holds(why.is_some_and(|why| why.contains("trust")), &apps)
    })
    .await;
}

#[tokio::test]
async fn a_dead_till_stays_listed_with_its_last_contact_and_one_that_stops_has_left() {
    let mesh = TestMesh::new().await;
    let [mut office, mut one, mut two] = office_and_shop(&mesh).await;
    assert_eq!(seen(&office, &one, "alive").await.last_contact, None);
    seen(&office, &two, "alive").await;
    two.kill();
    let lost = seen(&one, &two, "unreachable").await.last_contact.unwrap();
    assert!(seen(&office, &two, "unreachable").await.last_contact.is_some());

    // The last live node of the shop leaves, and the office forgets all that it has not saved.
    assert!(one.stop(PATIENCE).await.success());
    seen(&office, &one, "left").await;
    office.kill();
    office.restart().await;
    let dead = seen(&office, &two, "unreachable").await;
    assert!(dead.cell == "east" && dead.http.is_some(), "{dead:?}");
    assert!(dead.last_contact.is_some_and(|at| at >= lost), "{dead:?} before {lost}");
    let nodes: Nodes = office.nodes().await;
    assert_eq!(nodes.status(one.id()), "left", "{nodes:?}");
}
