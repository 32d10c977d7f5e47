//! An app that uses all the resources it can leaves enough for the others on its node.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use wattle_tests::certificate::Certificate;
use wattle_tests::disk::SmallDisk;
use wattle_tests::http::get;
use wattle_tests::manifest::ManifestText;
use wattle_tests::requirement::{left_out, mounts};
use wattle_tests::view::Outbox;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, ports};

/// An app whose component runs any SQL statement, with `more` in its table.
async fn probe(mesh: &TestMesh, more: &str) -> PathBuf {
    let mut text = format!("app = \"shop\"\n[component.probe]\nwasm = \"adapted.wasm\"\n{more}\n");
    for (name, contract, settings) in [
        ("sql", "wattle:sql", ""),
        ("store", "wasi:keyvalue", ""),
        ("news", "wattle:messaging", "subjects = [\">\"]"),
    ] {
        text += &format!(
            "[provider.{name}]\ncontract = \"{contract}\"\n{settings}\n\
             [[link]]\nfrom = \"probe\"\ncontract = \"{contract}\"\nto = \"{name}\"\n"
        );
    }
    ManifestText::new(text).write(mesh, "shop.toml").await
}

async fn execute(node: &TestNode, statement: &str) -> String {
    node.call("shop/probe", "sqlite-execute", &format!("{statement:?}")).await.unwrap()
}

#[tokio::test]
async fn sqlite_leaves_the_reserve_free_and_gives_a_dropped_tables_space_back() {
    if !mounts("sqlite_leaves_the_reserve_free_and_gives_a_dropped_tables_space_back") {
        return;
    }
    const MIB: u64 = 1 << 20;
    let mesh = TestMesh::new().await;
    let disk = SmallDisk::new(&mesh, "small", 60 * 1024);
    let folder = disk.folder().to_owned();
    let free =
        move || rustix::fs::statvfs(&folder).map(|disk| disk.f_bavail * disk.f_frsize).unwrap();
    let node = mesh.node("a").data(disk.folder().join("a")).start().await;
    node.run(&probe(&mesh, "").await, "shop/probe", &node).await;
    assert_eq!(execute(&node, "CREATE TABLE t (id INTEGER PRIMARY KEY, scan)").await, "ok");
    let empty = free();
    let rows = "WITH RECURSIVE c (x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c LIMIT 750) \
                INSERT INTO t (scan) SELECT randomblob(4000) FROM c";
    while free() > 14 * MIB {
        assert_eq!(execute(&node, rows).await, "ok");
    }

    let is_done = Arc::new(AtomicBool::new(false));
    let (stop, measure) = (Arc::clone(&is_done), free.clone());
    let least = std::thread::spawn(move || {
        let samples = std::iter::repeat_with(|| {
            std::thread::sleep(std::time::Duration::from_micros(200));
            measure()
        });
        samples.take_while(|_| !stop.load(Ordering::Relaxed)).min().unwrap()
    });
    // The first needs a log as large as the table, the second temporary files.
    let mut answers = Vec::new();
    for statement in ["UPDATE t SET scan = randomblob(4000)", "SELECT id FROM t ORDER BY scan"] {
        answers.push(execute(&node, statement).await);
    }
    is_done.store(true, Ordering::Relaxed);
    let is_too_large =
        |said: &String| said.contains("the statement needs more than half of the disk");
    assert!(answers.iter().all(is_too_large), "{answers:?}");
    // The reserve is 3 MiB.
    let least = least.join().unwrap();
    assert!(least > 2 * MIB, "{least} bytes were left");
    assert_eq!(execute(&node, "UPDATE t SET scan = 1 WHERE id = 1").await, "ok");

    // Deleting works even when nothing more can be stored.
    disk.fill_but(2800);
    assert_eq!(execute(&node, "DROP TABLE t").await, "ok");
    eventually("the space is back", PATIENCE, async || holds(free() + 16 * MIB > empty, free()))
        .await;
}

#[tokio::test]
async fn messages_for_a_retired_app_leave_room_for_others_and_can_be_dropped() {
    let mesh = TestMesh::new().await;
    let mut node = mesh.node("a").args(["--outbox-messages", "8"]).start().await;
    for app in ["retired", "orders"] {
        let text = ManifestText::of_example("messages").named(app).on("component.ledger", "closed");
        let text = text.with(
            "\"ledger\"\nsubjects = [\"notes.>\"]",
            &format!("\"ledger\"\nsubjects = [\"{app}\"]"),
        );
        let manifest = text.write(&mesh, "app.toml").await;
        node.verb(["apply", manifest.to_str().unwrap(), "--wait", "0"]).await.ok();
    }
    let publish = async |subject| node.verb(["publish", subject, "21.5", "--durable"]).await;
    for _ in 0..6 {
        publish("retired").await.ok();
    }
    let said = publish("retired").await.refused_in_one_line();
    assert!(said.contains("wattle message outbox drop retired/retired --waiting"), "{said}");
    publish("orders").await.ok();

    node.verb(["rm", "retired"]).await.ok();
    let parked_only = node.verb(["outbox", "drop", "retired"]).await;
    assert!(parked_only.stderr.contains("6 more wait"), "{parked_only:?}");
    let said = node.verb(["outbox", "drop", "retired", "--waiting"]).await.ok();
    assert_eq!(said, "6 of retired/retired dropped\n");
    node.kill();
    node.restart().await;
    let outbox: Outbox = node.verb(["outbox", "--json"]).await.json();
    let waiting = outbox.groups.iter().filter(|group| group.waiting > 0);
    let waiting: Vec<_> = waiting.map(|group| (group.group.as_str(), group.waiting)).collect();
    assert_eq!(waiting, [("orders/orders", 1)]);
}

