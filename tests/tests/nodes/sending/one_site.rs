//! Messages to one site.

use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

use super::{CREATE_SEEN, SEEN, becomes, try_in};

/// An office that sends commands to the tills of its shops, which reply.
pub(crate) const CHAIN: &str = r#"app = "chain"

[component.office]
wasm = "dispatcher.wasm"
on = { cell = "hq" }
uses = ["books", "commands"]

[component.till]
wasm = "dispatcher.wasm"
on = { role = "till" }
per = "cell"
uses = ["shop", "replies"]

[provider.books]
contract = "wattle:sql"
on = { cell = "hq" }

[provider.shop]
contract = "wattle:sql"
on = { role = "till" }
per = "cell"

[provider.commands]
contract = "wattle:messaging"
subjects = ["commands.>"]
outbox = "books"

[provider.replies]
contract = "wattle:messaging"
subjects = ["replies.>"]
outbox = "shop"

[[subscribe]]
component = "till"
subjects = ["commands.>"]
group = "tills"
inbox = "shop"

[[subscribe]]
component = "office"
subjects = ["replies.>"]
group = "office"
inbox = "books"
"#;

/// The subject and the body of a command whose handler notes `what`.
pub(crate) fn command(what: &str) -> String {
    format!("commands.a INSERT INTO seen VALUES ('{what}')")
}

pub(crate) async fn in_office(office: &TestNode, script: &str) -> String {
    try_in(office, "chain/office", script).await.unwrap()
}

async fn comes_to(office: &TestNode, id: &str, expected: &str) -> String {
    eventually(&format!("{id} is {expected}"), PATIENCE, async || {
        let outcome = in_office(office, &format!("outcome {id}")).await;
        holds(outcome.starts_with(expected), &outcome).map(|()| outcome)
    })
    .await
}

