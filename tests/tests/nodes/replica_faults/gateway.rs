//! An HTTP client that tells requests that were never sent from those whose outcome is unknown.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpSocket;
use wattle_tests::network::Place;

/// A node's HTTP gateway.
#[derive(Clone)]
pub(super) struct Gateway {
    /// The network namespace of the node, if it has one.
    pub(super) place: Option<Place>,
    pub(super) address: SocketAddr,
    /// The time after which a client gives up a request.
    pub(super) timeout: Duration,
}

#[derive(Debug)]
pub(super) enum Failure {
    /// The node does not listen.
    NotSent,
    /// The request may have had its effect, or may have it later.
    Unknown(String),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotSent => "the connection was refused",
            Self::Unknown(why) => why,
        })
    }
}

impl Gateway {
    /// Returns the body of a successful response.
    pub(super) async fn get(&self, path: &str) -> Result<String, Failure> {
        let socket =
            self.place.as_ref().map_or_else(|| TcpSocket::new_v4().unwrap(), Place::tcp_socket);
        let mut response = String::new();
        let exchange = async {
            let mut stream = socket.connect(self.address).await.map_err(|_| Failure::NotSent)?;
            let unknown = |error: std::io::Error| Failure::Unknown(error.to_string());
            let request = format!("GET {path} HTTP/1.0\r\nhost: teller\r\n\r\n");
            stream.write_all(request.as_bytes()).await.map_err(unknown)?;
            stream.read_to_string(&mut response).await.map_err(unknown)
        };
        let exchanged = tokio::time::timeout(self.timeout, exchange).await;
        exchanged.map_err(|_| Failure::Unknown("timed out".into()))??;
        let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
        match body.strip_suffix('\n') {
            Some(text) if head.split(' ').nth(1) == Some("200") => Ok(text.into()),
            _ => Err(Failure::Unknown(body.trim().into())),
        }
    }
}
