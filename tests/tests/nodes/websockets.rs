//! WebSockets across nodes, apps and sites.

mod backlogs;
mod bad_clients;
mod chat;
mod client;

use tokio::net::TcpStream;
use tokio_tungstenite::client_async;
use tokio_tungstenite::tungstenite::protocol::CloseFrame;
use tokio_tungstenite::tungstenite::{ClientRequestBuilder, Error, Message};
use wattle_contracts::websocket::MAX_MESSAGE_BYTES;
use wattle_tests::certificate::Certificate;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up, ports};

use self::client::Client;

const ON_A: &str = "on = { name = \"a\" }";

/// Applies the guest `switchboard` with `settings`, as the app and at the host `name`.
async fn apply(mesh: &TestMesh, node: &TestNode, name: &str, settings: &str) {
    let text = format!(
        "app = \"{name}\"\n[component.web]\nwasm = \"switchboard.wasm\"\n{settings}\n[[http]]\ncomponent = \"web\"\n"
    );
    node.apply(&ManifestText::new(text).at_host(name).write(mesh, "app.toml").await).await.ok();
}

#[tokio::test]
async fn a_component_reaches_the_connections_of_its_app_on_all_gateways() {
    let mesh = TestMesh::new().await;
    let (https, certificate) = (ports::tcp(), Certificate::write(mesh.folder(), "shop.example"));
    let [a, mut b] =
        Up::start_all([mesh.node("a").http(), mesh.node("b").http().https(https, &certificate)])
            .await;
    meet(&[&a, &b], PATIENCE).await;
    apply(&mesh, &b, "one", ON_A).await;
    apply(&mesh, &b, "two", ON_A).await;
    let mut near = Client::open(&a, "one/near").await.joining("room").await.joining("closes").await;
    // The client checks that the subprotocol is confirmed.
    let request =
        ClientRequestBuilder::new("wss://one/far".parse().unwrap()).with_sub_protocol("v2");
    let socket = crate::https::connect(https, &certificate).await.unwrap();
    let mut far = Client::over(socket, request).await.joining("room").await;

    let largest =
        Message::binary((0..MAX_MESSAGE_BYTES).map(|at| (at % 251) as u8).collect::<Vec<_>>());
    for message in [largest, Message::binary(Vec::new())] {
        far.send(message.clone()).await;
        assert!(far.next().await == message);
    }
    // Its fragments end within a character.
    let long = "€".repeat(10_000);
    assert_eq!(near.ask(format!("send {} {long}", far.id)).await, "ok");
    assert!(far.text().await == long);

    let mut stranger = Client::open(&b, "two/").await;
    assert_eq!(stranger.ask("broadcast room secret").await, "reached 0, missed 0");
    for id in [&near.id, &far.id, "nonsense"] {
        assert_eq!(stranger.ask(format!("send {id} secret")).await, "Error::Closed");
    }
    assert_eq!(near.ask("broadcast room hello").await, "hello");
    assert_eq!(near.text().await, "reached 2, missed 0");
    assert_eq!(far.text().await, "hello");
    assert_eq!(far.ask(format!("leave {} room", far.id)).await, "ok");
    assert_eq!(far.ask("broadcast room bye").await, "reached 1, missed 0");
    assert_eq!(near.text().await, "bye");

    assert!(near.ask(format!("fill {} 1 262145", far.id)).await.contains("the limit is 262144"));
    assert!(near.ask(format!("close {} 1006 x", far.id)).await.contains("close code"));
    far.send(format!("close {} 4000 enough", far.id)).await;
    assert_eq!(far.closed().await, "4000 enough");
    assert_eq!(near.text().await, "/far 4000 enough");

    let mut polite = Client::open(&b, "one/polite?x=1").await;
    polite
        .send(Message::Close(Some(CloseFrame { code: 1000.into(), reason: "done".into() })))
        .await;
    assert_eq!(polite.closed().await, "1000 done");
    assert_eq!(near.text().await, "/polite?x=1 1000 done");

    a.verb(["rm", "two"]).await.ok();
    assert_eq!(stranger.closed().await, "1001 the app or its route was removed");

    let lost = Client::open(&b, "one/").await;
    b.kill();
    assert_eq!(near.ask("broadcast room alone").await, "alone");
    assert_eq!(near.text().await, "reached 1, missed 1");
    assert!(near.ask(format!("send {} x", lost.id)).await.contains("Unavailable"));
}

