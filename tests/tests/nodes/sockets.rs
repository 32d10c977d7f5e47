//! Outbound TCP and UDP of components, against servers that the tests start.

use std::fs::{self, Permissions};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::net::UdpSocket;
use wattle_tests::manifest::ManifestText;
use wattle_tests::network::Network;
use wattle_tests::requirement::{left_out, mounts, networks};
use wattle_tests::servers::{Postgres, modbus};
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, http, paths, ports};

const PING: &str = "ok(\"ping\")";

/// A TCP echo server.
struct Echo {
    port: u16,
    accepted: Arc<AtomicUsize>,
}

impl Echo {
    fn on_loopback() -> Self {
        let address = ports::tcp();
        Self::on(ports::bound(|| TcpListener::bind(address)))
    }

    fn on(listener: TcpListener) -> Self {
        listener.set_nonblocking(true).unwrap();
        let echo = Self { port: listener.local_addr().unwrap().port(), accepted: Arc::default() };
        let listener = tokio::net::TcpListener::from_std(listener).unwrap();
        let accepted = Arc::clone(&echo.accepted);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                accepted.fetch_add(1, Ordering::SeqCst);
                let (mut input, mut output) = stream.into_split();
                tokio::spawn(async move { tokio::io::copy(&mut input, &mut output).await });
            }
        });
        echo
    }

    fn accepted(&self) -> usize {
        self.accepted.load(Ordering::SeqCst)
    }
}

/// Starts a UDP echo server, and a second socket that sends a stray datagram before each reply. Returns both ports.
async fn udp_echo() -> [u16; 2] {
    let server = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let stray = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let ports = [&server, &stray].map(|socket| socket.local_addr().unwrap().port());
    tokio::spawn(async move {
        let mut datagram = [0; 4];
        while let Ok((_, client)) = server.recv_from(&mut datagram).await {
            stray.send_to(b"junk", client).await.unwrap();
            server.send_to(&datagram, client).await.unwrap();
        }
    });
    ports
}

fn manifest(guest: &str, hosts: &[String]) -> ManifestText {
    ManifestText::new(format!(
        "app = \"plant\"\n[provider.net]\ncontract = \"wasi:sockets\"\nhosts = {hosts:?}\n\
         [component.dialer]\nwasm = \"{guest}.wasm\"\nuses = [\"net\"]\n"
    ))
}

async fn dial(node: &TestNode, command: String) -> String {
    node.call("plant/dialer", "run", &format!("{command:?}")).await.unwrap()
}

