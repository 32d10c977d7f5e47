//! Components with `service = true`, against a device that the test plays.

use std::sync::{Arc, Mutex, OnceLock};

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode};

const POLLER: &str = "plant/poller";
const ECHO: &str = "example:stores/script@0.1.0#run";

/// A TCP server that answers each line with one byte.
struct Device {
    address: String,
    connections: Arc<Mutex<Vec<Connection>>>,
    /// The line to which it responds by closing the connection.
    unwelcome: Arc<OnceLock<String>>,
}

#[derive(Debug, Clone, Default)]
struct Connection {
    /// The line that the client sends.
    name: String,
    polls: usize,
    is_closed: bool,
}

impl Device {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let connections = Arc::<Mutex<Vec<Connection>>>::default();
        let unwelcome = Arc::<OnceLock<String>>::default();
        let (all, refused) = (Arc::clone(&connections), Arc::clone(&unwelcome));
        // One connection at a time, so a client that overlaps with its predecessor gets no answer.
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                all.lock().unwrap().push(Connection::default());
                let (input, mut output) = stream.into_split();
                let mut lines = BufReader::new(input).lines();
                while let Ok(Some(name)) = lines.next_line().await {
                    if refused.get() == Some(&name) || output.write_all(b"1").await.is_err() {
                        break;
                    }
                    let mut all = all.lock().unwrap();
                    let current = all.last_mut().unwrap();
                    (current.name, current.polls) = (name, current.polls + 1);
                }
                all.lock().unwrap().last_mut().unwrap().is_closed = true;
            }
        });
        Self { address, connections, unwelcome }
    }

    /// Waits until its latest connection is as `wanted`, and returns the number of all connections.
    async fn sees(&self, what: &str, wanted: impl Fn(&Connection) -> bool) -> usize {
        eventually(what, 2 * PATIENCE, async || {
            let all = self.connections.lock().unwrap().clone();
            holds(all.last().is_some_and(&wanted), &all).map(|()| all.len())
        })
        .await
    }

    async fn is_polled_by(&self, name: &str) -> usize {
        self.sees(name, |last| last.name == name && !last.is_closed).await
    }

    /// An app whose service sends `name`, which is a TOML value.
    fn client(&self, name: &str) -> ManifestText {
        let peer = &self.address;
        service(&format!("mode = \"tcp\", peer = \"{peer}\", name = {name}")).and(&format!(
            "uses = [\"net\"]\n[provider.net]\ncontract = \"wasi:sockets\"\nhosts = [\"{peer}\"]\n"
        ))
    }
}

/// An app with one service, whose table is still open.
fn service(config: &str) -> ManifestText {
    ManifestText::new(format!(
        "app = \"plant\"\n[component.poller]\nwasm = \"poller.wasm\"\nservice = true\nconfig = {{ {config} }}\n"
    ))
}

fn with_keys(app: ManifestText, keys: &str) -> ManifestText {
    app.with("service = true", &format!("service = true\n{keys}"))
}

