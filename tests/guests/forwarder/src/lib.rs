//! A component for WASI 0.3 that also imports store and configuration interfaces that predate it.
//!
//! | request | response |
//! | --- | --- |
//! | `GET /HOST/PATH` | a greeting from its configuration, followed by the body of `http://HOST/PATH`; the host `-` sends no authority |
//! | anything else | the request's body, piece by piece |
//!
//! It keeps running after it has returned the response, until the body is sent, and logs the result.

mod stores {
    wit_bindgen::generate!({ path: "../wit/http", world: "forwarder", generate_all });
}

use stores::wasi::config::store as config;
use stores::wasi::keyvalue::{atomics, store};
use wasip3::clocks::monotonic_clock;
use wasip3::http::client;
use wasip3::http::types::{ErrorCode, Fields, Method, Request, Response, Scheme};
use wasip3::wit_bindgen::{self, StreamReader, StreamResult, StreamWriter};
use wasip3::{wit_future, wit_stream};

/// Size of one read, in bytes.
const PIECE: usize = 16 * 1024;

struct Forwarder;

impl wasip3::exports::http::handler::Guest for Forwarder {
    async fn handle(request: Request) -> Result<Response, ErrorCode> {
        let (greeting, source) = match request.get_method() {
            Method::Get => (greeting()?, ask(&request).await?),
            _ => {
                let (_, read) = wit_future::new(|| Ok(()));
                (String::new(), Request::consume_body(request, read).0)
            }
        };
        let (sink, body) = wit_stream::new();
        let (_, no_trailers) = wit_future::new(|| Ok(None));
        let (response, sent) = Response::new(Fields::new(), Some(body), no_trailers);
        wit_bindgen::spawn(async move {
            copy(greeting, source, sink).await;
            println!("sent: {:?}", sent.await);
        });
        Ok(response)
    }
}

/// Returns the configured greeting, with the number of times that it was requested.
fn greeting() -> Result<String, ErrorCode> {
    let broken = |why: String| ErrorCode::InternalError(Some(why));
    let greeting = config::get("greeting").map_err(|error| broken(format!("{error:?}")))?;
    let bucket = store::open("visits").map_err(|error| broken(error.to_string()))?;
    let visits =
        atomics::increment(&bucket, "all", 1).map_err(|error| broken(error.to_string()))?;
    Ok(format!("{} {visits}\n", greeting.unwrap_or_default()))
}

/// Returns the response body of the host that the path names.
async fn ask(request: &Request) -> Result<StreamReader<u8>, ErrorCode> {
    monotonic_clock::wait_for(1_000_000).await;
    let invalid = |()| ErrorCode::HttpRequestUriInvalid;
    let target = request.get_path_with_query().unwrap_or_default();
    let (host, path) = target.trim_start_matches('/').split_once('/').unwrap_or((&target, ""));
    let (_, no_trailers) = wit_future::new(|| Ok(None));
    let (request, _) = Request::new(Fields::new(), None, no_trailers, None);
    request.set_scheme(Some(&Scheme::Http)).map_err(invalid)?;
    request.set_authority(Some(host).filter(|host| *host != "-")).map_err(invalid)?;
    request.set_path_with_query(Some(&format!("/{path}"))).map_err(invalid)?;
    let response = client::send(request).await?;
    let (_, read) = wit_future::new(|| Ok(()));
    Ok(Response::consume_body(response, read).0)
}

/// Writes `first` and then `source` to `sink`. Stops early if the reader is gone.
async fn copy(first: String, mut source: StreamReader<u8>, mut sink: StreamWriter<u8>) {
    let mut piece = first.into_bytes();
    while piece.is_empty() || sink.write_all(piece).await.is_empty() {
        let (read, bytes) = source.read(Vec::with_capacity(PIECE)).await;
        if !matches!(read, StreamResult::Complete(_)) {
            return;
        }
        piece = bytes;
    }
}

wasip3::http::service::export!(Forwarder);