#[tokio::test]
async fn messages_stay_in_order_while_their_component_is_busy_and_moves() {
    let mesh = TestMesh::new().await;
    let [a, b] = Up::start_all(["a", "b"].map(|name| mesh.node(name).http())).await;
    meet(&[&a, &b], PATIENCE).await;
    let on = |node| format!("on = {{ name = \"{node}\" }}\nlimits = {{ concurrency = 1 }}");
    apply(&mesh, &b, "one", &on("a")).await;
    let mut clients = [Client::open(&a, "one/").await, Client::open(&b, "one/").await];
    let has_moved = std::cell::Cell::new(false);
    let update = async {
        apply(&mesh, &a, "one", &on("b")).await;
        a.sees_running("one/web", &[&b]).await;
        has_moved.set(true);
    };
    let traffic = clients.iter_mut().map(async |client| {
        let mut is_last = false;
        while !is_last {
            is_last = has_moved.get();
            client.send("sleep 20").await;
            for number in 0..5_u8 {
                client.send(vec![number]).await;
            }
            assert_eq!(client.text().await, "ok");
            for number in 0..5_u8 {
                assert_eq!(client.next().await, Message::binary(vec![number]));
            }
        }
    });
    tokio::join!(update, futures::future::join_all(traffic));
}

#[tokio::test]
async fn groups_span_cells_unless_the_component_is_per_site() {
    let mesh = TestMesh::new().await;
    let [a, b] =
        Up::start_all(["a", "b"].map(|name| mesh.node(name).label("cell", name).http())).await;
    eventually("the cells know each other", PATIENCE, async || {
        holds(a.nodes().await.get(b.id()).is_some() && b.nodes().await.get(a.id()).is_some(), ())
    })
    .await;
    apply(&mesh, &b, "shared", ON_A).await;
    apply(&mesh, &b, "local", "per = \"cell\"").await;
    a.sees_running("local/web", &[&a, &b]).await;

    let mut member = Client::open(&b, "shared/").await.joining("room").await;
    let mut sender = Client::open(&a, "shared/").await;
    assert_eq!(sender.ask("broadcast room hello").await, "reached 1, missed 0");
    assert_eq!(member.text().await, "hello");

    let mut member = Client::open(&b, "local/").await.joining("room").await;
    let mut sender = Client::open(&a, "local/").await;
    assert_eq!(sender.ask("broadcast room hello").await, "reached 0, missed 0");
    assert!(sender.ask(format!("send {} hello", member.id)).await.contains("Unavailable"));
    assert_eq!(member.ask("broadcast room own").await, "own");
}

#[tokio::test]
async fn a_route_with_origins_refuses_the_pages_of_other_websites() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").http().start().await;
    let text = r#"app = "shop"
[component.web]
wasm = "switchboard.wasm"
[[http]]
component = "web"
origins = ["https://Shop.example:443/", "https://*.tills.example"]
[[http]]
component = "web"
path = "/public"
[[http]]
component = "web"
path = "/own"
origins = ["self"]
"#;
    node.apply(&ManifestText::new(text).write(&mesh, "app.toml").await).await.ok();
    Client::open(&node, "shop/without-origin").await;

    for (path, origin, status) in [
        ("/", "https://shop.example", 101),
        ("/", "https://north.tills.example", 101),
        ("/", "http://shop.example", 403),
        ("/", "https://shop.example:8443", 403),
        ("/", "https://shop.example.other.example", 403),
        ("/", "https://othertills.example", 403),
        ("/", "null", 403),
        ("/", "http://shop", 403),
        ("/public", "https://other.example", 101),
        ("/own", "http://shop", 101),
        ("/own", "https://shop", 403),
        ("/own", "http://shop:8080", 403),
        ("/own", "http://other", 403),
        ("/own", "self", 403),
    ] {
        let request = ClientRequestBuilder::new(format!("ws://shop{path}").parse().unwrap());
        let socket = TcpStream::connect(node.http().await).await.unwrap();
        let found = match client_async(request.with_header("origin", origin), socket).await {
            Ok((_, response)) => response.status(),
            Err(Error::Http(response)) => response.status(),
            Err(error) => panic!("{error}"),
        };
        assert_eq!(found.as_u16(), status, "{origin}");
    }
}