/// Repeats a command, which must fail each time, until the component's log has the reason. That log is rate-limited.
async fn is_denied(node: &TestNode, command: String, reason: &str) {
    eventually(reason, PATIENCE, async || {
        let result = dial(node, command.clone()).await;
        assert!(result.starts_with("err("), "{command}: {result}");
        let log = node.verb(["logs", "plant/dialer"]).await.ok();
        holds(log.contains(reason), (result, log))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn driver_libraries_reach_postgres_and_modbus_and_a_message_waits_for_its_server() {
    const TEST: &str =
        "driver_libraries_reach_postgres_and_modbus_and_a_message_waits_for_its_server";
    let mesh = TestMesh::new().await;
    if !modbus::is_installed(TEST) {
        return;
    }
    let Some(postgres) = Postgres::start(mesh.folder()).await else {
        return left_out(TEST, "it needs PostgreSQL: `cargo xtask setup`");
    };
    let (database, plc) = (postgres.port(), ports::tcp().port());
    let node = mesh.node("a").args(["--outbox-tries", "1"]).start().await;
    let app = manifest("dialer", &[format!("localhost:{database}"), format!("127.0.0.1:{plc}")])
        .and("[[subscribe]]\ncomponent = \"dialer\"\nsubjects = [\"jobs\"]\n");
    node.run(&app.write(&mesh, "plant.toml").await, "plant/dialer", &node).await;

    let query = async |sql: &str| dial(&node, format!("postgres localhost {database} {sql}")).await;
    eventually("PostgreSQL accepts the login", PATIENCE, async || {
        let made = query("CREATE TABLE stock AS SELECT unnest(ARRAY['tea', 'rice']) AS name").await;
        holds(made == "ok(\"\")", made)
    })
    .await;
    assert_eq!(query("SELECT name FROM stock ORDER BY name").await, "ok(\"rice, tea\")");

    // A refused connection does not use up the message's only attempt.
    let command = format!("modbus 127.0.0.1 {plc}");
    node.verb(["publish", "jobs", &command, "--durable"]).await.ok();
    eventually("the outbox names the outage", PATIENCE, async || {
        let outbox = node.verb(["outbox", "--json"]).await.ok();
        holds(outbox.contains("connection-refused"), outbox)
    })
    .await;
    let _server = modbus::start(mesh.folder(), plc, &[215, 0, 7]).await;
    eventually("the message is handled", PATIENCE, async || {
        let seen = node.verb(["logs", "plant/dialer"]).await.ok();
        holds(node.metrics().await.counter("messages_handled") == 1, seen)
    })
    .await;
    assert_eq!(dial(&node, command).await, "ok(\"[215, 42, 7]\")");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_socket_reaches_only_what_its_link_and_its_publisher_allow() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").trusting_nobody().start().await;
    let trust = async |contracts: &[&str]| {
        let add = ["publisher", "add", mesh.publisher().public(), "--name", "acme"];
        let rules = ["example:clients", "wattle:messaging"].iter().chain(contracts);
        node.verb(add.into_iter().chain(rules.flat_map(|rule| ["--contract", *rule]))).await.ok();
    };
    let link = async |flags: &[&str]| {
        node.verb(["link", "put", "plant/dialer", "wasi:sockets", "plant/net"].iter().chain(flags))
            .await
    };
    let (echo, other, [udp, stray]) = (Echo::on_loopback(), Echo::on_loopback(), udp_echo().await);
    let at = |verb: &str, port: u16| format!("{verb} 127.0.0.1 {port}");
    let hosts = [echo.port, udp, stray].map(|port| format!("127.0.0.1:{port}"));
    let app = manifest("dialer", &hosts).and("limits = { reuse = 1000 }\n");

    trust(&[]).await;
    let refusal = node.apply(&app.clone().write(&mesh, "linked.toml").await).await.refused();
    assert!(refusal.contains("`wasi:sockets`") && refusal.contains("rule: contract"), "{refusal}");
    let unlinked = app.with("uses = [\"net\"]", "").write(&mesh, "plant.toml").await;
    node.run(&unlinked, "plant/dialer", &node).await;
    is_denied(&node, at("tcp", echo.port), "no link grants sockets").await;
    assert!(link(&[]).await.refused().contains("rule: contract"));
    assert_eq!(echo.accepted(), 0);

    trust(&["wasi:sockets"]).await;
    link(&[]).await.ok();
    assert_eq!(dial(&node, at("tcp", echo.port)).await, PING);
    assert_eq!(dial(&node, at("udp", udp)).await, PING);
    assert_eq!(dial(&node, at("hoard", echo.port)).await, "ok(\"64 64\")");
    let reason = format!("may not reach 127.0.0.1:{} over tcp", other.port);
    is_denied(&node, at("tcp", other.port), &reason).await;
    node.written("call-denied", |entry| entry["target"] == "wasi:sockets").await;
    is_denied(&node, at("listen", 0), "outbound only").await;
    is_denied(&node, format!("tcp localhost {}", echo.port), "may not look up `localhost`").await;
    assert!(dial(&node, at("bind", ports::udp().port())).await.contains("PermissionDenied"));
    assert_eq!(other.accepted(), 0);

    // A narrower link also ends the connection that a reused instance has kept.
    assert_eq!(dial(&node, at("keep", echo.port)).await, PING);
    link(&["--function", "udp", "--host", &hosts[2]]).await.ok();
    is_denied(&node, at("keep", echo.port), "does not grant the function `tcp`").await;
    is_denied(&node, at("udp", udp), "the link does not grant the host").await;

    trust(&[]).await;
    node.written("component-forbidden", |entry| entry.to_string().contains("wasi:sockets")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_name_grants_its_addresses_unless_they_are_on_the_own_machine() {
    const TEST: &str = "a_name_grants_its_addresses_unless_they_are_on_the_own_machine";
    if !networks(TEST) || !mounts(TEST) {
        return;
    }
    let (mesh, mut network) = (TestMesh::new().await, Network::new());
    let (near, far) = (network.place(), network.place());
    let listen = |address: &'static str| move || TcpListener::bind(address).unwrap();
    let local = ["127.0.0.1:502", "127.0.0.1:503"].map(|at| Echo::on(near.enter(listen(at))));
    let remote =
        ["0.0.0.0:502", "0.0.0.0:503", "0.0.0.0:504"].map(|at| Echo::on(far.enter(listen(at))));
    // The node gets a private /etc/hosts.
    let names = mesh.write("hosts", format!("{} plc.test\n127.0.0.1 inside.test\n", far.address()));
    let script = format!(
        "#!/bin/sh\nexec unshare --mount sh -c 'mount --bind \"$0\" /etc/hosts && exec \"$@\"' {names:?} {:?} \"$@\"\n",
        paths::wattle()
    );
    let program = mesh.write("with-hosts", script);
    fs::set_permissions(&program, Permissions::from_mode(0o755)).unwrap();
    let node = mesh.node("a").at(&near).program(&program).start().await;
    let app = manifest("dialer", &["plc.test:502", "inside.test:502", "*:503"].map(String::from));
    node.run(&app.write(&mesh, "plant.toml").await, "plant/dialer", &node).await;

    assert_eq!(dial(&node, "tcp plc.test 502".into()).await, PING);
    assert_eq!(dial(&node, format!("tcp {} 503", far.address())).await, PING);
    is_denied(&node, "tcp plc.test 504".into(), "do not allow `plc.test:504`").await;
    is_denied(&node, format!("tcp {} 502", far.address()), ":502 over tcp").await;
    is_denied(&node, "tcp inside.test 502".into(), "`inside.test` resolves to 127.0.0.1").await;
    is_denied(&node, "tcp 127.0.0.1 503".into(), "`*` does not include").await;
    assert_eq!(local.each_ref().map(Echo::accepted), [0, 0]);
    assert_eq!(remote.each_ref().map(Echo::accepted), [1, 1, 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sockets_of_wasi_0_3_have_the_same_grants_and_limits() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").http().start().await;
    let (echo, other, [udp, stray]) = (Echo::on_loopback(), Echo::on_loopback(), udp_echo().await);
    let app = manifest("dialer_async", &[echo.port, udp].map(|port| format!("localhost:{port}")))
        .and("[[http]]\ncomponent = \"dialer\"\n");
    node.run(&app.write(&mesh, "plant.toml").await, "plant/dialer", &node).await;
    let (gateway, denied) = (node.http().await, "ErrorCode::AccessDenied");
    for (command, port, expected) in [
        ("tcp/localhost", echo.port, "ping"),
        ("udp/localhost", udp, "ping"),
        ("hoard/localhost", echo.port, "64 64"),
        ("tcp/localhost", other.port, denied),
        ("udp/localhost", stray, denied),
        ("tcp/127.0.0.1", echo.port, denied),
        ("tcp/other.localhost", echo.port, denied),
        ("listen/localhost", 0, denied),
    ] {
        let response = http::get(gateway, "plant", &format!("/{command}/{port}")).await;
        assert_eq!(response.text, expected, "{command}");
    }
    assert_eq!(other.accepted(), 0);
}
