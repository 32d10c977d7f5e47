//! Requests from outside as browsers, proxies and programs make them.

use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::BodyExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use wattle_tests::http::{HttpConnection, Pieces, get};
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds, within};
use wattle_tests::{TestMesh, TestNode, Up};

/// A gateway with these flags, and a component that sends a request's body back, on it or on another node.
async fn site(flags: [&str; 2], runs_there: bool) -> (TestMesh, [TestNode; 2]) {
    let mesh = TestMesh::new().await;
    let edge = mesh.node("edge").http().args(flags);
    let [edge, other] = Up::start_all([edge, mesh.node("other")]).await;
    meet(&[&edge, &other], PATIENCE).await;
    let (place, node) = if runs_there { ("other", &other) } else { ("edge", &edge) };
    let manifest = ManifestText::streamer().on("component.streamer", place);
    edge.run(&manifest.write(&mesh, "app.toml").await, "streamer/streamer", node).await;
    (mesh, [edge, other])
}

#[tokio::test]
async fn an_active_stream_outlasts_the_request_timeout_and_a_stalled_one_does_not() {
    for runs_there in [false, true] {
        let (_mesh, [edge, _other]) = site(["--http-timeout", "3"], runs_there).await;
        let mut connection = HttpConnection::open(edge.http().await).await;
        let (sender, pieces) = Pieces::new();
        sender.send(Bytes::from_static(b"x")).await.unwrap();
        let mut body = connection.send("POST", "a", "/", pieces).await.into_body();
        let begun = Instant::now();
        while begun.elapsed() < Duration::from_secs(6) {
            tokio::time::sleep(Duration::from_millis(300)).await;
            sender.send(Bytes::from_static(b"x")).await.unwrap();
            let frame = within("the next piece", PATIENCE, body.frame()).await;
            frame.expect("the body goes on").expect("the body is whole");
        }
        let rest = within("the end", PATIENCE, body.collect()).await;
        rest.expect_err("a body that ends by itself looks complete");
    }
}

#[tokio::test]
async fn a_client_disconnect_cancels_its_request() {
    for runs_there in [false, true] {
        let (_mesh, [edge, other]) = site(["--http-timeout", "3600"], runs_there).await;
        let node = if runs_there { &other } else { &edge };
        let busy = async || {
            let nodes = node.nodes().await;
            nodes.get(node.id()).unwrap().busy
        };
        let mut client = TcpStream::connect(edge.http().await).await.unwrap();
        let head = "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 9\r\n\r\n";
        client.write_all(head.as_bytes()).await.unwrap();
        eventually("it is being served", PATIENCE, async || holds(busy().await == 1, ())).await;
        drop(client);
        eventually("nobody works for it", PATIENCE, async || holds(busy().await == 0, ())).await;
    }
}

#[tokio::test]
async fn a_half_closed_client_gets_its_response() {
    let (_mesh, [edge, _other]) = site(["--http-timeout", "30"], false).await;
    let mut client = TcpStream::connect(edge.http().await).await.unwrap();
    let request = "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 5\r\n\r\nhello";
    client.write_all(request.as_bytes()).await.unwrap();
    client.shutdown().await.unwrap();
    let mut answer = String::new();
    within("the answer", PATIENCE, client.read_to_string(&mut answer)).await.unwrap();
    assert!(answer.contains("200 OK") && answer.contains("hello"), "{answer}");
}

#[tokio::test]
async fn a_route_has_one_app_until_another_one_takes_it_over() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").http().start().await;
    let first = ManifestText::of_example("counter").write(&mesh, "counter.toml").await;
    let second = ManifestText::streamer().write(&mesh, "streamer.toml").await;
    node.run(&first, "counter/counter", &node).await;
    let http = node.http().await;
    assert_eq!(get(http, "a", "/").await.number(), 1);
    assert!(node.apply(&second).await.refused().contains("belongs to app `counter`"));
    // An app that already has its route is redeclared without a warning.
    node.apply(&first).await.ok();

    let second = second.to_str().unwrap();
    node.verb(["apply", second, "--take-over"]).await.ok();
    eventually("the other app answers", PATIENCE, async || {
        let answer = get(http, "a", "/bytes/1").await;
        holds(answer.text == "\0", answer)
    })
    .await;
    assert!(node.apply(&first).await.refused().contains("belongs to app `streamer`"));
    node.verb(["apply", second]).await.ok();
}
