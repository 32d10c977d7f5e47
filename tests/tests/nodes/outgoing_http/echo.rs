//! A server that echoes requests, including trailers.

use std::convert::Infallible;
use std::net::SocketAddr;

use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::{HeaderMap, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

pub(super) async fn open() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let connection =
                http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(answer));
            tokio::spawn(connection);
        }
    });
    address
}

async fn answer(
    request: Request<Incoming>,
) -> Result<Response<impl hyper::body::Body<Data = Bytes, Error = Infallible>>, Infallible> {
    let (head, body) = request.into_parts();
    let body = body.collect().await;
    let trailers = body.as_ref().ok().and_then(|body| body.trailers()).map(text);
    let body = body.map_or(0, |body| body.to_bytes().len());
    let text = format!(
        "{} {} [{}] {body} bytes [{}]",
        head.method,
        head.uri,
        text(&head.headers),
        trailers.unwrap_or_default()
    );
    let sum = HeaderMap::from_iter([(
        "x-sum".parse().unwrap(),
        HeaderValue::from_str(&text.len().to_string()).unwrap(),
    )]);
    let body = Full::new(Bytes::from(text)).with_trailers(async { Some(Ok(sum)) });
    let response = Response::builder().header("trailer", "x-sum");
    Ok(response.header("transfer-encoding", "chunked").body(body).unwrap())
}

fn text(headers: &HeaderMap) -> String {
    let text = |(name, value): (&hyper::header::HeaderName, &HeaderValue)| {
        format!("{name}={}", value.to_str().unwrap())
    };
    let mut fields: Vec<String> = headers.iter().map(text).collect();
    fields.sort();
    fields.join(" ")
}
