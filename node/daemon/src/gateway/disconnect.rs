//! Detects that a client has disconnected while waiting for a response, so that its request is cancelled.
//!
//! A closed connection looks the same as a half-closed one (`printf … | nc`) until more bytes are sent to it. So such
//! a client is sent an interim response (102, which every HTTP/1.1 client must skip: RFC 9110, section 15.2). If the
//! client is gone, its system replies with a reset.
//!
//! Over TLS no bytes can be interjected, and clients don't half-close, so the end of the stream means a disconnect.

use std::fmt;
use std::time::Duration;

use http::Version;

use super::requests::Requests;
use super::socket::{ClientSide, SocketView};

/// Interval between checks for a disconnect. Most requests finish before the first check.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Maximum interval between probes of a half-closed client.
const MAX_PROBE_INTERVAL: Duration = Duration::from_secs(30);

const INTERIM: &[u8] = b"HTTP/1.1 102 Processing\r\n\r\n";

/// The client has disconnected: its request ends, and its connection.
#[derive(Debug)]
pub(super) struct ClientDisconnected;

impl fmt::Display for ClientDisconnected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the client has disconnected")
    }
}

impl std::error::Error for ClientDisconnected {}

/// Completes when a client disconnects while waiting for a response. This runs once per connection, since a timer per
/// request costs a tenth of a small response.
pub(super) async fn client_disconnected(
    socket: SocketView,
    requests: &Requests,
    is_tls: bool,
) -> ClientDisconnected {
    loop {
        if requests.next_waiting().await == Version::HTTP_2 {
            // The connection reports this itself.
            return std::future::pending().await;
        }
        let mut pause = CHECK_INTERVAL;
        loop {
            tokio::time::sleep(pause).await;
            let Some(version) = requests.waiting() else { break };
            match socket.client_side() {
                ClientSide::Open => {}
                ClientSide::Closed => return ClientDisconnected,
                ClientSide::Ended if is_tls => return ClientDisconnected,
                // HTTP/1.0 knows no interim responses: such a request runs to its end.
                ClientSide::Ended if version == Version::HTTP_10 => {}
                // A live client may display the interim responses, so back off.
                ClientSide::Ended if socket.interject(INTERIM).is_ok() => {
                    pause = (2 * pause).min(MAX_PROBE_INTERVAL);
                }
                ClientSide::Ended => return ClientDisconnected,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::timeout;

    use super::super::socket::Socket;
    use super::*;

    async fn pair() -> (TcpStream, Socket) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (server, _) = listener.accept().await.unwrap();
        (client, Socket::new(server))
    }

    /// Whether the client of a request is detected as gone within a few checks.
    async fn is_gone(socket: &Socket, version: Version, is_tls: bool) -> bool {
        let requests = Requests::default();
        requests.begin(version);
        let gone = client_disconnected(socket.view(), &requests, is_tls);
        timeout(4 * CHECK_INTERVAL, gone).await.is_ok()
    }

    #[tokio::test]
    async fn a_close_is_a_disconnect_and_a_half_close_is_not() {
        let (client, socket) = pair().await;
        assert!(!is_gone(&socket, Version::HTTP_11, true).await);
        drop(client);
        assert!(is_gone(&socket, Version::HTTP_11, false).await);

        let (mut client, socket) = pair().await;
        // It has also sent something that nobody reads yet.
        client.write_all(b"more").await.unwrap();
        client.shutdown().await.unwrap();
        assert!(!is_gone(&socket, Version::HTTP_11, false).await);
        assert!(!is_gone(&socket, Version::HTTP_10, false).await);
        assert!(is_gone(&socket, Version::HTTP_11, true).await);
    }

    #[tokio::test]
    async fn a_client_without_a_pending_request_is_not_monitored() {
        let (client, socket) = pair().await;
        drop(client);
        let requests = Requests::default();
        let gone = client_disconnected(socket.view(), &requests, false);
        let mut gone = std::pin::pin!(gone);
        assert!(timeout(2 * CHECK_INTERVAL, gone.as_mut()).await.is_err());
        requests.begin(Version::HTTP_11);
        requests.answer();
        assert!(timeout(2 * CHECK_INTERVAL, gone.as_mut()).await.is_err());
        requests.begin(Version::HTTP_11);
        // A probe first rules out a half-close.
        assert!(timeout(4 * CHECK_INTERVAL, gone).await.is_ok());
    }

    #[tokio::test]
    async fn an_interim_response_never_interrupts_a_response() {
        let (mut client, mut socket) = pair().await;
        client.shutdown().await.unwrap();
        socket.write_all(b"HTTP/1.1 200").await.unwrap();
        let view = socket.view();
        view.interject(INTERIM).unwrap();
        socket.write_all(b" OK\r\n").await.unwrap();
        socket.flush().await.unwrap();
        view.interject(b"between").unwrap();
        drop(socket);
        let mut read = String::new();
        client.read_to_string(&mut read).await.unwrap();
        assert_eq!(read, "HTTP/1.1 200 OK\r\nbetween");
        view.interject(INTERIM).unwrap_err();
    }
}