#[tokio::test]
async fn a_component_gets_as_much_memory_as_its_limit_says() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    let manifest = async |memory: &str| {
        let text = "app = \"bad\"\n[component.misbehave]\nwasm = \"misbehave.wasm\"\n";
        let text = format!("{text}limits = {{ memory = \"{memory}\" }}\n");
        ManifestText::new(text).write(&mesh, "app.toml").await
    };
    for (memory, expected) in [("128MiB", 112..128), ("32MiB", 16..32)] {
        node.apply(&manifest(memory).await).await.ok();
        let got = node.call("bad/misbehave", "grow", "200").await.unwrap();
        assert!(expected.contains(&got.parse::<u32>().unwrap()), "{got} MiB of {memory}");
    }
    let said = node.apply(&manifest("5GiB").await).await.refused();
    assert!(said.contains("at most 4 GiB"), "{said}");
}

/// Connects from 127.0.0.`host` and returns the start of the first response. After a request, a connection is kept for
/// minutes.
async fn connect(gateway: SocketAddr, host: u8) -> (TcpStream, [u8; 12]) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((Ipv4Addr::new(127, 0, 0, host), 0).into()).unwrap();
    let mut stream = socket.connect(gateway).await.unwrap();
    stream.write_all(b"OPTIONS * HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).await.unwrap();
    (stream, status)
}

/// Opens the 1,024 connections that the address 127.0.0.`host` may have.
async fn occupy(gateway: SocketAddr, host: u8) -> Vec<TcpStream> {
    let mut held = Vec::new();
    for _ in 0..1024 {
        let (stream, status) = connect(gateway, host).await;
        assert_eq!(&status, b"HTTP/1.1 200");
        held.push(stream);
    }
    held
}

#[tokio::test]
async fn connections_over_the_gateways_limits_get_503() {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    if maximum.is_some_and(|files| files < 8192) {
        return left_out(
            "connections_over_the_gateways_limits_get_503",
            "too few files may be open",
        );
    }
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    let mesh = TestMesh::new().await;
    let certificate = Certificate::write(&mesh.folder().join("tls"), "shop.example");
    let https = ports::tcp();
    let node = mesh.node("a").http().https(https, &certificate).start().await;
    let http = node.http().await;
    let is_refused = async || {
        let answer = get(http, "a", "/").await;
        assert_eq!(
            (answer.status, answer.error.as_deref()),
            (503, Some("overloaded")),
            "{answer:?}"
        );
        let mut client = crate::https::connect(https, &certificate).await.unwrap();
        client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        assert!(response.starts_with("HTTP/1.1 503 "), "{response}");
    };
    let is_served = async || {
        eventually("a connection is served", PATIENCE, async || {
            let answer = get(http, "a", "/").await;
            holds(answer.status == 404, answer)
        })
        .await;
    };

    let mut held = vec![occupy(http, 1).await];
    is_refused().await;
    for host in 2..=4 {
        held.push(occupy(http, host).await);
    }
    // Now all places are taken, so another address is refused too.
    assert_eq!(&connect(http, 5).await.1, b"HTTP/1.1 503");
    drop(held);
    is_served().await;
}

#[tokio::test]
async fn files_were_modified_when_the_version_that_changed_them_was_declared() {
    let mesh = TestMesh::new().await;
    let mut node = mesh.node("a").start().await;
    let public = mesh.folder().join("public");
    std::fs::create_dir(&public).unwrap();
    let now = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    let modified = async |node: &TestNode| {
        let said = node.call("shop/probe", "modified", "\"index.html\"").await.unwrap();
        said.trim_start_matches("ok(").trim_end_matches(')').parse::<u128>().expect(&said)
    };
    let deploy = async |node: &TestNode, page: &str, colour: &str| {
        mesh.write("public/index.html", page);
        mesh.publisher().sign_beside(&public).await;
        let more = format!("files = \"public\"\nconfig = {{ colour = \"{colour}\" }}");
        node.apply(&probe(&mesh, &more).await).await.ok();
        modified(node).await
    };
    let before = now();
    let first = deploy(&node, "one", "red").await;
    assert!((before..=now()).contains(&first), "{first}");
    assert_eq!(deploy(&node, "one", "blue").await, first);
    let second = deploy(&node, "two", "blue").await;
    assert!(second > first);
    node.stop(PATIENCE).await;
    node.restart().await;
    node.sees_running("shop/probe", &[&node]).await;
    assert_eq!(modified(&node).await, second);
}
