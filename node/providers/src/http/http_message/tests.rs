use std::convert::Infallible;

use futures::stream;
use http::{HeaderMap, HeaderValue};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use wattle_contracts::provider::HttpRequestHead;

use super::*;

const IDLE: Duration = Duration::from_secs(30);

fn options() -> HttpRequestOptions {
    let connect = Some(Duration::from_secs(1));
    HttpRequestOptions { idle: IDLE, connect, first_byte: None, between_bytes: None, client: None }
}

/// A body with a trailer, as components write them.
fn with_trailer(data: &'static str) -> HttpBody {
    let trailers = HeaderMap::from_iter([(http::header::ETAG, HeaderValue::from_static("7"))]);
    let frames = [Frame::data(Bytes::from(data)), Frame::trailers(trailers)];
    HttpBody::new(StreamBody::new(stream::iter(frames.map(Ok::<_, Infallible>))))
}

fn request<B>(body: B) -> Request<B> {
    let request = Request::post("http://shop.example/a?b=c").header("x", "1").header("x", "2");
    request.body(body).unwrap()
}

/// A body's bytes, and its trailer.
async fn read(body: HttpBody) -> (Bytes, Option<HeaderValue>) {
    let whole = body.collect().await.unwrap();
    let trailer = whole.trailers().and_then(|trailers| trailers.get("etag").cloned());
    (whole.to_bytes(), trailer)
}

#[tokio::test]
async fn a_request_and_its_response_keep_their_trailers_between_newer_nodes() {
    let sent = request_out(request(with_trailer("body")), &options()).unwrap();
    let (read_there, answer) = request_in(&sent.payload, sent.body).unwrap();
    assert_eq!(read_there.method(), "POST");
    assert_eq!(read_there.uri(), "http://shop.example/a?b=c");
    assert_eq!(read_there.headers().get_all("x").iter().count(), 2);
    assert_eq!(answer.idle(IDLE * 9), IDLE);
    assert_eq!(answer.timeouts(IDLE).connect, Some(Duration::from_secs(1)));
    assert_eq!(read(read_there.into_body()).await, ("body".into(), Some("7".parse().unwrap())));

    let reply = answer.response(Response::new(with_trailer("fine"))).unwrap();
    let response = sent.response.read(reply).unwrap().unwrap();
    assert_eq!(response.status(), 200);
    assert_eq!(read(response.into_body()).await, ("fine".into(), Some("7".parse().unwrap())));
}

#[tokio::test]
async fn messages_interoperate_with_nodes_of_version_0_1() {
    let sent = request_out(request(with_trailer("body")), &options()).unwrap();
    let head: HttpRequestHead = wire::decode(&sent.older.payload().unwrap()).unwrap();
    assert_eq!(head, http_heads::request_head(&request(HttpBody::empty())));
    let body = plain(sent.body.unwrap());
    let (read_there, answer) = request_in(&sent.older.payload().unwrap(), Some(body)).unwrap();
    assert_eq!(read(read_there.into_body()).await, ("body".into(), None));
    assert_eq!(answer.timeouts(IDLE).first_byte, Some(IDLE));

    let reply = answer.response(Response::new(with_trailer("fine"))).unwrap();
    wire::decode::<HttpResponseHead>(&reply.payload).unwrap();
    let response = sent.response.read(reply).unwrap().unwrap();
    assert_eq!(read(response.into_body()).await, ("fine".into(), None));
}

#[test]
fn a_direct_client_travels_as_its_address_and_a_component_reads_the_same() {
    let client = DirectClient { address: [192, 0, 2, 7].into(), is_https: true };
    let mut request = request(());
    request.headers_mut().insert("host", HeaderValue::from_static("shop.example:8080"));
    request.extensions_mut().insert(client);
    let headers = for_component(request.clone()).headers().clone();
    assert_eq!(headers["forwarded"], "for=192.0.2.7;host=\"shop.example:8080\";proto=https");

    let sent = request_out(request.map(|()| HttpBody::empty()), &options()).unwrap();
    assert!(!String::from_utf8_lossy(&sent.payload).contains("forwarded"));
    // Nodes of version 0.1 set no headers themselves.
    for payload in [sent.payload, sent.older.payload().unwrap()] {
        let (read_there, _) = request_in(&payload, None).unwrap();
        assert_eq!(*read_there.headers(), headers);
    }
}

