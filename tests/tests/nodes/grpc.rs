//! gRPC in both directions, against the client and the server of Python's `grpcio`.

use std::net::SocketAddr;
use std::process::{Command, Stdio};

use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout};
use wattle_tests::certificate::Certificate;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::requirement::left_out;
use wattle_tests::servers::Server;
use wattle_tests::wait::{PATIENCE, eventually, holds, within};
use wattle_tests::{TestMesh, Up, paths, ports};

/// The interpreter for which Debian installs its packages.
const PYTHON: &str = "/usr/bin/python3";

const METHODS: [&str; 3] = ["/test.Probe/Echo", "/test.Probe/EchoAndFail", "/test.Probe/Missing"];
const OUTCOMES: [&str; 3] =
    ["[1, 2, 3] OK", "[1, 2, 3] ABORTED sold out", "[] NOT_FOUND no such item item=7"];

const APP: &str = r#"app = "probe"
[component.probe]
wasm = "grpc.wasm"
uses = ["web"]
[[http]]
component = "probe"
path = "/test.Probe"
[provider.web]
contract = "wasi:http/outgoing-handler"
"#;

fn peer(role: &str) -> Command {
    let mut command = Command::new(PYTHON);
    command.arg(paths::in_repository("tests/tests/nodes/grpc/peer.py")).arg(role);
    command
}

/// The replies and the status of each method. An empty certificate means no TLS.
async fn call(
    (gateway, certificate): (SocketAddr, &str),
    upstream: &str,
    methods: &[&str],
) -> Vec<String> {
    let mut client = peer("call");
    client.args([&gateway.to_string(), certificate, upstream]).args(methods);
    lines(client).await
}

async fn lines(client: Command) -> Vec<String> {
    let mut client = tokio::process::Command::from(client);
    let output = client.kill_on_drop(true).output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().lines().map(Into::into).collect()
}

/// The replies and the status of a call with a silence of `seconds` between its two messages.
async fn paused(gateway: SocketAddr, upstream: &str, seconds: &str) -> String {
    let mut client = peer("pause");
    client.args([&gateway.to_string(), upstream, seconds]);
    lines(client).await.concat()
}

/// Waits until a call succeeds. The first ones also load code and open connections, which may exceed a short timeout.
async fn warm_up(gateway: SocketAddr, upstream: &str) {
    eventually("a call succeeds", PATIENCE, async || {
        let outcome = paused(gateway, upstream, "0").await;
        holds(outcome == "[1, 2] OK", outcome)
    })
    .await;
}

/// A client in the background, which is killed when it is dropped.
struct Client {
    _process: Child,
    output: Lines<BufReader<ChildStdout>>,
}

