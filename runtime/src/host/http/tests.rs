use std::pin::Pin;
use std::time::Duration;

use futures::future::BoxFuture;
use http_body_util::Empty;
use tokio::time::Instant;
use wasmtime::component::Resource;
use wasmtime_wasi_http::WasiHttpView as _;
use wasmtime_wasi_http::p2::bindings::http::types::{
    ErrorCode, Host as _, HostFields, HostOutgoingRequest, IoError,
};
use wattle_contracts::call::{CallError, ErrorKind, Source, TraceContext};
use wattle_contracts::id::{ComponentId, ContractId};

use super::*;
use crate::actor::Shared;
use crate::host_services::{
    CallContext, HostServices, HttpOutError, ImportRoute, KeyValue, KeyValueError, LogLevel,
};
use crate::limits::Limits;
use crate::state::State;

/// Answers a request for `/ok`, never one for `/never`, and fails all others.
struct Upstream;

impl HostServices for Upstream {
    fn import_route(&self, _: &ComponentId, _: &ContractId, _: &str) -> Arc<dyn ImportRoute> {
        Arc::new(|| Err(CallError::new(ErrorKind::NotLinked, "nowhere")))
    }

    fn key_value(&self, _: &ComponentId, _: &str) -> Result<Arc<dyn KeyValue>, KeyValueError> {
        Err(KeyValueError::NoSuchStore)
    }

    fn log(&self, _: &ComponentId, _: TraceContext, _: LogLevel, _: &str, _: &str) {}

    fn send_http<'a>(
        &'a self,
        context: CallContext,
        source: &'a ComponentId,
        request: http::Request<HttpBody>,
        timeouts: HttpTimeouts,
    ) -> BoxFuture<'a, Result<http::Response<HttpBody>, HttpOutError>> {
        Box::pin(async move {
            assert_eq!(context.source, Source::Component(source.clone()));
            assert_eq!(timeouts.connect, Some(Duration::from_secs(1)));
            match request.uri().path() {
                "/ok" => Ok(http::Response::new(HttpBody::full("fine"))),
                "/never" => std::future::pending().await,
                _ => Err(HttpOutError::Refused),
            }
        })
    }
}

fn call(limits: Limits) -> ActiveCall {
    let id = "shop/caller".parse().unwrap();
    let shared =
        Shared::new(id, std::collections::BTreeMap::new(), None, limits, Arc::new(Upstream));
    let deadline = Instant::now() + Duration::from_millis(50);
    let context = CallContext::new(Source::Gateway, deadline);
    ActiveCall::new(Arc::new(shared), context, Instant::now())
}

/// A request that `call` makes, not awaited yet.
fn begin(
    call: &mut ActiveCall,
    path: &str,
) -> impl Future<Output = Result<http::Response<WasiBody>, Error>> + use<> {
    let body = Empty::new().map_err(|never| match never {}).boxed_unsync();
    let request = http::Request::get(format!("http://up.example{path}")).body(body).unwrap();
    let options =
        RequestOptions { connect_timeout: Some(Duration::from_secs(1)), ..Default::default() };
    let sent = call.send_request(request, Some(options), Box::new(async { Ok(()) }));
    async move { Pin::from(sent).await.map(|(response, _)| response) }
}

async fn send(path: &str, limits: Limits) -> Result<http::Response<WasiBody>, Error> {
    begin(&mut call(limits), path).await
}

#[tokio::test]
async fn a_request_goes_out_and_its_response_comes_back() {
    let response = send("/ok", Limits::default()).await.unwrap();
    assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "fine");
}

#[tokio::test]
async fn failures_get_their_wasi_names() {
    let refused = send("/", Limits::default()).await.unwrap_err();
    assert!(matches!(refused, Error::ConnectionRefused), "{refused}");
    let late = send("/never", Limits::default()).await.unwrap_err();
    assert!(matches!(late, Error::HttpResponseTimeout), "{late}");
    let limits = Limits { outbound: 0, ..Limits::default() };
    let limited = send("/ok", limits).await.unwrap_err();
    assert!(matches!(limited, Error::InternalError(Some(_))), "{limited}");
}