#[test]
fn an_upstream_error_is_carried_in_both_versions() {
    let provider: ComponentId = "shop/web".parse().unwrap();
    let sent = request_out(request(HttpBody::empty()), &options()).unwrap();
    let (_, answer) = request_in(&sent.payload, None).unwrap();
    let reply = answer.failure(&provider, HttpOutError::Refused).unwrap();
    let failure = sent.response.read(reply).unwrap().err().unwrap();
    assert_eq!(HttpOutError::from(failure), HttpOutError::Refused);

    let (_, answer) = request_in(&sent.older.payload().unwrap(), None).unwrap();
    let error = answer.failure(&provider, HttpOutError::Refused).err().unwrap();
    assert_eq!(error.to_string(), "unreachable: `shop/web`: the connection was refused");
    let mut route = CallRoute {
        source: wattle_contracts::call::Source::Gateway,
        target: provider,
        contract: OUTGOING.clone(),
        function: "handle".into(),
        encoding: wattle_contracts::call::Encoding::Message,
    };
    assert_eq!(failure_of_host(&error, &route), Some(HttpOutError::Refused));
    route.contract = ContractId::http_handler();
    assert_eq!(failure_of_host(&error, &route), None);
}

#[tokio::test]
async fn a_request_is_still_read_after_its_response_is_complete() {
    let (mut more, pieces) = BodyStream::channel(1);
    let sent = request_out(request(plain_in(Some(pieces))), &options()).unwrap();
    let (read_there, answer) = request_in(&sent.payload, sent.body).unwrap();
    let reply = answer.response(Response::new(HttpBody::full("early"))).unwrap();
    let mut stream = reply.body.unwrap();
    let mut records = Vec::new();
    // The end of the body is not the end of the call.
    for _ in 0..2 {
        records.extend(stream.next().await.unwrap().unwrap());
    }
    assert!(futures::poll!(std::pin::pin!(stream.next())).is_pending());
    let reply = Reply::streaming(reply.payload, BodyStream::from_bytes(records));
    let response = sent.response.read(reply).unwrap().unwrap();
    assert_eq!(read(response.into_body()).await.0, "early");

    let reading = tokio::spawn(read(read_there.into_body()));
    assert!(more.send("late".into()).await);
    more.finish().await;
    assert_eq!(reading.await.unwrap().0, "late");
    assert!(stream.next().await.is_none());
}

#[tokio::test]
async fn a_body_without_an_end_is_not_complete() {
    let options = options();
    let sent = request_out(request(HttpBody::full("x")), &options).unwrap();
    let cut = BodyStream::from_bytes(wattle_contracts::http::encode_data(b"x"));
    let (read_there, _) = request_in(&sent.payload, Some(cut)).unwrap();
    read_there.into_body().collect().await.unwrap_err();
}

#[test]
fn a_bad_head_is_an_error() {
    assert!(request_in(b"\xff\xff\xff", None).is_err());
    let sent = request_out(request(HttpBody::empty()), &options()).unwrap();
    assert!(sent.response.read(Reply::new(Bytes::new())).is_err());
    let head = HttpRequestHead { method: "GE T".into(), uri: "/".into(), headers: vec![] };
    assert!(request_in(&wire::encode(&head).unwrap(), None).is_err());
}

#[test]
fn an_error_is_reported_with_its_kind() {
    let response = error_response(&CallError::new(ErrorKind::Deadline, "too late"));
    assert_eq!(response.status(), 504);
    assert_eq!(response.headers()["wattle-error"], "deadline");
}
