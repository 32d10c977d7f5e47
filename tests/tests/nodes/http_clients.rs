//! Requests from third-party HTTP clients to a gateway.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::process::Command;
use wattle_tests::certificate::Certificate;
use wattle_tests::command::{self, Answer};
use wattle_tests::http::served;
use wattle_tests::manifest::ManifestText;
use wattle_tests::wait::{PATIENCE, within};
use wattle_tests::{TestMesh, TestNode, ports, requirement};

const HOST: &str = "shop.example";

/// A gateway for HTTP and HTTPS, with a component that echoes the request.
struct Site {
    mesh: TestMesh,
    _node: TestNode,
    http: SocketAddr,
    https: SocketAddr,
    certificate: PathBuf,
}

impl Site {
    async fn new() -> Self {
        let mesh = TestMesh::new().await;
        let certificate = Certificate::write(&mesh.folder().join("tls"), HOST);
        let https = ports::tcp();
        let node = mesh.node("edge").http().https(https, &certificate).start().await;
        node.run(
            &ManifestText::streamer().write(&mesh, "app.toml").await,
            "streamer/streamer",
            &node,
        )
        .await;
        let http = node.http().await;
        served(http, HOST, "/request").await;
        Self { mesh, _node: node, http, https, certificate: certificate.file }
    }

    /// Runs curl with `args`, in which `HTTP` and `HTTPS` stand for the site's URLs, and has it print a final
    /// summary.
    async fn curl(&self, args: &[&str]) -> Answer {
        let mut curl = Command::new("curl");
        curl.current_dir(self.mesh.folder()).args(["--silent", "--show-error", "--max-time", "20"]);
        curl.args(["--noproxy", HOST, "--cacert"]).arg(&self.certificate);
        curl.args(["--write-out", "\n%{http_code} by %{http_version}, %{num_connects} new\n"]);
        for address in [self.http, self.https] {
            curl.args(["--resolve", &format!("{HOST}:{}:{}", address.port(), address.ip())]);
        }
        let [http, https] = [("http", self.http), ("https", self.https)]
            .map(|(scheme, address)| format!("{scheme}://{HOST}:{}", address.port()));
        curl.args(args.iter().map(|arg| arg.replace("HTTPS", &https).replace("HTTP", &http)));
        command::run(curl).await
    }

    /// Writes `text` on a connection of its own and ends its side, then reads to the end.
    async fn say(&self, text: &str) -> String {
        let mut stream = TcpStream::connect(self.http).await.unwrap();
        stream.write_all(text.as_bytes()).await.unwrap();
        stream.shutdown().await.unwrap();
        let mut answer = String::new();
        within("the answer", PATIENCE, stream.read_to_string(&mut answer)).await.unwrap();
        answer
    }
}

/// curl arguments, and the texts that its output must contain.
const CURL: &[(&[&str], &[&str])] = &[
    (&["HTTP/request?a=b"], &["GET http://shop.example:", "/request?a=b\n", "200 by 1.1"]),
    (&["--http1.0", "HTTP/request"], &["200 by 1,"]),
    (&["--http2", "HTTP/request"], &["200 by 1.1"]),
    (
        &["--http2-prior-knowledge", "HTTP/request"],
        &["GET http://shop.example:", "x-forwarded-host: shop.example:", "200 by 2"],
    ),
    (
        &["HTTPS/request"],
        &["GET https://shop.example:", "x-forwarded-proto: https", ";proto=https", "200 by 2"],
    ),
    (&["--http1.1", "HTTPS/request"], &["GET https://shop.example:", "200 by 1.1"]),
    (&["--tls-max", "1.2", "HTTPS/request"], &["200 by 2"]),
    // Bodies.
    (&["--data-binary", "hello", "HTTP/"], &["hello\n200"]),
    (&["-T", "large", "HTTP/", "-o", "back"], &["200 by 1.1"]),
    (&["-T", "large", "-H", "transfer-encoding: chunked", "HTTP/", "-o", "back"], &["200 by 1.1"]),
    (&["-T", "-", "HTTP/"], &["200 by 1.1"]),
    (&["-T", "large", "HTTPS/", "-o", "back"], &["200 by 2"]),
    // It sends the body after the interim response, and never without one in this time.
    (
        &["--expect100-timeout", "30", "-H", "expect: 100-continue", "-d", "hello", "HTTP/", "-i"],
        &["HTTP/1.1 100 Continue", "hello\n200"],
    ),
    (&["-I", "HTTP/status/200"], &["content-length: 7", "\n\n200 by 1.1"]),
    (&["-I", "HTTPS/status/200"], &["content-length: 7", "200 by 2"]),
    (&["--compressed", "HTTP/request"], &["accept-encoding: ", "gzip", "200"]),
    (&["-r", "5-9", "HTTP/request"], &["range: bytes=5-9", "200"]),
    (&["HTTP/status/206"], &["206"]),
    // Statuses that forbid a body have none, and the connection is reused.
    (&["HTTP/status/204", "HTTP/status/304", "HTTP/bytes/0"], &["204", "304", "200 by 1.1, 0 new"]),
    (&["HTTPS/status/204", "HTTPS/status/304"], &["204 by 2, 1 new", "304 by 2, 0 new"]),
    // Hosts and targets.
    (&["-H", "Host: SHOP.example.", "HTTP/request"], &["//SHOP.example./request", "200"]),
    (&["-H", "Host:", "HTTP/request"], &["the request has no Host header", "400"]),
    (&["-H", "Host;", "HTTP/request"], &["Host header is malformed", "400"]),
    (&["--path-as-is", "HTTP/request/../a//b"], &["/request/../a//b\n", "200"]),
    (
        &["--request-target", "http://other.example/request", "HTTP"],
        &["GET http://other.example/request"],
    ),
    (&["-X", "OPTIONS", "--request-target", "*", "HTTP"], &["200 by 1.1"]),
    // Requests that can't be passed to a component.
    (
        &["-H", "connection: upgrade", "-H", "upgrade: websocket", "HTTP/chat"],
        &["serves no WebSockets", "wattle:websocket/handler", "501"],
    ),
];