/// Starts the office and the shops `north` and `south`.
async fn chain(mesh: &TestMesh) -> [TestNode; 3] {
    let till = |name| mesh.node(name).label("cell", name).label("role", "till");
    let nodes = [mesh.node("office").label("cell", "hq"), till("north"), till("south")];
    let [office, north, south] = Up::start_all(nodes).await;
    meet(&[&office, &north, &south], PATIENCE).await;
    office.apply(&ManifestText::new(CHAIN).write(mesh, "chain.toml").await).await.ok();
    for (node, component) in [(&office, "office"), (&north, "till"), (&south, "till")] {
        eventually("the table is created", PATIENCE, async || {
            try_in(node, &format!("chain/{component}"), CREATE_SEEN).await
        })
        .await;
    }
    [office, north, south]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_reaches_only_its_site_and_its_sender_learns_the_outcome() {
    let mesh = TestMesh::new().await;
    let [office, north, mut south] = chain(&mesh).await;

    // The handler replies to the origin.
    let reply = "send $origin replies.a INSERT INTO seen VALUES ('reply')";
    let asked = in_office(&office, &format!("send north {}|{reply}", command("$origin"))).await;
    comes_to(&office, &asked, "Handled").await;
    becomes(&north, "chain/shop", SEEN, "hq").await;
    becomes(&office, "chain/books", SEEN, "reply").await;

    // A site has its new name, and its id.
    office.verb(["site", "rename", "south", "Old Town", "--yes"]).await.ok();
    for name in ["old_town", "south", "cell=south"] {
        in_office(&office, &format!("send {name} {}", command(name))).await;
    }
    in_office(&office, &format!("schedule-to Old_Town key +1 {}", command("later"))).await;
    becomes(&south, "chain/shop", SEEN, "old_town south cell=south later").await;
    for (message, expected) in [
        ("nrth commands.a", "cell=nrth: this node knows no machine at such a site"),
        ("New_Town commands.a", "no site is called `New Town`"),
        ("hq commands.a", "cell=hq: nothing there subscribes to it"),
    ] {
        let why = try_in(&office, "chain/office", &format!("send {message}")).await;
        let why = why.unwrap_err();
        assert!(why.contains("NotAllowed") && why.contains(expected), "{why}");
    }

    let lost =
        in_office(&office, &format!("begin; send north {}; roll-back", command("lost"))).await;
    comes_to(&office, &lost, "Unknown").await;
    let rejected = in_office(&office, "send north commands.a reject no such lane").await;
    assert!(comes_to(&office, &rejected, "Parked").await.contains("no such lane"));

    // A message waits for an absent site, until its deadline.
    assert!(south.stop(PATIENCE).await.success());
    let late = in_office(&office, &format!("send south,+1000 {}", command("late"))).await;
    let patient = in_office(&office, &format!("send south {}", command("patient"))).await;
    comes_to(&office, &late, "Expired").await;
    assert_eq!(in_office(&office, &format!("outcome {patient}")).await, "Waiting");
    south.restart().await;
    comes_to(&office, &patient, "Handled").await;
    becomes(&south, "chain/shop", SEEN, "old_town south cell=south later patient").await;
    becomes(&north, "chain/shop", SEEN, "hq").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_waits_while_its_site_has_no_instance_of_the_subscriber() {
    let mesh = TestMesh::new().await;
    let [office, north, south] = chain(&mesh).await;
    in_office(&office, &format!("schedule-to north key +86400000 {}", command("kept"))).await;

    let typo = ManifestText::new(CHAIN).with("role = \"till\"", "role = \"til\"");
    let typo = typo.write(&mesh, "chain.toml").await.display().to_string();
    office.verb(["apply", &typo, "--wait", "0"]).await.ok();
    eventually("the site has no instance", PATIENCE, async || {
        let sent = try_in(&office, "chain/office", "begin; send north commands.a; roll-back").await;
        holds(sent.as_ref().is_err_and(|why| why.contains("nothing there subscribes")), &sent)
    })
    .await;
    office.verb(["sql", "chain/books", "UPDATE wattle_outbox_later SET due = 0"]).await.ok();
    becomes(&office, "chain/books", "SELECT state FROM wattle_outbox_progress", "waiting").await;

    office.apply(&ManifestText::new(CHAIN).write(&mesh, "chain.toml").await).await.ok();
    becomes(&north, "chain/shop", SEEN, "kept").await;
    becomes(&south, "chain/shop", "SELECT count(*) FROM seen", "0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_closing_of_a_site_waits_for_its_scheduled_messages() {
    let mesh = TestMesh::new().await;
    let till = |name| mesh.node(name).label("cell", "north").label("role", "till");
    let nodes = [mesh.node("office").label("cell", "hq"), till("one"), till("other")];
    let [office, one, other] = Up::start_all(nodes).await;
    meet(&[&office, &one, &other], PATIENCE).await;
    let copied = "[provider.shop]\nreplicas = 2\ntiebreaker = { cell = \"hq\" }";
    let manifest = ManifestText::new(CHAIN).with("[provider.shop]", copied);
    office.apply(&manifest.write(&mesh, "chain.toml").await).await.ok();
    eventually("a message is scheduled", PATIENCE, async || {
        try_in(&one, "chain/till", "schedule key +86400000 replies.a SELECT 1").await
    })
    .await;

    let key = mesh.key().to_str().unwrap();
    let close = eventually("the site is closed", PATIENCE * 3, async || {
        let answer = office.verb(["site", "close", "north", "--yes", "--json", "--key", key]).await;
        holds(answer.stdout.contains("\"closed\""), answer)
    });
    let cancel = async {
        eventually("the site reports its message", PATIENCE * 2, async || {
            let machines = office.api("/v1/sites/north/machines").await.to_string();
            holds(machines.contains("messages are scheduled in the table"), machines)
        })
        .await;
        one.verb(["sql", "chain/shop", "DELETE FROM wattle_outbox_later"]).await.ok();
    };
    tokio::join!(close, cancel);
}
