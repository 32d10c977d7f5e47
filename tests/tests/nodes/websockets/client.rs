//! A client of the guest `switchboard`.

use futures::{SinkExt as _, StreamExt as _};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::{WebSocketStream, client_async};
use wattle_tests::TestNode;
use wattle_tests::wait::{PATIENCE, within};

pub(super) struct Client<S = TcpStream> {
    pub(super) stream: WebSocketStream<S>,
    pub(super) id: String,
}

impl Client {
    /// Connects to `HOST/PATH` through the gateway of `node`.
    pub(super) async fn open(node: &TestNode, target: &str) -> Self {
        Self::over(TcpStream::connect(node.http().await).await.unwrap(), format!("ws://{target}"))
            .await
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Client<S> {
    pub(super) async fn over(socket: S, request: impl IntoClientRequest + Unpin) -> Self {
        let (stream, _) = client_async(request, socket).await.unwrap();
        let mut client = Self { stream, id: String::new() };
        client.id = client.text().await;
        client
    }

    pub(super) async fn joining(mut self, group: &str) -> Self {
        assert_eq!(self.ask(format!("join {} {group}", self.id)).await, "ok");
        self
    }

    pub(super) async fn send(&mut self, message: impl Into<Message>) {
        self.stream.send(message.into()).await.unwrap();
    }

    /// Sends a command, and returns the next text.
    pub(super) async fn ask(&mut self, command: impl Into<Message>) -> String {
        self.send(command).await;
        self.text().await
    }

    /// The next message other than a ping.
    pub(super) async fn next(&mut self) -> Message {
        let next = async {
            loop {
                let message = self.stream.next().await.expect("the connection is open").unwrap();
                if !message.is_ping() {
                    return message;
                }
            }
        };
        within("the next message", 2 * PATIENCE, next).await
    }

    pub(super) async fn text(&mut self) -> String {
        match self.next().await {
            Message::Text(text) => text.as_str().into(),
            other => panic!("{other:?} is not a text"),
        }
    }

    /// Skips all messages, and returns the code and the reason of the close frame.
    pub(super) async fn closed(mut self) -> String {
        loop {
            if let Message::Close(Some(frame)) = self.next().await {
                return format!("{} {}", frame.code, frame.reason);
            }
        }
    }
}
