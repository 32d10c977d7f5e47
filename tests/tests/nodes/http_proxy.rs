//! A gateway behind an nginx reverse proxy.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use wattle_tests::http::{HttpConnection, Pieces, get, served};
use wattle_tests::manifest::ManifestText;
use wattle_tests::wait::{PATIENCE, within};
use wattle_tests::{TestMesh, ports, servers};

/// Keeps its connections to the gateway alive, and does not buffer.
const CONFIG: &str = r#"
upstream wattle {
    server GATEWAY;
    keepalive 4;
}
server {
    listen PROXY;
    location / {
        proxy_pass http://wattle;
        proxy_http_version 1.1;
        proxy_set_header Connection "";
        proxy_set_header Host $host;
        proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
        proxy_set_header X-Forwarded-Proto https;
        proxy_set_header Spin-Path-Info /docs;
        proxy_buffering off;
        proxy_request_buffering off;
    }
}
"#;

#[tokio::test]
async fn a_proxy_in_front_changes_nothing() {
    if !servers::is_installed("a_proxy_in_front_changes_nothing", "nginx") {
        return;
    }
    let mesh = TestMesh::new().await;
    let node = mesh.node("edge").http().args(["--http-idle", "15"]).start().await;
    let manifest = ManifestText::streamer().write(&mesh, "app.toml").await;
    node.run(&manifest, "streamer/streamer", &node).await;

    let proxy = ports::tcp();
    let config = CONFIG.replace("GATEWAY", &node.http().await.to_string());
    let config = config.replace("PROXY", &proxy.to_string());
    let _nginx = servers::nginx::start(mesh.folder(), proxy.port(), &config).await;

    let seen = served(proxy, "shop.example", "/request").await.text;
    for part in [
        "GET https://shop.example/request",
        "x-forwarded-for: 127.0.0.1, 127.0.0.1",
        ";proto=https",
        "spin-path-info: /docs",
    ] {
        assert!(seen.contains(part), "no `{part}` in {seen}");
    }

    // A stream in both directions: each piece is back before the next is sent.
    let mut connection = HttpConnection::open(proxy).await;
    let (sender, pieces) = Pieces::new();
    sender.send(Bytes::from_static(b"data: 0\n\n")).await.unwrap();
    let mut body = connection.send("POST", "shop.example", "/", pieces).await.into_body();
    for event in 1..5 {
        let frame = within("an event", PATIENCE, body.frame()).await.unwrap().unwrap();
        assert!(frame.into_data().unwrap().starts_with(b"data: "));
        sender.send(format!("data: {event}\n\n").into()).await.unwrap();
    }
    drop(sender);
    within("the end", PATIENCE, body.collect()).await.unwrap();

    // Connections that were idle for a while are good for the next request.
    for _ in 0..3 {
        let answers = [(); 4].map(|()| get(proxy, "shop.example", "/bytes/10"));
        for answer in futures::future::join_all(answers).await {
            assert_eq!(answer.status, 200, "{answer:?}");
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
