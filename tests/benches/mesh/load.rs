//! A closed-loop HTTP load generator.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

use crate::statistics::{nanos_since, rate};

/// A request without a body, and the response that it must get.
#[derive(Clone, Copy)]
pub(crate) struct Exchange {
    pub(crate) method: &'static str,
    pub(crate) path: &'static str,
    pub(crate) authorization: Option<&'static str>,
    pub(crate) response: Expected,
}

/// The expected body of a response.
#[derive(Clone, Copy)]
pub(crate) enum Expected {
    Exactly(&'static str),
    /// For a body that begins with an id or a count.
    EndingIn(&'static str),
}

impl Exchange {
    /// Sends the request once, and returns the body of any response.
    pub(crate) async fn text(self, server: SocketAddr) -> Result<String> {
        let stream = TokioIo::new(TcpStream::connect(server).await?);
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
        tokio::spawn(connection);

        let response = sender.send_request(self.request()?).await?;
        let body = response.into_body().collect().await?.to_bytes();
        Ok(String::from_utf8_lossy(&body).into_owned())
    }

    fn request(self) -> Result<Request<Empty<Bytes>>> {
        let mut request =
            Request::builder().method(self.method).uri(self.path).header("host", "bench");
        if let Some(authorization) = self.authorization {
            request = request.header("authorization", authorization);
        }
        Ok(request.body(Empty::new())?)
    }
}

impl Expected {
    fn matches(self, body: &[u8]) -> bool {
        match self {
            Self::Exactly(text) => body == text.as_bytes(),
            Self::EndingIn(text) => body.ends_with(text.as_bytes()),
        }
    }
}

pub(crate) const HELLO: Exchange = Exchange {
    method: "GET",
    path: "/",
    authorization: None,
    response: Expected::Exactly("hello\n"),
};

/// Requests per second, and the nanoseconds of each.
pub(crate) struct Load {
    pub(crate) rate: f64,
    pub(crate) times: Vec<u64>,
}

/// Repeats `exchange` for `time` over `connections` keep-alive connections, at least once and one at a time on each.
pub(crate) async fn put(
    server: SocketAddr,
    exchange: Exchange,
    connections: usize,
    time: Duration,
) -> Result<Load> {
    let begun = Instant::now();
    let end = begun + time;
    let clients: Vec<_> =
        (0..connections).map(|_| tokio::spawn(client(server, exchange, end))).collect();
    let mut times = Vec::new();
    for client in clients {
        times.append(&mut client.await??);
    }
    Ok(Load { rate: rate(times.len() as u64, begun.elapsed()), times })
}

async fn client(server: SocketAddr, exchange: Exchange, end: Instant) -> Result<Vec<u64>> {
    let stream = TcpStream::connect(server).await?;
    stream.set_nodelay(true)?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let connection = tokio::spawn(connection);
    let mut times = Vec::new();
    while times.is_empty() || Instant::now() < end {
        let begun = Instant::now();
        let request = exchange.request()?;
        sender.ready().await?;
        let response = sender.send_request(request).await?;
        let status = response.status();
        let body = response.into_body().collect().await?.to_bytes();
        ensure!(
            status == StatusCode::OK && exchange.response.matches(&body),
            "it answered {status}: {}",
            String::from_utf8_lossy(&body)
        );
        times.push(nanos_since(begun));
    }
    drop(sender);
    connection.await??;
    Ok(times)
}
