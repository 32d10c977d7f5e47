//! A gateway behind an nginx reverse proxy.

use std::process::Command;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use tokio::net::TcpStream;
use wattle_tests::http::{HttpConnection, Pieces, get, served};
use wattle_tests::manifest::ManifestText;
use wattle_tests::process::Process;
use wattle_tests::wait::{PATIENCE, eventually, within};
use wattle_tests::{TestMesh, ports, requirement};

/// Keeps its connections to the gateway alive, and does not buffer.
const CONFIG: &str = r#"
daemon off;
master_process off;
pid FOLDER/nginx.pid;
error_log stderr;
events {}
http {
    access_log off;
    client_body_temp_path FOLDER/body;
    proxy_temp_path FOLDER/proxy;
    fastcgi_temp_path FOLDER/fastcgi;
    uwsgi_temp_path FOLDER/uwsgi;
    scgi_temp_path FOLDER/scgi;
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
            proxy_buffering off;
            proxy_request_buffering off;
        }
    }
}
"#;

#[tokio::test]
async fn a_proxy_in_front_changes_nothing() {
    // Debian installs it outside a normal user's `PATH`.
    let nginx = "/usr/sbin/nginx";
    if !requirement::programs("a_proxy_in_front_changes_nothing", &[nginx]) {
        return;
    }
    let mesh = TestMesh::new().await;
    let node = mesh.node("edge").http().args(["--http-idle", "15"]).start().await;
    let manifest = ManifestText::streamer().write(&mesh, "app.toml").await;
    node.run(&manifest, "streamer/streamer", &node).await;

    let proxy = ports::tcp();
    let config = CONFIG.replace("FOLDER", mesh.folder().to_str().unwrap());
    let config = config.replace("GATEWAY", &node.http().await.to_string());
    let config = mesh.write("nginx.conf", config.replace("PROXY", &proxy.to_string()));
    let mut command = Command::new(nginx);
    command.arg("-e").arg("stderr").arg("-c").arg(config);
    let _nginx = Process::start(command, &mesh.folder().join("nginx.log"));
    eventually("nginx listens", PATIENCE, async || {
        TcpStream::connect(proxy).await.map(drop).map_err(|error| error.to_string())
    })
    .await;

    let seen = served(proxy, "shop.example", "/request").await.text;
    for part in [
        "GET https://shop.example/request",
        "x-forwarded-for: 127.0.0.1, 127.0.0.1",
        ";proto=https",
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
