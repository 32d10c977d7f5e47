//! Request and reply: between cells, at sites, and over brokers.

use futures::StreamExt as _;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::requirement::programs;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

use crate::brokers::start_brokers;

const APP: &str = r#"app = "shop"
[provider.bus]
contract = "wattle:messaging"
subjects = ["ask.>"]
[component.till]
wasm = "inquirer.wasm"
uses = ["bus"]
[component.prices]
wasm = "inquirer.wasm"
uses = ["bus"]
[[subscribe]]
component = "prices"
subjects = ["ask.price"]
"#;

/// Longer than a call may take, so that a request which waits for its timeout fails the test.
const LONG: u32 = 200_000;

async fn ask(node: &TestNode, subject: &str, millis: u32, body: &str) -> String {
    node.call("shop/till", "run", &format!("\"{subject} {millis} {body}\"")).await.unwrap()
}

/// Repeats a request until its result contains `part`.
async fn gets(node: &TestNode, subject: &str, body: &str, part: &str) {
    eventually(part, PATIENCE, async || {
        let result = ask(node, subject, LONG, body).await;
        holds(result.contains(part), result)
    })
    .await;
}

async fn logs(node: &TestNode, part: &str) {
    eventually(part, PATIENCE, async || {
        let log = node.verb(["logs", "shop/prices"]).await.ok();
        holds(log.contains(part), log)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_gets_its_reply_from_another_cell_or_the_reason_at_once() {
    let mesh = TestMesh::new().await;
    let nodes = ["north", "office"].map(|name| mesh.node(name).label("cell", name));
    let [north, mut office] = Up::start_all(nodes).await;
    meet(&[&north, &office], PATIENCE).await;
    let app = ManifestText::new(APP).on("component.till", "north").on("component.prices", "office");
    north.run(&app.write(&mesh, "shop.toml").await, "shop/till", &north).await;
    gets(&north, "ask.price", "tea", "ok(\"TEA\")").await;

    for (subject, millis, body, case, part) in [
        ("ask.price", LONG, "linger", "ok(", "LINGER"),
        ("ask.price", LONG, "ignore", "NoReply", "returned without a reply"),
        ("ask.price", LONG, "fail", "NoReply", "told to fail"),
        ("ask.price", 100, "hang", "Timeout", "within 100 ms"),
        ("ask.price", LONG, "huge", "TooLarge", "1048576 bytes"),
        ("ask.stock", LONG, "tea", "NoResponders", "nothing subscribes"),
        ("ask.*", LONG, "tea", "BadSubject", "only in patterns"),
        ("orders", LONG, "tea", "NotAllowed", "rule: subject"),
    ] {
        let result = ask(&north, subject, millis, body).await;
        assert!(result.contains(case) && result.contains(part), "{subject} {body}: {result}");
    }
    logs(&office, "already-replied").await;
    north.verb(["publish", "ask.price", "tea"]).await.ok();
    logs(&office, "no-request").await;

    let link = ["link", "put", "shop/till", "wattle:messaging", "shop/bus", "--function"];
    north.verb(link.into_iter().chain(["publish"])).await.ok();
    gets(&north, "ask.price", "tea", "does not grant the function `request`").await;
    north.verb(link.into_iter().chain(["request"])).await.ok();
    gets(&north, "ask.price", "tea", "ok(\"TEA\")").await;
    office.kill();
    gets(&north, "ask.price", "tea", "NoResponders").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_goes_to_a_free_replica_of_its_own_site() {
    let mesh = TestMesh::new().await;
    let nodes = [("a", "north"), ("b", "north"), ("c", "south")];
    let [a, b, c] =
        Up::start_all(nodes.map(|(name, shop)| mesh.node(name).label("shop", shop))).await;
    meet(&[&a, &b, &c], PATIENCE).await;
    let everywhere = "per = \"shop\"\nreplicas = \"all\"";
    let limits = "limits = { concurrency = 1, time = \"200s\" }";
    let app = ManifestText::new(APP)
        .with("[component.till]", &format!("[component.till]\n{everywhere}"))
        .with("[component.prices]", &format!("[component.prices]\n{everywhere}\n{limits}"));
    a.apply(&app.write(&mesh, "shop.toml").await).await.ok();
    for component in ["shop/till", "shop/prices"] {
        a.sees_running(component, &[&a, &b, &c]).await;
    }
    for _ in 0..2 {
        gets(&a, "ask.price", "linger", "LINGER").await;
    }
    let result = ask(&a, "ask.price", LONG, "tea").await;
    assert!(result.contains("Busy"), "{result}");
    gets(&c, "ask.price", "tea", "TEA").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_cross_nats_in_both_directions_and_mqtt_refuses_them() {
    const TEST: &str = "requests_cross_nats_in_both_directions_and_mqtt_refuses_them";
    if !programs(TEST, &["nats-server", "mosquitto"]) {
        return;
    }
    let mesh = TestMesh::new().await;
    let (nats, mqtt) = start_brokers(&mesh).await;
    let node = mesh.node("a").start().await;
    let address = format!("127.0.0.1:{}", nats.port());
    let client = nats.until("accept a client", async || async_nats::connect(&address).await).await;
    let backend = |name, port| {
        format!("backend = \"{name}\"\nsettings = {{ url = \"{name}://127.0.0.1:{port}\" }}\n")
    };
    let app = ManifestText::new(APP)
        .with("subjects = [\"ask.>\"]", &backend("nats", nats.port()))
        .and("from = \"bus\"\n[provider.sensors]\ncontract = \"wattle:messaging\"\n")
        .and(&backend("mqtt", mqtt.port()));
    node.run(&app.write(&mesh, "shop.toml").await, "shop/till", &node).await;
    node.sees_running("shop/prices", &[&node]).await;

    gets(&node, "ask.price", "tea", "ok(\"TEA\")").await;
    assert_eq!(client.request("ask.price", "rice".into()).await.unwrap().payload, "RICE");
    assert!(ask(&node, "ask.stock", LONG, "tea").await.contains("NoResponders"));
    assert!(ask(&node, "ask.price", 100, "ignore").await.contains("Timeout"));
    let mut requests = client.subscribe("ask.stock").await.unwrap();
    tokio::spawn(async move {
        while let Some(request) = requests.next().await {
            client.publish(request.reply.unwrap(), "12".into()).await.unwrap();
        }
    });
    gets(&node, "ask.stock", "tea", "ok(\"12\")").await;

    node.verb(["link", "put", "shop/till", "wattle:messaging", "shop/sensors"]).await.ok();
    gets(&node, "ask.price", "tea", "its broker does not carry requests").await;
}
