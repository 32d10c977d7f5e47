//! Clients that send faster than their messages are handled are slowed down, and lose nothing.

use std::time::Duration;

use futures::SinkExt as _;
use futures::future::join_all;
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;
use wattle_contracts::websocket::MAX_MESSAGE_BYTES;
use wattle_tests::TestMesh;

use super::{Client, apply};

/// Sends `command` `count` times without reading.
async fn send_backlog(client: &mut Client, command: &str, count: usize) {
    for _ in 0..count {
        client.stream.feed(command.into()).await.unwrap();
    }
    client.stream.flush().await.unwrap();
}

#[tokio::test]
async fn a_backlog_is_handled_even_if_its_client_disconnects_or_reads_late() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").http().start().await;
    apply(&mesh, &node, "one", "").await;

    let long = async {
        let mut client = Client::open(&node, "one/long").await;
        send_backlog(&mut client, "sleep 10", 1100).await;
        for _ in 0..1100 {
            assert_eq!(client.text().await, "ok");
        }
    };

    let disconnected = async {
        let mut watcher = Client::open(&node, "one/").await.joining("closes").await;
        let mut client = Client::open(&node, "one/gone").await;
        let sleep = b"\x81\x88\0\0\0\0sleep 10".repeat(20);
        let last = b"\x81\x95\0\0\0\0broadcast closes last";
        client.stream.get_mut().write_all(&[&sleep[..], last].concat()).await.unwrap();
        drop(client);
        assert_eq!(watcher.text().await, "last");
        assert_eq!(watcher.text().await, "/gone 1006 the connection was lost");
    };

    // The echoes exceed the client's queue and all buffers of TCP.
    let unread = async {
        let mut client = Client::open(&node, "one/late").await;
        let large = vec![1_u8; MAX_MESSAGE_BYTES];
        let mut sent = 1;
        while timeout(Duration::from_secs(2), client.send(large.clone())).await.is_ok() {
            sent += 1;
        }
        // The last message may not have been sent completely.
        for _ in 1..sent {
            assert_eq!(client.next().await.len(), large.len());
        }
    };

    // The watcher must not see the other clients close.
    disconnected.await;
    tokio::join!(long, unread);
}

#[tokio::test]
async fn messages_wait_for_a_busy_component_beyond_the_timeout_of_a_call() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").http().args(["--http-timeout", "2"]).start().await;
    apply(&mesh, &node, "one", "limits = { concurrency = 1 }").await;
    let mut clients = Vec::new();
    for _ in 0..16 {
        clients.push(Client::open(&node, "one/").await);
    }
    let replies = join_all(clients.iter_mut().map(|client| client.ask("sleep 200"))).await;
    assert_eq!(replies, ["ok"; 16]);
}