/// Waits until the output of a command contains `part`.
async fn shows(node: &TestNode, command: &[&str], part: &str) {
    eventually(part, PATIENCE, async || {
        let output = node.verb(command).await.stdout;
        holds(output.contains(part), output)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_keeps_its_connection_until_it_is_updated_and_a_version_that_exits_is_rolled_back()
 {
    let (mesh, device) = (TestMesh::new().await, Device::start().await);
    let node = mesh.node("a").start().await;
    let limits = "limits = { time = \"2s\", concurrency = 1 }";
    let version = |name| with_keys(device.client(name), limits);
    node.apply(&version("\"one\"").write(&mesh, "1.toml").await).await.ok();
    // Longer than its time limit. Its probe has made no connection.
    assert_eq!(device.sees("60 polls", |last| last.polls >= 60).await, 1);
    assert_eq!(node.call(POLLER, ECHO, "\"x\"").await.unwrap(), "ok([\"x\"])");
    shows(&node, &["logs", POLLER], "begins to tcp").await;

    node.apply(&version("\"two\"").write(&mesh, "2.toml").await).await.ok();
    assert_eq!(device.is_polled_by("two").await, 2);

    let exits = version("\"three\"").with("mode = \"tcp\"", "mode = \"exit\"");
    let exits = exits.and("[update]\nhealthy_after = \"10s\"\n");
    let error = node.apply(&exits.write(&mesh, "3.toml").await).await.refused();
    assert!(error.contains("rolled back") && error.contains("exited with status 0"), "{error}");
    assert_eq!(device.is_polled_by("two").await, 3);

    node.verb(["app", "link", "put", POLLER, "wasi:sockets", "plant/net", "--function", "udp"])
        .await
        .ok();
    device.sees("the end of a withdrawn connection", |last| last.is_closed).await;
    shows(&node, &["logs", POLLER], "is no longer granted").await;
    node.verb(["app", "link", "rm", POLLER, "wasi:sockets"]).await.ok();
    device.is_polled_by("two").await;

    node.verb(["app", "rm", "plant"]).await.ok();
    device.sees("the end of a removed service", |last| last.is_closed).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_that_cannot_stay_up_is_refused_or_restarted_with_its_reason() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    let no_program = service("").with("poller.wasm", "echo.wasm");
    let error = node.apply(&no_program.write(&mesh, "echo.toml").await).await.refused();
    assert!(error.contains("does not export `wasi:cli/run`"), "{error}");

    let hoards = service("mode = \"hoard\"").named("hoard").and("limits = { memory = \"8MiB\" }\n");
    let hoards = hoards.and("[update]\nhealthy_after = \"20s\"\n").write(&mesh, "hoard.toml").await;
    let exits = service("mode = \"exit\"").and("[update]\nhealthy_after = \"20s\"\n");
    let exits = exits.write(&mesh, "exit.toml").await;
    let (hoards, exits) = tokio::join!(node.apply(&hoards), node.apply(&exits));
    for (error, reason) in [(hoards.refused(), "limit of 8 MiB"), (exits.refused(), "status 0")] {
        assert!(error.contains("the service has ended") && error.contains(reason), "{error}");
    }
    for command in [&["app", "ls"][..], &["status", "plant"], &["app", "why", POLLER]] {
        shows(&node, command, "times in a row: it exited with status 0").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_leaves_a_node_that_dies_and_one_on_which_it_keeps_failing() {
    let (mesh, device) = (TestMesh::new().await, Device::start().await);
    let start = |name| mesh.node(name).label("site", "north").label("says", name).start();
    let (mut a, mut b) = tokio::join!(start("a"), start("b"));
    meet(&[&a, &b], PATIENCE).await;
    let app = with_keys(device.client("{ from_label = \"says\" }"), "per = \"site\"");
    a.apply(&app.write(&mesh, "plant.toml").await).await.ok();
    device.sees("a poll", |last| last.polls > 0).await;
    if device.connections.lock().unwrap().last().unwrap().name == "b" {
        std::mem::swap(&mut a, &mut b);
    }

    a.kill();
    device.is_polled_by(b.name()).await;
    a.restart().await;
    device.is_polled_by(a.name()).await;
    b.sees_running(POLLER, &[&a]).await;

    device.unwelcome.set(a.name().into()).unwrap();
    device.is_polled_by(b.name()).await;
    shows(&b, &["app", "ls"], "times in a row: it exited with status 1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_call_of_a_service_has_its_own_timeout() {
    let mesh = TestMesh::new().await;
    let (a, b) = tokio::join!(mesh.node("a").start(), mesh.node("b").start());
    meet(&[&a, &b], PATIENCE).await;
    let app = service("mode = \"sql\"")
        .and("limits = { time = \"1s\" }\nuses = [\"sql\"]\n[provider.sql]\ncontract = \"wattle:sql\"\n")
        .on("component.poller", "a")
        .on("provider.sql", "b");
    a.apply(&app.write(&mesh, "plant.toml").await).await.ok();
    let prints = async |line: &str| {
        eventually(line, PATIENCE, async || {
            let log = a.verb(["logs", POLLER]).await.stdout;
            holds(log.trim_end().ends_with(line), log)
        })
        .await;
    };
    prints("committed: true").await;
    b.process().pause();
    prints("committed: false").await;
    b.process().resume();
    prints("committed: true").await;
    assert!(a.audit("component-failed").await.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn services_that_spin_are_throttled_and_ended_while_other_apps_go_on() {
    let (mesh, device) = (TestMesh::new().await, Device::start().await);
    let mut node = mesh.node("a").start().await;
    node.apply(&device.client("\"one\"").write(&mesh, "plant.toml").await).await.ok();
    let spinner = |(number, time)| {
        format!(
            "[component.s{number}]\nwasm = \"poller.wasm\"\nservice = true\n\
             config = {{ mode = \"spin\" }}\nlimits = {{ time = \"{time}\" }}\n"
        )
    };
    let spinners: String = ["1s", "5min", "5min"].into_iter().enumerate().map(spinner).collect();
    let app = ManifestText::new(format!("app = \"busy\"\n{spinners}"));
    // Its status depends on whether the first one has ended by then.
    node.apply(&app.write(&mesh, "busy.toml").await).await;

    shows(&node, &["app", "ls"], "it computed for 1s without waiting").await;
    shows(&node, &["logs", "busy/s1"], "is being slowed down").await;
    assert_eq!(node.call(POLLER, ECHO, "\"x\"").await.unwrap(), "ok([\"x\"])");
    let polls = device.connections.lock().unwrap().last().unwrap().polls;
    assert_eq!(device.sees("further polls", |last| last.polls > polls + 5).await, 1);
    assert!(node.stop(PATIENCE).await.success());
}
