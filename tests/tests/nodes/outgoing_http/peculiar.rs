//! A server with handwritten valid and invalid responses, selected by the request's path.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use wattle_tests::wait::{PATIENCE, within};

/// Longer than any timeout under test.
const LONG: Duration = Duration::from_secs(20);

pub(super) struct Peculiar {
    pub(super) address: SocketAddr,
    /// Events: `asked PATH` if a request has arrived that the client will abandon, `gone PATH` if the client abandoned a
    /// response, and `read PATH` if a request was read to its end after the response.
    pub(super) seen: mpsc::UnboundedReceiver<String>,
}

impl Peculiar {
    pub(super) async fn open() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (sees, seen) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let sees = sees.clone();
                tokio::spawn(async move {
                    if let Some(what) = answer(stream, &sees).await {
                        let _ = sees.send(what);
                    }
                });
            }
        });
        Self { address, seen }
    }

    /// Waits for `event`, and discards earlier ones.
    pub(super) async fn sees(&mut self, event: &str) {
        let seen = async { while self.seen.recv().await.as_deref() != Some(event) {} };
        within(event, PATIENCE, seen).await;
    }
}

/// Responds to one request, and returns the event to report.
async fn answer(mut stream: TcpStream, sees: &mpsc::UnboundedSender<String>) -> Option<String> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.ok()?);
        if head == [0x16] {
            // The first byte of a TLS handshake.
            stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.ok()?;
            until_closed(&mut stream).await;
            return None;
        }
    }
    let head = String::from_utf8(head).unwrap();
    let path = head.split(' ').nth(1).unwrap().to_owned();
    if path == "/silence?left" {
        let _ = sees.send(format!("asked {path}"));
    }
    let (kind, _) = path.split_once('?').unwrap_or((&path, ""));
    let text = match kind {
        "/garbage" => "This is not HTTP\r\n\r\n",
        "/cut" => "HTTP/1.1 200 OK\r\ncontent-length: 10\r\n\r\ncut",
        "/old" => "HTTP/1.0 200 OK\r\nx-version: 1.0\r\n\r\nold",
        "/close" => "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\nuntil the end",
        "/interim" => {
            "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nlink: </a>\r\n\r\n\
             HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 2\r\n\r\nok"
        }
        "/nothing" => "HTTP/1.1 204 No Content\r\nconnection: close\r\nx-a: 1\r\n\r\n",
        "/not-modified" => {
            "HTTP/1.1 304 Not Modified\r\nconnection: close\r\ncontent-length: 5\r\netag: \"7\"\r\n\r\n"
        }
        "/head" => "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 5\r\n\r\n",
        "/empty" => "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n",
        "/slow" | "/half" => "HTTP/1.1 200 OK\r\ncontent-length: 10\r\n\r\na",
        "/early" => {
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nearly").await.ok()?;
            let mut body = Vec::new();
            while !body.ends_with(b"x-late: 7\r\n\r\n") {
                body.push(stream.read_u8().await.ok()?);
            }
            return Some("read /early".into());
        }
        "/pieces" => {
            stream.write_all(b"HTTP/1.0 200 OK\r\ncontent-length: 4\r\n\r\n").await.ok()?;
            for _ in 0..4 {
                tokio::time::sleep(Duration::from_millis(200)).await;
                stream.write_all(b"a").await.ok()?;
            }
            return None;
        }
        "/reset" => {
            // The system then closes the connection with a reset.
            stream.set_zero_linger().ok()?;
            return None;
        }
        _ => "",
    };
    stream.write_all(text.as_bytes()).await.ok()?;
    if matches!(kind, "/silence" | "/slow" | "/half") {
        let gone = tokio::time::timeout(LONG, until_closed(&mut stream)).await;
        return gone.ok().map(|()| format!("gone {path}"));
    }
    None
}

async fn until_closed(stream: &mut TcpStream) {
    let mut rest = [0; 64];
    while matches!(stream.read(&mut rest).await, Ok(1..)) {}
}
