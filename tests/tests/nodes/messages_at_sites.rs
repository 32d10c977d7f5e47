//! Messages between an office and its shops, and through an outage of the subscriber's store.

use serde_json::Value;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

/// Waits until `node` has handled exactly `count` durable messages since its start.
async fn has_handled(node: &TestNode, count: u64) {
    eventually(&format!("{} has handled {count}", node.name()), PATIENCE, async || {
        let handled = node.metrics().await.counter("messages_handled");
        holds(handled == count, handled)
    })
    .await;
}

/// Waits until the command prints all `parts`.
async fn prints(node: &TestNode, command: &[&str], parts: &[&str]) {
    eventually(&format!("{command:?} prints {parts:?}"), PATIENCE, async || {
        let text = node.verb(command.iter().copied()).await.ok();
        holds(parts.iter().all(|part| text.contains(part)), text.clone())
    })
    .await;
}

/// Waits until the queue of `node` for the shop `cell` has `count` messages that are `field`.
async fn queue_has(node: &TestNode, cell: &str, field: &str, count: u64) {
    eventually(&format!("{count} for {cell} are {field}"), PATIENCE, async || {
        let listed: Value = node.verb(["outbox", "--here", "--json"]).await.json();
        let mut queues = listed["groups"].as_array().unwrap().iter();
        let queue = queues.find(|queue| queue.to_string().contains(&format!("cell={cell}")));
        holds(queue.map_or(0, |queue| queue[field].as_u64().unwrap()) == count, &listed)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_shop_gets_its_own_messages_and_the_office_operates_all_outboxes() {
    let mesh = TestMesh::new().await;
    let till = |name| {
        mesh.node(name).label("cell", name).label("role", "till").args(["--outbox-tries", "1"])
    };
    let nodes = [mesh.node("office").label("cell", "hq"), till("north"), till("south")];
    let [mut office, north, mut south] = Up::start_all(nodes).await;
    meet(&[&office, &north, &south], PATIENCE).await;
    let per_cell = |heading: &str| format!("{heading}\non = {{ role = \"till\" }}\nper = \"cell\"");
    let manifest = ManifestText::of_example("messages")
        .with("[component.announcer]", &per_cell("[component.announcer]"))
        .with("[component.ledger]", &per_cell("[component.ledger]"))
        .with("[provider.news]", "[provider.news]\nkeep = \"90d\"\nmax_messages = 2")
        .on("provider.book", "office");
    office.apply(&manifest.write(&mesh, "messages.toml").await).await.ok();
    office.sees_running("messages/ledger", &[&north, &south]).await;
    office.sees_running("messages/announcer", &[&north, &south]).await;
    let key = mesh.admin(&office).await.display().to_string();
    let signed = |command: &[&'static str]| [command, &["--operator-key", key.as_str()]].concat();

    // A shop's message stays there, also when its handler refuses it.
    for text in ["sale", "refuse always"] {
        north
            .call("messages/announcer", "keep", &format!("\"notes.a\", \"{text}\""))
            .await
            .unwrap();
    }
    has_handled(&north, 1).await;
    let parked = ["messages/messages:cell=north", "told to: refuse always"];
    prints(&office, &signed(&["outbox", "parked"]), &parked).await;
    prints(&office, &signed(&["outbox", "parked", "--cell", "south"]), &["nothing is parked\n"])
        .await;
    let retried = office.verb(signed(&["outbox", "retry", "messages"])).await.ok();
    assert_eq!(retried, "1 of messages/messages tried again\n");
    north
        .written("outbox-changed", |entry| {
            entry["change"] == "retry" && entry["operator"].is_string()
        })
        .await;

    office.verb(["publish", "notes.a", "live", "--cell", "south"]).await.ok();
    eventually("the live message is handled", PATIENCE, async || {
        let entries = south.call("messages/ledger", "entries", "1, 9").await;
        holds(entries.as_ref().is_ok_and(|entries| entries.contains("- notes.a live")), entries)
    })
    .await;
    let typo = office.verb(["publish", "notes.a", "x", "--cell", "sout"]).await.refused();
    assert!(typo.contains("no known node at cell=sout"), "{typo}");
    has_handled(&south, 0).await;

    // An office that has just started skips no shop, and an absent one holds up no other.
    south.kill();
    assert!(office.stop(PATIENCE).await.success());
    office.restart().await;
    for price in ["one", "two"] {
        office.verb(["publish", "notes.price", price, "--durable"]).await.ok();
    }
    has_handled(&north, 3).await;

    // The absent shop has filled the queue. Only its own messages are refused, and its oldest gives way to the others'.
    let for_south = ["publish", "notes.price", "south", "--durable", "--cell", "south"];
    let full = office.verb(for_south).await.refused();
    assert!(full.contains("the queue of `messages/news` on this node is full"), "{full}");
    queue_has(&office, "north", "waiting", 0).await;
    office.verb(["publish", "notes.price", "three", "--durable"]).await.ok();
    has_handled(&north, 4).await;
    queue_has(&office, "south", "expired", 1).await;
    let waiting = [
        "messages/messages:cell=south",
        "its oldest messages expire to make room",
        "(site south) could not be asked",
    ];
    prints(&office, &signed(&["outbox"]), &waiting).await;
    let listed: Value = office.verb(signed(&["outbox", "--json"])).await.json();
    assert!(
        listed["complete"] == false && listed["unanswered"][0]["node"] == south.id(),
        "{listed}"
    );
    let missed = office.verb(signed(&["outbox", "retry", "messages"])).await.refused();
    assert!(missed.contains("not all nodes have confirmed"), "{missed}");
    south.restart().await;
    has_handled(&south, 2).await;
    let entries = south.call("messages/ledger", "entries", "1, 99").await.unwrap();
    let received =
        ["one", "two", "three"].map(|price| entries.matches(&format!("price {price}")).count());
    assert_eq!(received, [1, 2, 2], "both shops write into one book: {entries}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_waits_for_its_handlers_store_without_using_up_a_try() {
    let mesh = TestMesh::new().await;
    let nodes = [mesh.node("till").args(["--outbox-tries", "1"]), mesh.node("home")];
    let [till, mut home] = Up::start_all(nodes).await;
    meet(&[&till, &home], PATIENCE).await;
    let manifest = ManifestText::of_example("messages")
        .on("component.announcer", "till")
        .on("component.ledger", "till")
        .on("provider.book", "home");
    till.run(&manifest.write(&mesh, "messages.toml").await, "messages/ledger", &till).await;
    assert!(home.stop(PATIENCE).await.success());
    till.verb(["publish", "notes.a", "sale", "--durable"]).await.ok();
    prints(&till, &["outbox"], &["a dependency is unavailable: ", "messages/book"]).await;
    home.restart().await;
    has_handled(&till, 1).await;
    assert_eq!(till.metrics().await.counter("messages_parked"), 0);
    till.verb(["publish", "notes.a", "refuse always", "--durable"]).await.ok();
    prints(&till, &["outbox", "parked"], &["told to: refuse always"]).await;
}