#[tokio::test]
async fn the_error_of_a_body_has_its_code() {
    let error_code = |error: IoError| {
        let mut state = State::new(call(Limits::default()));
        let mut http = state.http();
        let error = http.table.push(error).unwrap();
        http.http_error_code(error).unwrap()
    };
    let code = |error: HttpOutError| {
        error_code(IoError::from(Error::from(crate::http_body::BodyError(error))))
    };
    assert!(matches!(code(HttpOutError::ReadTimeout), Some(ErrorCode::ConnectionReadTimeout)));
    assert!(matches!(code(HttpOutError::Incomplete), Some(ErrorCode::HttpResponseIncomplete)));
    let odd = code(HttpOutError::Internal("odd".into()));
    assert!(matches!(odd, Some(ErrorCode::InternalError(Some(why))) if why.contains("odd")));
    assert!(error_code(IoError::msg("of a file")).is_none());
}

/// A component need not await its requests, so it could start any number of them.
#[tokio::test]
async fn requests_over_the_concurrency_limit_are_refused_until_one_finishes() {
    let mut call = call(Limits { outstanding: 2, ..Limits::default() });
    let is_refused = |sent: Result<_, Error>| matches!(sent, Err(Error::ConnectionLimitReached));
    let first = begin(&mut call, "/never");
    let second = begin(&mut call, "/ok");
    assert!(is_refused(begin(&mut call, "/ok").await));
    // A request with a response stays outstanding until the body is read or dropped.
    let response = second.await.unwrap();
    assert!(is_refused(begin(&mut call, "/ok").await));
    drop(response);
    begin(&mut call, "/ok").await.unwrap();
    // A cancelled request no longer counts.
    let third = begin(&mut call, "/never");
    assert!(is_refused(begin(&mut call, "/ok").await));
    drop((first, third));
    let (one, two) = (begin(&mut call, "/ok"), begin(&mut call, "/ok"));
    let (one, two) = (one.await.unwrap(), two.await.unwrap());
    assert!(is_refused(begin(&mut call, "/ok").await));
    // Neither does a failed one.
    drop(one);
    assert!(matches!(begin(&mut call, "/").await, Err(Error::ConnectionRefused)));
    begin(&mut call, "/ok").await.unwrap();
    drop(two);
}

/// Their total buffered size is bounded by what one call may hold outside its memory.
#[tokio::test]
async fn body_writes_are_buffered_in_small_chunks() {
    let mut state = State::new(call(Limits::default()));
    let mut held = 0;
    for number in 0..400 {
        let mut http = state.http();
        let fields = HostFields::new(&mut http).unwrap();
        let request = HostOutgoingRequest::new(&mut http, fields).unwrap();
        let body = HostOutgoingRequest::body(&mut http, request).unwrap().unwrap();
        let mut stream = http.table.get_mut(&body).unwrap().take_output_stream().unwrap();
        let piece = stream.check_write().unwrap();
        assert!(piece <= BODY_PIECE && piece > 0);
        // Nobody reads it.
        while let Ok(piece @ 1..) = stream.check_write() {
            stream.write(vec![0; piece].into()).unwrap();
            held += piece;
        }
        assert!(number > 0 || held == 2 * BODY_PIECE, "{held}");
    }
    assert!(held <= 12 << 20, "{held} bytes");
}

#[tokio::test]
async fn fields_have_a_maximum_length() {
    let mut state = State::new(call(Limits::default()));
    let mut http = state.http();
    let fields = HostFields::new(&mut http).unwrap();
    let id = fields.rep();
    let mut append = |value: usize| {
        let fields = Resource::new_borrow(id);
        HostFields::append(&mut http, fields, "x".into(), vec![b'a'; value])
    };
    append(60 << 10).unwrap();
    assert!(append(8 << 10).is_err());
    append(1 << 10).unwrap();
}
