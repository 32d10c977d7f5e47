//! Outgoing HTTP requests of components behave the same wherever the provider runs, and whichever gateway
//! received the incoming request.

mod echo;
mod nginx;
mod peculiar;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use futures::stream::{self, StreamExt as _};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Body, Frame, Incoming};
use hyper::client::conn::{http1, http2};
use hyper::header::{HeaderMap, HeaderValue};
use hyper::{Request, Response, Version};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::{TcpSocket, TcpStream};
use wattle_tests::http::Pieces;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, within};
use wattle_tests::{TestMesh, TestNode, Up};

use peculiar::Peculiar;

/// Timeout for the start of a response, in seconds. A body that makes progress may take longer.
const TIMEOUT: &str = "8";

/// A request that the component makes, and its expected report.
struct Case {
    host: String,
    method: &'static str,
    path: &'static str,
    /// See the guest `courier`.
    words: &'static str,
    /// The body, in parts separated by `|`. One part is sent every 700 ms.
    body: &'static str,
    /// Parts of the report.
    says: Vec<&'static str>,
}

fn case(
    host: impl ToString,
    (method, path): (&'static str, &'static str),
    words: &'static str,
    says: &[&'static str],
) -> Case {
    let host = host.to_string();
    Case { host, method, path, words, body: "", says: says.to_vec() }
}

impl Case {
    fn with(self, body: &'static str) -> Self {
        Self { body, ..self }
    }
}

/// Cases with well-behaved servers.
fn good(echo: SocketAddr) -> Vec<Case> {
    let (get, post) = (("GET", "x"), ("POST", "x?a=%20b"));
    vec![
        case(echo, get, "", &["status: 200", "GET /x [host=", "] 0 bytes []"]),
        case(echo, get, "te", &["connection=te", "te=trailers", "\ntrailer: x-sum: "]),
        case(echo, post, "", &["POST /x?a=%20b [content-length=0 "]),
        case(echo, post, "forward", &["transfer-encoding=chunked] 5 bytes [x-late=7]"])
            .with("hello"),
        case(echo, post, "forward length=5", &["[content-length=5 ", "] 5 bytes []"]).with("hello"),
        case(echo, post, "forward length=0", &["[content-length=0 ", "] 0 bytes []"]),
        case(echo, post, "forward length=9", &["error: "]).with("hello"),
        case(echo, get, "forward", &["GET", "transfer-encoding=chunked] 5 bytes"]).with("hello"),
        case(echo, ("HEAD", "x"), "te", &["status: 200", "body: 0 bytes"]),
        case(echo, ("DELETE", "x"), "", &["DELETE /x [host="]),
        // A body that makes progress does not time out.
        case(echo, post, "forward", &["] 14 bytes ["]).with("a|b|c|d|e|f|g|h|i|j|k|l|m|n"),
    ]
}

/// Unusual and failing cases.
fn odd(odd: SocketAddr, closed: SocketAddr, full: SocketAddr) -> Vec<Case> {
    let name = "a".repeat(64) + ".example";
    let get = |path| ("GET", path);
    vec![
        case(odd, get("old"), "", &["status: 200", "x-version: 1.0", "body: 3 bytes: old"]),
        case(odd, get("close"), "", &["body: 13 bytes: until the end\n"]),
        case(odd, get("interim"), "", &["status: 200", "body: 2 bytes: ok"]),
        case(odd, get("nothing"), "", &["status: 204", "x-a: 1", "body: 0 bytes"]),
        case(odd, get("not-modified"), "", &["status: 304", "etag: \"7\"", "body: 0 bytes"]),
        case(odd, ("HEAD", "head"), "", &["content-length: 5", "body: 0 bytes"]),
        case(odd, get("empty"), "", &["content-length: 0", "body: 0 bytes"]),
        case(odd, get("pieces"), "between=5000", &["body: 4 bytes: aaaa"]),
        case(
            odd,
            get("cut"),
            "",
            &["body: 3 bytes: cut", "error: ErrorCode::HttpResponseIncomplete"],
        ),
        case(odd, get("garbage"), "", &["error: ErrorCode::HttpProtocolError"]),
        case(odd, get("reset"), "", &["error: ErrorCode::ConnectionTerminated"]),
        case(odd, get("end"), "", &["error: ErrorCode::ConnectionTerminated"]),
        case(odd, get("silence"), "first=300", &["error: ErrorCode::HttpResponseTimeout"]),
        case(
            odd,
            get("slow"),
            "between=3000",
            &["body: 1 bytes: a", "error: ErrorCode::ConnectionReadTimeout"],
        ),
        case(odd, get("x"), "tls", &["error: ErrorCode::TlsProtocolError"]),
        case(closed, get("x"), "", &["error: ErrorCode::ConnectionRefused"]),
        case(full, get("x"), "connect=300", &["error: ErrorCode::ConnectionTimeout"]),
        case(name, get("x"), "", &["error: ErrorCode::DnsError"]),
        case("127.0.0.1:1", get("x"), "", &["error: ErrorCode::HttpRequestDenied"]),
    ]
}

fn of_nginx(nginx: SocketAddr) -> Vec<Case> {
    let upload = |path| ("POST", path);
    vec![
        case(
            nginx,
            ("GET", "page.txt"),
            "",
            &["content-length: 15", "body: 15 bytes: a page of nginx"],
        ),
        case(nginx, ("HEAD", "page.txt"), "", &["content-length: 15", "body: 0 bytes"]),
        case(nginx, ("GET", "none"), "", &["status: 404"]),
        case(nginx, ("GET", "moved"), "", &["status: 301", "location: http"]),
        case(nginx, ("POST", "page.txt"), "", &["status: 405"]),
        case(nginx, upload("asked"), "", &["POST length=0 coding= host=127"]),
        case(nginx, upload("asked"), "forward", &["POST length= coding=chunked"]).with("hello"),
        case(nginx, upload("asked"), "forward length=5", &["POST length=5 coding= "]).with("hello"),
        case(nginx, upload("upload"), "forward", &["POST length=5 coding= "]).with("hello"),
        case(nginx, upload("small"), "forward length=5", &["status: 413"]).with("hello"),
    ]
}

/// Two nodes, and a component on one of them, twice: with its provider on the same node, and on the other one.
async fn site(mesh: &TestMesh, hosts: &[SocketAddr]) -> [TestNode; 2] {
    let node = |name| mesh.node(name).http().args(["--http-timeout", TIMEOUT]);
    let [near, far] = Up::start_all([node("near"), node("far")]).await;
    meet(&[&near, &far], PATIENCE).await;
    let hosts: Vec<String> = hosts.iter().map(|host| format!("\"{host}\"")).collect();
    let hosts = hosts.join(", ");
    let mut text = "app = \"post\"\n".to_owned();
    for name in ["near", "far"] {
        text += &format!(
            r#"
[component.to-{name}]
wasm = "courier.wasm"
on = {{ name = "near" }}

[provider.{name}]
contract = "wasi:http/outgoing-handler"
hosts = [{hosts}, "*"]
on = {{ name = "{name}" }}

[[link]]
from = "to-{name}"
contract = "wasi:http/outgoing-handler"
to = "{name}"

[[http]]
component = "to-{name}"
host = "{name}"
"#
        );
    }
    let manifest = ManifestText::new(text).write(mesh, "post.toml").await;
    near.run(&manifest, "post/to-near", &near).await;
    for node in [&near, &far] {
        node.sees_running("post/to-far", &[&near]).await;
    }
    [near, far]
}

/// The response to a request on a connection of its own.
async fn send<B>(gateway: SocketAddr, request: Request<B>) -> Response<Incoming>
where
    B: Body<Data = Bytes, Error = Infallible> + Send + Unpin + 'static,
{
    let stream = TokioIo::new(TcpStream::connect(gateway).await.unwrap());
    let response = match request.version() {
        Version::HTTP_2 => {
            let (mut sender, connection) =
                http2::handshake(TokioExecutor::new(), stream).await.unwrap();
            tokio::spawn(connection);
            sender.send_request(request).await
        }
        _ => {
            let (mut sender, connection) = http1::handshake(stream).await.unwrap();
            tokio::spawn(connection);
            sender.send_request(request).await
        }
    };
    response.unwrap()
}

/// The report of the courier that is served as `host`.
async fn report(gateway: SocketAddr, version: Version, host: &str, case: &Case) -> String {
    let trailers =
        HeaderMap::from_iter([("x-late".parse().unwrap(), HeaderValue::from_static("7"))]);
    let parts = case.body.split('|').filter(|part| !part.is_empty());
    let frames = stream::iter(parts).enumerate().then(|(number, part)| async move {
        if number > 0 {
            tokio::time::sleep(Duration::from_millis(700)).await;
        }
        Ok::<_, Infallible>(Frame::data(Bytes::from_static(part.as_bytes())))
    });
    let frames = frames.chain(stream::iter([Ok(Frame::trailers(trailers))]));
    let target = format!("/{}/{}", case.host, case.path);
    let mut request = match version {
        Version::HTTP_2 => Request::post(format!("http://{host}{target}")).version(version),
        // HTTP/2 handles this by itself.
        _ => Request::post(target)
            .header("host", host)
            .header("trailer", "x-late")
            .header("transfer-encoding", "chunked"),
    };
    // The courier says the same of its own body.
    let trailer = if case.words.contains("length") { "" } else { " trailer=x-late" };
    request = request.header("courier", format!("method={} {}{trailer}", case.method, case.words));
    let request = request.header("te", "trailers").body(Box::pin(StreamBody::new(frames)));
    let sent = send(gateway, request.unwrap());
    let response = within("the head of the report", PATIENCE, sent).await;
    assert_eq!(response.status(), 200, "{host}: {} {}", case.path, case.words);
    let body = within("the report", PATIENCE, response.into_body().collect()).await.unwrap();
    let trailers = body.trailers().expect("the courier ends with a trailer");
    assert_eq!(trailers["x-courier"], "done");
    String::from_utf8(body.to_bytes().to_vec()).unwrap()
}

/// All reports of a case: by both nodes' gateways, in two versions of HTTP, from both components.
async fn reports(nodes: &[TestNode; 2], case: &Case) -> Vec<(String, String)> {
    let mut asked = Vec::new();
    for (node, version) in nodes.iter().zip([Version::HTTP_11, Version::HTTP_2]) {
        let gateway = node.http().await;
        for host in ["near", "far"] {
            let way = format!("in by {}, out by {host}", node.name());
            asked.push(async move { (way, report(gateway, version, host, case).await) });
        }
    }
    join_all(asked).await
}

#[tokio::test]
async fn outgoing_http_gives_the_same_results_from_any_egress_node() {
    let mesh = TestMesh::new().await;
    let echo = echo::open().await;
    // Two, since connections are used again for requests to the same address.
    let (mut peculiar, mut hasty) = (Peculiar::open().await, Peculiar::open().await);
    let closed = wattle_tests::ports::tcp();
    // A server that accepts no more connections: its backlog holds one.
    let full = TcpSocket::new_v4().unwrap();
    full.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let full = full.listen(0).unwrap();
    let full_address = full.local_addr().unwrap();
    let _waiting = TcpStream::connect(full_address).await.unwrap();
    let test = "requests to nginx";
    let nginx = nginx::start(test, &mesh).await;
    let mut hosts = vec![echo, peculiar.address, hasty.address, closed, full_address];
    hosts.extend(nginx.as_ref().map(|(_, address)| *address));
    let nodes = site(&mesh, &hosts).await;

    let mut cases = good(echo);
    cases.extend(odd(peculiar.address, closed, full_address));
    let says = ["status: 200", "body: 5 bytes: early"];
    cases.push(case(hasty.address, ("POST", "early"), "forward", &says).with("lat|er"));
    cases.extend(nginx.iter().flat_map(|(_, address)| of_nginx(*address)));
    let mut wrong = Vec::new();
    let outcomes = stream::iter(&cases).map(async |case| (case, reports(&nodes, case).await));
    for (case, reports) in outcomes.buffer_unordered(8).collect::<Vec<_>>().await {
        let (_, first) = &reports[0];
        let is_same = reports.iter().all(|(_, report)| report == first);
        let is_read = !first.contains("nobody reads the body");
        if !is_same || !is_read || !case.says.iter().all(|part| first.contains(part)) {
            let reports = reports.iter().map(|(way, report)| format!("{way}:\n{report}"));
            let reports = reports.collect::<Vec<_>>().join("\n");
            wrong.push(format!("--- {} {}: {:?}\n{reports}", case.path, case.words, case.says));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));

    // External failures don't count against the requesting node.
    let metrics = nodes[0].metrics().await;
    for fault in ["deadline", "internal", "overloaded", "unreachable"] {
        assert_eq!(metrics.counter(&format!("calls_out{{outcome=\"{fault}\"}}")), 0, "{fault}");
    }

    // A server may keep reading after it has responded.
    for _ in 0..4 {
        let read = within("the request is read", PATIENCE, hasty.seen.recv()).await;
        assert_eq!(read.as_deref(), Some("read /early"));
    }

    // If nobody waits for the response any more, the host sees the connection close.
    let gateway = nodes[0].http().await;
    for host in ["near", "far"] {
        // The courier leaves only after the end of this body, which is held until the server has the request.
        let (body, pieces) = Pieces::new();
        body.send("x".into()).await.unwrap();
        let request = Request::post(format!("/{}/silence?left", peculiar.address))
            .header("host", host)
            .header("courier", "method=GET forward leave=100");
        let release = async {
            peculiar.sees("asked /silence?left").await;
            drop(body);
        };
        let ask = async {
            let response = send(gateway, request.body(pieces).unwrap()).await;
            response.into_body().collect().await.unwrap().to_bytes()
        };
        let (said, ()) = tokio::join!(within("the report", PATIENCE, ask), release);
        assert!(said.ends_with(b"left\n"), "{said:?}");
        peculiar.sees("gone /silence?left").await;

        let half = case(peculiar.address, ("GET", "half?left"), "head", &[]);
        let said = report(gateway, Version::HTTP_11, host, &half).await;
        assert!(said.ends_with("left\n"), "{said}");
        peculiar.sees("gone /half?left").await;
    }
}
