//! Messages whose subjects and headers a server accepts, and most clients can't send.

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::*;

const PLAIN: &[u8] = b"NATS/1.0\r\na: b\r\n\r\n";

/// Publishes each subject with its headers and the body `body`, and waits until the server has read them.
async fn publish(server: &Server, messages: &[(&[u8], &[u8], &str)]) {
    let mut bytes = b"CONNECT {\"headers\":true,\"verbose\":false}\r\n".to_vec();
    for (subject, headers, _) in messages {
        let sizes = format!(" {} {}\r\n", headers.len(), headers.len() + "body".len());
        bytes.extend([b"HPUB ", *subject, sizes.as_bytes(), headers, b"body\r\n"].concat());
    }
    bytes.extend(b"PING\r\n");

    let mut stream = TcpStream::connect(("127.0.0.1", server.process.port())).await.unwrap();
    stream.write_all(&bytes).await.unwrap();
    let mut lines = BufReader::new(stream).lines();
    while lines.next_line().await.unwrap().unwrap() != "PONG" {}
}

#[tokio::test]
async fn any_subject_and_any_headers_arrive_live_and_from_a_stream() {
    let Some(server) = Server::start(JETSTREAM).await else { return };
    server.admin().await.stream("s", json!({})).await;
    let huge = format!("NATS/1.0\r\na: {}\r\n\r\n", "b".repeat(60_000));
    let messages: [(&[u8], &[u8], &str); 10] = [
        ("s.müller".as_bytes(), PLAIN, "s.x--m_C3_BCller"),
        (b"s.m\xfcller", PLAIN, "s.x--m_FCller"),
        ("s.a\u{a0}b".as_bytes(), PLAIN, "s.x--a_C2_A0b"),
        (b"s.sku/12", PLAIN, "s.x--sku_2F12"),
        (b"s.binary", b"NATS/1.0\r\nid: \x9f\x1c\xff\r\n\r\n", "s.binary"),
        (b"s.name", b"NATS/1.0\r\nno colon\r\na b: c\r\n\r\n", "s.name"),
        (b"s.version", b"HTTP/1.1\r\n\r\n", "s.version"),
        (b"s.status", b"NATS/1.0 409 Consumer Deleted\r\n\r\n", "s.status"),
        (b"s.huge", huge.as_bytes(), "s.huge"),
        (b"s.last", PLAIN, "s.last"),
    ];

    for settings in [&[][..], &[("stream", "s")]] {
        let mut node = Node::connect(&server.broker(settings), &["s.>"], &[]).await;
        publish(&server, &messages).await;
        for (.., subject) in messages {
            let message = timeout(PATIENCE, node.received.recv()).await.unwrap().unwrap();
            assert_eq!((message.subject.as_str(), &*message.body), (subject, &b"body"[..]));
            assert_eq!(message.acknowledge.is_some(), !settings.is_empty());
        }
        assert_eq!(node.problem(), "");
        node.close().await;
    }
}

#[tokio::test]
async fn a_body_beyond_the_limit_of_the_account_is_refused_and_ends_no_session() {
    let config = format!(
        "{JETSTREAM}\nno_auth_user: admin\naccounts {{ shop {{ jetstream: enabled, limits {{ max_payload: 8192 }}, \
         users = [{{user: admin, password: admin}}] }} }}"
    );
    let Some(server) = Server::start(&config).await else { return };
    server.admin().await.stream("s", json!({})).await;
    let broker = server.broker(&[]);
    let _node = Node::connect(&broker, &[], &[]).await;

    let outcome = broker.publish(durable("s.large", 20_000)).await;
    let is_refused =
        matches!(&outcome, Err(NotPublished::Refused(why)) if why.contains("of 8192 bytes"));
    assert!(is_refused, "{outcome:?}");
    broker.publish(durable("s.small", 1)).await.unwrap();
}