impl Client {
    fn start(role: &str, gateway: SocketAddr) -> Self {
        let mut command = tokio::process::Command::from(peer(role));
        command.arg(gateway.to_string()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut process = command.spawn().unwrap();
        let output = BufReader::new(process.stdout.take().unwrap()).lines();
        Self { _process: process, output }
    }

    async fn line(&mut self) -> String {
        within("the client's next line", PATIENCE, self.output.next_line()).await.unwrap().unwrap()
    }
}

fn has_grpcio() -> bool {
    let import = Command::new(PYTHON).args(["-c", "import grpc"]).output();
    import.is_ok_and(|import| import.status.success())
}

#[tokio::test]
async fn a_component_serves_and_calls_grpc_with_streams_and_errors() {
    if !has_grpcio() {
        let test = "a_component_serves_and_calls_grpc_with_streams_and_errors";
        return left_out(test, "python3-grpcio is not installed");
    }
    let mesh = TestMesh::new().await;
    let certificate = Certificate::write(mesh.folder(), "localhost");
    let file = certificate.file.to_str().unwrap();
    let [https, plain, secure] = [(); 3].map(|()| ports::tcp());
    let mut server = peer("serve");
    server.args([&plain.to_string(), &secure.to_string(), file]).arg(&certificate.key);
    let mut server =
        Server::start("grpc", server, mesh.folder(), &[plain.port(), secure.port()]).await;
    server.until("serve", async || server.log().find("ready").ok_or("it is starting")).await;
    let nodes = [mesh.node("a").http(), mesh.node("b").https(https, &certificate)];
    let [a, b] = Up::start_all(nodes.map(|node| node.env("SSL_CERT_FILE", file))).await;
    meet(&[&a, &b], PATIENCE).await;

    let (local, remote) = ((a.http().await, ""), (https, file));
    let secure = format!("localhost:{}", secure.port());
    let upstreams = [format!("http://{plain}"), format!("https://{secure}")];
    for provider in ["b", "a"] {
        let app = ManifestText::new(APP).and(&format!("hosts = [\"{plain}\", \"{secure}\"]\n"));
        let app = app.on("component.probe", "a").on("provider.web", provider);
        b.run(&app.write(&mesh, "app.toml").await, "probe/probe", &a).await;
        for upstream in &upstreams {
            assert_eq!(
                call(local, upstream, &METHODS).await,
                OUTCOMES,
                "{upstream} from {provider}"
            );
        }
    }
    server.stop();
    let outcome = call(local, &upstreams[0], &METHODS[..1]).await;
    assert_eq!(outcome, ["[] UNAVAILABLE ErrorCode::ConnectionRefused"]);

    let failures = [
        ("/test.Other/Echo", "[] UNIMPLEMENTED not-linked: no route"),
        ("/test.Probe/Trap", "[] INTERNAL trapped: "),
        ("/test.Probe/EchoAndTrap", "[1, 2, 3] INTERNAL the response was interrupted"),
        ("/test.Probe/NoStatus", "[1, 2, 3] INTERNAL the component's response has no grpc-status"),
    ];
    for gateway in [local, remote] {
        assert_eq!(call(gateway, "", &METHODS).await, OUTCOMES);
        let outcomes = call(gateway, "", &failures.map(|(method, _)| method)).await;
        for (index, (_, expected)) in failures.iter().enumerate() {
            assert!(outcomes[index].starts_with(expected), "{outcomes:#?}");
        }
    }
}

#[tokio::test]
async fn a_quiet_stream_outlasts_the_idle_timeout_but_not_a_time_limit() {
    if !has_grpcio() {
        let test = "a_quiet_stream_outlasts_the_idle_timeout_but_not_a_time_limit";
        return left_out(test, "python3-grpcio is not installed");
    }
    let mesh = TestMesh::new().await;
    let certificate = Certificate::write(mesh.folder(), "localhost");
    let [plain, secure] = [(); 2].map(|()| ports::tcp());
    let mut server = peer("serve");
    server.args([plain.to_string(), secure.to_string()]).args([certificate.file, certificate.key]);
    let mut server = Server::start("grpc", server, mesh.folder(), &[plain.port()]).await;
    server.until("serve", async || server.log().find("ready").ok_or("it is starting")).await;
    let nodes = ["a", "b"].map(|name| mesh.node(name).http().args(["--http-timeout", "4"]));
    let [a, b] = Up::start_all(nodes).await;
    meet(&[&a, &b], PATIENCE).await;
    let (local, remote, upstream) = (a.http().await, b.http().await, format!("http://{plain}"));

    for (limits, expected) in [("", "[1, 2] OK"), ("limits = { time = \"5s\" }\n", "[1] INTERNAL")]
    {
        let app = APP.replace("uses =", &format!("{limits}uses ="));
        let app = ManifestText::new(&app).and(&format!("hosts = [\"{plain}\"]\n"));
        let app = app.on("component.probe", "a").on("provider.web", "b");
        b.run(&app.write(&mesh, "app.toml").await, "probe/probe", &a).await;
        tokio::join!(warm_up(local, ""), warm_up(remote, ""), warm_up(remote, &upstream));
        let outcomes = tokio::join!(
            paused(local, "", "10"),
            paused(remote, "", "10"),
            paused(remote, &upstream, "10")
        );
        assert_eq!(<[String; 3]>::from(outcomes), [expected; 3]);
    }
    server.stop();
}

#[tokio::test]
async fn a_stream_ends_if_its_client_stops_reading_or_its_component_is_replaced_or_removed() {
    if !has_grpcio() {
        let test =
            "a_stream_ends_if_its_client_stops_reading_or_its_component_is_replaced_or_removed";
        return left_out(test, "python3-grpcio is not installed");
    }
    let mesh = TestMesh::new().await;
    let [node] = Up::start_all([mesh.node("a").http().args(["--http-timeout", "4"])]).await;
    let gateway = node.http().await;
    let deploy = async |version: u32| {
        let config = format!("config = {{ version = \"{version}\" }}\nuses =");
        let app = ManifestText::new(APP.replace("uses =", &config));
        let app = app.and("hosts = [\"example.com\"]\n").write(&mesh, "app.toml").await;
        node.run(&app, "probe/probe", &node).await;
        warm_up(gateway, "").await;
    };
    let quiet = async || {
        let mut client = Client::start("hold", gateway);
        assert_eq!(client.line().await, "1");
        client
    };
    deploy(1).await;

    let timeouts = async || {
        let log = node.verb(["logs", "probe"]).await.ok();
        log.matches("probe/probe did not respond in time").count()
    };
    let before = timeouts().await;
    let mut stalled = Client::start("stall", gateway);
    assert_eq!(stalled.line().await, "65536");
    eventually("the call times out", PATIENCE, async || holds(timeouts().await > before, before))
        .await;
    drop(stalled);

    let mut replaced = quiet().await;
    deploy(2).await;
    assert_eq!(replaced.line().await, "INTERNAL");
    let mut removed = quiet().await;
    node.verb(["app", "rm", "probe"]).await.ok();
    assert_eq!(removed.line().await, "INTERNAL");
}
