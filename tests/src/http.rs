//! A low-level HTTP client: one connection, one request at a time.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::{Body, Frame, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::HOST;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::sync::mpsc;

use crate::wait::{self, eventually, holds, within};

/// Timeout of a request.
const PATIENCE: Duration = Duration::from_secs(60);

/// A connection to a node's HTTP server.
#[derive(Debug)]
pub struct HttpConnection {
    sender: SendRequest<Pieces>,
}

/// A complete response.
#[derive(Debug)]
pub struct HttpAnswer {
    /// The status code.
    pub status: u16,
    /// The kind of mesh error, from the `wattle-error` header.
    pub error: Option<String>,
    /// The body.
    pub text: String,
}

/// A response whose connection ended between its head and the end of its body.
#[derive(Debug)]
pub struct TruncatedResponse {
    /// The status code.
    pub status: u16,
    /// The error of reading the body.
    pub cause: hyper::Error,
}

/// A request body that the test sends in chunks.
#[derive(Debug)]
pub struct Pieces(mpsc::Receiver<Bytes>);

impl HttpConnection {
    /// Connects to `address`.
    pub async fn open(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).await;
        let stream = stream.unwrap_or_else(|error| panic!("can't connect to {address}: {error}"));
        Self::over(stream).await
    }

    /// Uses a stream that is already connected.
    pub async fn over(stream: TcpStream) -> Self {
        stream.set_nodelay(true).expect("a TCP socket sends at once if it is told");
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.expect("HTTP/1");
        tokio::spawn(connection);
        Self { sender }
    }

    /// Sends a GET request for `path` at `host`.
    pub async fn get(&mut self, host: &str, path: &str) -> HttpAnswer {
        self.request("GET", host, path).await
    }

    /// Sends a request without a body, and reads the whole response.
    pub async fn request(&mut self, method: &str, host: &str, path: &str) -> HttpAnswer {
        self.try_request(method, host, path).await.expect("the body is whole")
    }

    /// Like [`Self::request`], where the response may be truncated. The connection is closed then.
    pub async fn try_request(
        &mut self,
        method: &str,
        host: &str,
        path: &str,
    ) -> Result<HttpAnswer, TruncatedResponse> {
        let (body, pieces) = Pieces::new();
        drop(body);
        let response = self.send(method, host, path, pieces).await;
        let status = response.status().as_u16();
        let error = response.headers().get("wattle-error");
        let error = error.map(|kind| kind.to_str().expect("a kind is text").to_owned());
        let body = within("the body", PATIENCE, response.into_body().collect()).await;
        let body = body.map_err(|cause| TruncatedResponse { status, cause })?.to_bytes();
        Ok(HttpAnswer { status, error, text: String::from_utf8_lossy(&body).into_owned() })
    }

    /// Sends a request, and returns the response with its body still streaming.
    pub async fn send(
        &mut self,
        method: &str,
        host: &str,
        path: &str,
        body: Pieces,
    ) -> Response<Incoming> {
        let request = Request::builder().method(method).uri(path).header(HOST, host).body(body);
        let request = request.expect("a test writes good requests");
        let exchange = async {
            // hyper cancels a request that comes before the connection's task has finished with the previous one.
            self.sender.ready().await?;
            self.sender.send_request(request).await
        };
        within("the answer's head", PATIENCE, exchange)
            .await
            .unwrap_or_else(|error| panic!("{method} {host}{path}: {error}"))
    }
}

/// Sends a GET request for `path` at `host` on a new connection.
pub async fn get(address: SocketAddr, host: &str, path: &str) -> HttpAnswer {
    HttpConnection::open(address).await.get(host, path).await
}

/// Repeats a GET request until it returns status 200, within the default timeout of [`wait`].
pub async fn served(address: SocketAddr, host: &str, path: &str) -> HttpAnswer {
    served_within(address, host, path, wait::PATIENCE).await
}

/// Like [`served`], with another timeout.
pub async fn served_within(
    address: SocketAddr,
    host: &str,
    path: &str,
    within: Duration,
) -> HttpAnswer {
    eventually(&format!("{host}{path} is served"), within, async || {
        let answer = get(address, host, path).await;
        holds(answer.status == 200, &answer).map(|()| answer)
    })
    .await
}

impl Pieces {
    /// Creates a body and the sender of its chunks. Dropping the sender ends the body.
    pub fn new() -> (mpsc::Sender<Bytes>, Self) {
        let (sender, receiver) = mpsc::channel(1);
        (sender, Self(receiver))
    }
}

impl Body for Pieces {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.poll_recv(context).map(|piece| Some(Ok(Frame::data(piece?))))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_closed() && self.0.is_empty()
    }
}

impl HttpAnswer {
    /// The number in a counter's response.
    pub fn number(&self) -> u64 {
        assert_eq!(self.status, 200, "{self:?}");
        self.text.trim().parse().unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}