#[tokio::test]
async fn curl_works_with_any_options() {
    if !requirement::programs("curl_works_with_any_options", &["curl"]) {
        return;
    }
    let site = Site::new().await;
    let large = vec![b'x'; 3_000_000];
    site.mesh.write("large", &large);
    for (args, parts) in CURL {
        let answer = site.curl(args).await;
        let said = answer.stdout.replace('\r', "");
        for part in *parts {
            assert!(said.contains(part), "no `{part}`: {answer:#?}");
        }
        if args.contains(&"back") {
            let back = std::fs::read(site.mesh.folder().join("back")).unwrap();
            assert!(back == large, "{args:?}: {} bytes", back.len());
        }
    }
    // Used as an HTTPS proxy, it receives CONNECT.
    let proxy = format!("http://{}", site.http);
    let refused = site.curl(&["--noproxy", "", "--proxy", &proxy, "https://a.example/"]).await;
    assert!(refused.stderr.contains("501"), "{refused:#?}");
}

#[tokio::test]
async fn request_heads_are_accepted_up_to_a_generous_limit() {
    if !requirement::programs("request_heads_are_accepted_up_to_a_generous_limit", &["curl"]) {
        return;
    }
    let site = Site::new().await;
    for (path, field, scheme, status) in [
        (60_000, 10, "HTTP", "200 by 1.1"),
        (70_000, 10, "HTTP", "414 by 1.1"),
        (10, 50_000, "HTTP", "200 by 1.1"),
        (10, 900_000, "HTTP", "431 by 1.1"),
        (60_000, 10, "HTTPS", "200 by 2"),
        (10, 50_000, "HTTPS", "200 by 2"),
    ] {
        site.mesh.write("headers", format!("x-long: {}\n", "x".repeat(field)));
        let url = format!("{scheme}/request?{}", "x".repeat(path));
        let answer = site.curl(&["-o", "answer", "-H", "@headers", &url]).await;
        assert!(answer.stdout.contains(status), "{scheme} {path} {field}: {:?}", answer.stdout);
    }
}

#[tokio::test]
async fn requests_written_by_hand_are_answered() {
    let site = Site::new().await;
    let chunked = "POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\ntrailer: x-sum\r\n\r\n\
                   5\r\nhello\r\n0\r\nx-sum: 1\r\n\r\n";
    let get = "GET /bytes/1 HTTP/1.1\r\nhost: a\r\n\r\n";
    for (text, oks, part) in [
        ("GET /status/200 HTTP/1.0\r\n\r\n".to_owned(), 1, "a body"),
        ("GET /status/200 HTTP/1.1\nhost: a\n\n".to_owned(), 1, "a body"),
        (chunked.to_owned(), 1, "hello"),
        // Pipelined requests.
        (get.repeat(20), 20, "\0"),
        (format!("{chunked}{get}"), 2, "hello"),
        (format!("OPTIONS * HTTP/1.1\r\nhost: a\r\n\r\n{get}"), 2, "\0"),
    ] {
        let answer = site.say(&text).await;
        assert_eq!(answer.matches(" 200 OK\r\n").count(), oks, "{text}\n{answer}");
        assert!(answer.contains(part), "{text}\n{answer}");
    }
}

#[tokio::test]
async fn many_concurrent_requests_succeed_in_each_http_version() {
    if !requirement::programs("many_concurrent_requests_succeed_in_each_http_version", &["h2load"])
    {
        return;
    }
    let site = Site::new().await;
    for (flags, url) in [
        (&["--h1", "-m1"][..], format!("http://{}/bytes/100", site.http)),
        (&["-m10"][..], format!("http://{}/bytes/100", site.http)),
        (&["-m10"][..], format!("https://{}/bytes/100", site.https)),
        (&["--h1", "-m1"][..], format!("https://{}/bytes/100", site.https)),
    ] {
        let mut h2load = Command::new("h2load");
        h2load.args(["-n", "400", "-c", "8"]).args(flags).arg(&url);
        let said = within("all answers", Duration::from_secs(20), command::run(h2load)).await.ok();
        assert!(said.contains("400 succeeded, 0 failed, 0 errored, 0 timeout"), "{url}: {said}");
    }
}
