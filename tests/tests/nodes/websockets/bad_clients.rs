//! Clients that are refused, break the protocol, never read or fall silent.

use futures::{FutureExt as _, SinkExt as _, StreamExt as _};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio_tungstenite::client_async;
use tokio_tungstenite::tungstenite::Error;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;
use wattle_contracts::websocket::MAX_MESSAGE_BYTES;
use wattle_tests::TestMesh;
use wattle_tests::wait::{PATIENCE, eventually, holds};

use super::{Client, apply};

#[tokio::test]
async fn a_bad_client_is_told_why_it_is_closed_and_others_are_served() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").http().start().await;
    apply(&mesh, &node, "one", "").await;
    apply(&mesh, &node, "two", "").await;
    let mut watcher = Client::open(&node, "one/").await.joining("closes").await;
    let mut neighbour = Client::open(&node, "two/").await;

    for (path, (name, value), status) in [
        ("refuse", ("cookie", "a=1"), 401),
        ("unoffered", ("cookie", "a=1"), 500),
        ("", ("sec-websocket-version", "8"), 400),
        ("", ("sec-websocket-key", "short"), 400),
    ] {
        let mut request = format!("ws://one/{path}").into_client_request().unwrap();
        request.headers_mut().insert(name, value.parse().unwrap());
        let socket = TcpStream::connect(node.http().await).await.unwrap();
        let Err(Error::Http(response)) = client_async(request, socket).await else {
            panic!("/{path} with {name} was not refused");
        };
        assert_eq!(response.status(), status);
    }

    let failed = "1011 the component failed; see the app's log";
    for (frame, status) in [
        (&b"\x81\x01x"[..], "1002 the client sent an invalid frame"),
        (b"\x81\x81\0\0\0\0\xff", "1007 a text message is not valid UTF-8"),
        (b"\x82\xff\0\0\x01\0\0\0\0\0\0\0\0\0", "1009 a message exceeds 262144 bytes"),
        (b"\x81\x84\0\0\0\0fail", failed),
        (b"\x81\x84\0\0\0\0trap", failed),
    ] {
        let mut client = Client::open(&node, "one/bad").await;
        client.stream.get_mut().write_all(frame).await.unwrap();
        assert_eq!(client.closed().await, status);
        assert_eq!(watcher.text().await, format!("/bad {status}"));
    }
    drop(Client::open(&node, "one/gone").await);
    assert_eq!(watcher.text().await, "/gone 1006 the connection was lost");

    let mut deaf = Client::open(&node, "one/deaf").await;
    deaf.send(format!("fill {} 4000 {MAX_MESSAGE_BYTES}", deaf.id)).await;
    assert_eq!(watcher.text().await, "/deaf 1008 the client reads too slowly");
    assert_eq!(deaf.closed().await, "1008 the client reads too slowly");
    assert_eq!(neighbour.ask("sleep 0").await, "ok");

    eventually("the log has the reasons", PATIENCE, async || {
        let log = node.verb(["logs", "one"]).await.ok();
        holds(log.contains("failed on request") && log.contains("reads too slowly"), log)
    })
    .await;
}

#[tokio::test]
async fn unfinished_messages_use_up_only_the_budget_of_their_app() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").http().start().await;
    apply(&mesh, &node, "one", "").await;
    apply(&mesh, &node, "two", "").await;
    let (gateway, large) = (node.http().await, vec![1_u8; MAX_MESSAGE_BYTES]);
    // A finished message no longer counts.
    let mut idle = Client::open(&node, "one/").await;
    idle.send(large.clone()).await;
    assert_eq!(idle.next().await.len(), large.len());
    let mut stalled = Vec::new();
    for _ in 0..256 {
        let mut client =
            Client::over(TcpStream::connect(gateway).await.unwrap(), "ws://one/").await;
        // An empty message, whose echo shows that the header of the largest one was read with it.
        let frames = b"\x82\x80\0\0\0\0\x82\xff\0\0\0\0\0\x04\0\0\0\0\0\0";
        client.stream.get_mut().write_all(frames).await.unwrap();
        assert!(client.next().await.is_binary());
        stalled.push(client);
    }
    assert_eq!(idle.ask("sleep 0").await, "ok");
    let large_enough = vec![1_u8; 8 << 10];
    idle.send(large_enough.clone()).await;
    assert_eq!(Client::open(&node, "one/").await.ask("sleep 0").await, "ok");
    let mut neighbour = Client::open(&node, "two/").await;
    neighbour.send(large.clone()).await;
    assert_eq!(neighbour.next().await.len(), large.len());

    // The large message has waited for the budget.
    assert!(idle.stream.next().now_or_never().is_none());
    stalled.pop();
    assert_eq!(idle.next().await.len(), large_enough.len());
}

#[tokio::test]
async fn an_idle_client_stays_connected_only_while_it_responds_to_pings() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").http().args(["--http-idle", "15"]).start().await;
    apply(&mesh, &node, "one", "").await;
    let mut idle = Client::open(&node, "one/").await.joining("closes").await;
    let _dead = Client::open(&node, "one/dead").await;
    let mut deaf = Client::open(&node, "one/deaf").await;
    let sending = tokio::spawn(async move {
        while deaf.stream.send(vec![0_u8; MAX_MESSAGE_BYTES].into()).await.is_ok() {}
    });
    let mut closes = [idle.text().await, idle.text().await];
    closes.sort();
    let expected = [
        "/dead 1001 the client does not respond to pings",
        "/deaf 1008 the client reads too slowly",
    ];
    assert_eq!(closes, expected);
    sending.abort();
    assert_eq!(idle.ask("sleep 0").await, "ok");
}
