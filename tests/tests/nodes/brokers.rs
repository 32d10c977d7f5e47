//! Messages over external brokers, which must be transparent to components.

use async_nats::jetstream::{self, stream};
use serde_json::Value;
use wattle_tests::manifest::ManifestText;
use wattle_tests::requirement::programs;
use wattle_tests::servers::{Server, mosquitto, nats};
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, ports};

const TEST: &str = "components_publish_and_handle_over_brokers_as_in_the_mesh";

/// The line of a messaging provider that tests replace with other settings.
const OWN: &str = "subjects = [\"notes.>\"]";

/// NATS with JetStream, and Mosquitto. Both accept anonymous clients.
pub(crate) async fn start_brokers(mesh: &TestMesh) -> (Server, Server) {
    let folder = mesh.folder();
    tokio::join!(
        nats::start(folder, ports::tcp().port(), nats::JETSTREAM),
        mosquitto::start(folder, ports::tcp().port(), "allow_anonymous true"),
    )
}

/// Makes the announcer of `app` publish, and returns the result.
pub(crate) async fn publish(
    node: &TestNode,
    app: &str,
    function: &str,
    subject: &str,
    text: &str,
) -> String {
    let arguments = format!("\"{subject}\", \"{text}\"");
    node.call(&format!("{app}/announcer"), function, &arguments).await.unwrap()
}

/// Waits until the ledger of `app` has these messages, and no others.
pub(crate) async fn has(node: &TestNode, app: &str, expected: &[&str]) {
    eventually(&format!("{app} has {expected:?}"), PATIENCE, async || {
        let entries = node.call(&format!("{app}/ledger"), "entries", "1, 100").await;
        let text = entries.map_err(|failure| failure.error)?;
        let list = text.trim_start_matches("ok([").trim_end_matches("])");
        let entries = list.split("\", \"").map(|entry| entry.trim_matches('"'));
        // Without the sequence.
        let mut entries: Vec<_> = entries.filter_map(|entry| entry.split_once(' ')).collect();
        entries.sort_unstable_by_key(|(_, entry)| *entry);
        holds(entries.iter().map(|(_, entry)| *entry).eq(expected.iter().copied()), entries)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn components_publish_and_handle_over_brokers_as_in_the_mesh() {
    if !programs(TEST, &["nats-server", "mosquitto"]) {
        return;
    }
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    let (nats, mut mqtt) = start_brokers(&mesh).await;
    let mqtt_port = mqtt.port();
    let nats_url = format!("nats://127.0.0.1:{}", nats.port());
    let client = nats.until("accept a client", async || async_nats::connect(&nats_url).await).await;
    let context = jetstream::new(client);
    let all = stream::Config {
        name: "ALL".into(),
        subjects: vec!["notes.>".into(), "stock.>".into()],
        ..stream::Config::default()
    };
    let mut kept = context.create_stream(all).await.unwrap();

    let on_nats =
        format!("backend = \"nats\"\nsettings = {{ url = \"{nats_url}\", stream = \"ALL\" }}");
    let on_mqtt =
        format!("backend = \"mqtt\"\nsettings = {{ url = \"mqtt://127.0.0.1:{mqtt_port}\" }}");
    for (app, provider) in [("own", OWN), ("nats", &*on_nats), ("mqtt", &*on_mqtt)] {
        let subscribed = "component = \"ledger\"\nsubjects = [\"notes.>\"]";
        let subscription = match app {
            "own" => "component = \"ledger\"\nsubjects = [\"notes.>\", \"stock.>\"]",
            _ => "component = \"ledger\"\nfrom = \"news\"\nsubjects = [\"notes.>\"]",
        };
        let manifest = ManifestText::of_example("messages").named(app);
        let manifest = manifest.with(subscribed, subscription).with(OWN, provider);
        let manifest = manifest.write(&mesh, &format!("{app}.toml")).await;
        node.run(&manifest, &format!("{app}/ledger"), &node).await;
        node.sees_running(&format!("{app}/announcer"), &[&node]).await;
    }

    // The same list for each.
    for app in ["own", "nats", "mqtt"] {
        for (subject, text) in [("notes.a", "one"), ("notes.a", "two"), ("notes.b.c", "three")] {
            assert!(publish(&node, app, "keep", subject, text).await.starts_with("ok("), "{app}");
        }
        eventually(&format!("{app} takes a live message"), PATIENCE, async || {
            let said = publish(&node, app, "announce", "notes.d", "four").await;
            holds(said == "ok", said)
        })
        .await;
        let said = publish(&node, app, "keep", "notes.*", "x").await;
        assert!(said.starts_with("err(\"bad-subject:"), "{said}");
        has(&node, app, &["notes.a one", "notes.a two", "notes.b.c three", "notes.d four"]).await;
    }

    // Messages wait while the broker is unreachable.
    mqtt.stop();
    eventually("the node says that the broker is away", PATIENCE, async || {
        let apps: Value = node.verb(["apps", "--json"]).await.json();
        let text = apps.to_string();
        holds(text.contains("away since") && text.contains(&mqtt_port.to_string()), text)
    })
    .await;
    let said = publish(&node, "mqtt", "announce", "notes.e", "lost").await;
    assert!(said.starts_with("err(\"other:") && said.contains("away since"), "{said}");
    assert!(publish(&node, "mqtt", "keep", "notes.e", "five").await.starts_with("ok("));
    mqtt.restart().await;
    let texts = ["notes.a one", "notes.a two", "notes.b.c three", "notes.d four", "notes.e five"];
    has(&node, "mqtt", &texts).await;

    // Over a bridge in both directions, each message goes once.
    let bridge = ManifestText::new(format!(
        "app = \"gate\"\n[provider.broker]\ncontract = \"wattle:messaging\"\n{on_nats}\n\
         [[bridge]]\nto = \"broker\"\nsubjects = [\"stock.>\"]\n\
         [[bridge]]\nfrom = \"broker\"\nsubjects = [\"stock.>\", \"stock.x--a_20b\"]\n"
    ));
    let said = node.apply(&bridge.write(&mesh, "gate.toml").await).await.ok();
    assert!(said.contains("takes `x--a_20b` in `stock.x--a_20b` literally"), "{said}");
    node.verb(["publish", "stock.a", "inside", "--durable"]).await.ok();
    eventually("it is in the stream", PATIENCE, async || {
        let messages = kept.info().await.unwrap().state.messages;
        holds(messages == 5, messages)
    })
    .await;
    context.publish("stock.müller", "outside".into()).await.unwrap().await.unwrap();
    let texts = ["notes.a one", "notes.a two", "notes.b.c three", "notes.d four"];
    let texts = [&texts[..], &["stock.a inside", "stock.x--m_C3_BCller outside"]].concat();
    has(&node, "own", &texts).await;
    assert_eq!(kept.info().await.unwrap().state.messages, 6);
}
