//! Components with `service = true`, against a device that the test plays.

use std::sync::{Arc, Mutex, OnceLock};

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up, ports};

const POLLER: &str = "plant/poller";
const ECHO: &str = "example:stores/script@0.1.0#run";

/// A component that imports the poller's other export.
const CALLER: &str = r#"(component (import "example:stores/script@0.1.0" (instance
    (export "run" (func (param "script" string) (result (result (list string) (error string))))))))"#;

/// Number of polls of a connection, after a later one was accepted, that prove an overlap. A client waits for each
/// response, so one that was stopped in time has at most one poll unread, and one that it was about to send.
const OVERLAPPING_POLLS: usize = 3;

/// A TCP server that answers each line with one byte.
#[derive(Clone)]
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
    /// The polls since a later connection was accepted.
    late_polls: usize,
    is_closed: bool,
}

impl Device {
    async fn start() -> Self {
        // The nodes of other tests still dial the ephemeral ports of dead ones, which would count as a second client.
        let address = ports::tcp();
        let listener = ports::bound(|| std::net::TcpListener::bind(address));
        listener.set_nonblocking(true).unwrap();
        let listener = TcpListener::from_std(listener).unwrap();

        let device = Self {
            address: address.to_string(),
            connections: Arc::default(),
            unwelcome: Arc::default(),
        };
        let server = device.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let mut all = server.connections.lock().unwrap();
                tokio::spawn(server.clone().serve(all.len(), stream));
                all.push(Connection::default());
            }
        });
        device
    }

    async fn serve(self, number: usize, stream: TcpStream) {
        let (input, mut output) = stream.into_split();
        let mut lines = BufReader::new(input).lines();
        while let Ok(Some(name)) = lines.next_line().await {
            if self.unwelcome.get() == Some(&name) || output.write_all(b"1").await.is_err() {
                break;
            }
            let mut all = self.connections.lock().unwrap();
            let is_late = number + 1 < all.len();
            let own = &mut all[number];
            (own.name, own.polls) = (name, own.polls + 1);
            own.late_polls += usize::from(is_late);
        }
        self.connections.lock().unwrap()[number].is_closed = true;
    }

    /// Waits until its latest connection is as `wanted`, and returns the number of all connections. Panics if two
    /// clients have overlapped.
    async fn sees(&self, what: &str, wanted: impl Fn(&Connection) -> bool) -> usize {
        eventually(what, 2 * PATIENCE, async || {
            let all = self.connections.lock().unwrap().clone();
            assert!(all.iter().all(|one| one.late_polls < OVERLAPPING_POLLS), "overlap: {all:?}");
            holds(all.last().is_some_and(&wanted), &all).map(|()| all.len())
        })
        .await
    }

    async fn is_polled_by(&self, name: &str) -> usize {
        self.sees(name, |last| last.name == name && !last.is_closed).await
    }

    /// Waits until `name` has polled for long enough to show an overlap.
    async fn is_left_to(&self, name: &str) -> usize {
        self.sees(name, |last| last.name == name && !last.is_closed && last.polls >= 10).await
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
async fn an_update_that_moves_a_service_stops_the_previous_version_until_it_is_rolled_back() {
    let (mesh, device) = (TestMesh::new().await, Device::start().await);
    let (a, b) = tokio::join!(mesh.node("a").start(), mesh.node("b").start());
    meet(&[&a, &b], PATIENCE).await;
    let version = |name, node| device.client(name).on("component.poller", node);
    a.apply(&version("\"one\"", "a").write(&mesh, "1.toml").await).await.ok();
    device.is_left_to("one").await;

    a.apply(&version("\"two\"", "b").write(&mesh, "2.toml").await).await.ok();
    assert_eq!(device.is_left_to("two").await, 2);

    device.unwelcome.set("three".into()).unwrap();
    let fails = version("\"three\"", "a").and("[update]\nhealthy_after = \"10s\"\n");
    let error = a.apply(&fails.write(&mesh, "3.toml").await).await.refused();
    assert!(error.contains("rolled back"), "{error}");
    device.is_left_to("two").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pilot_runs_a_service_in_place_of_its_node_and_hands_it_back() {
    let (mesh, device) = (TestMesh::new().await, Device::start().await);
    let start = |name| mesh.node(name).label("says", name).start();
    let (a, b) = tokio::join!(start("a"), start("b"));
    meet(&[&a, &b], PATIENCE).await;
    let app = || device.client("{ from_label = \"says\" }");
    a.apply(&app().write(&mesh, "1.toml").await).await.ok();
    let before = device.sees("a settled service", |last| last.polls >= 10).await;
    let placed = device.connections.lock().unwrap().last().unwrap().name.clone();
    let pilot = if placed == "a" { "b" } else { "a" };

    let next = with_keys(app(), "limits = { time = \"7s\" }")
        .and(&format!("[update]\nfirst = {{ says = \"{pilot}\" }}\n"));
    a.apply(&next.write(&mesh, "2.toml").await).await.ok();
    device.is_left_to(&placed).await;
    assert_eq!(device.connections.lock().unwrap()[before].name, pilot);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_is_restarted_without_a_failure_when_it_loses_an_http_link() {
    let (mesh, device) = (TestMesh::new().await, Device::start().await);
    let node = mesh.node("a").start().await;
    let web =
        "[provider.web]\ncontract = \"wasi:http/outgoing-handler\"\nhosts = [\"feed.example\"]\n";
    node.apply(&device.client("\"one\"").and(web).write(&mesh, "plant.toml").await).await.ok();
    // The guest does not import it, which makes no difference to the restart.
    let http = "wasi:http/outgoing-handler";
    node.verb(["app", "link", "put", POLLER, http, "plant/web", "--allow-unknown"]).await.ok();
    let polls = device.connections.lock().unwrap().last().map_or(0, |last| last.polls);
    assert_eq!(device.sees("further polls", |last| last.polls > polls + 10).await, 1);

    node.verb(["app", "link", "rm", POLLER, http]).await.ok();
    shows(&node, &["logs", POLLER], "its HTTP links have changed").await;
    eventually("a second connection", PATIENCE, async || {
        let all = device.connections.lock().unwrap().clone();
        holds(all.len() == 2 && all[0].is_closed, all)
    })
    .await;
    assert!(node.audit("component-failed").await.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_runs_while_its_node_finishes_a_request_before_it_stops() {
    let (mesh, device) = (TestMesh::new().await, Device::start().await);
    let mut node = mesh.node("a").http().start().await;
    node.apply(&ManifestText::streamer().write(&mesh, "streamer.toml").await).await.ok();
    node.apply(&device.client("\"one\"").write(&mesh, "plant.toml").await).await.ok();
    device.is_polled_by("one").await;
    let mut request = TcpStream::connect(node.http().await).await.unwrap();
    let all_but_one_byte = b"POST / HTTP/1.1\r\nhost: localhost\r\ncontent-length: 2\r\n\r\nx";
    request.write_all(all_but_one_byte).await.unwrap();
    request.readable().await.unwrap();

    node.process().terminate();
    node.has_logged("draining calls in flight").await;
    let polls = device.connections.lock().unwrap().last().unwrap().polls;
    assert_eq!(device.sees("polls during the drain", |last| last.polls > polls + 5).await, 1);
    request.write_all(b"x").await.unwrap();
    assert!(node.end(PATIENCE).await.success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_stops_in_a_closed_site_although_it_is_linked_to_and_on_a_revoked_node() {
    let (mesh, device) = (TestMesh::new().await, Device::start().await);
    let node = |site| mesh.node(site).label("cell", site);
    let [office, north, mut south] = Up::start_all(["hq", "north", "south"].map(node)).await;
    office.sees(&[&north, &south], PATIENCE).await;
    let at = |site: &str| format!("per = \"cell\"\non = {{ cell = \"{site}\" }}");

    // The link keeps the replica, and the machine that is away keeps the site from being revoked.
    let mut away = mesh.node("away").label("cell", "north").start().await;
    shows(&office, &["site", "ls"], "2 of 2 alive").await;
    away.stop(PATIENCE).await;
    let caller = mesh.write("caller.wasm", wat::parse_str(CALLER).unwrap());
    mesh.publisher().sign(&caller, &caller).await;
    let linked = with_keys(device.client("\"north\""), &at("north")).and(&format!(
        "[component.caller]\nwasm = \"caller.wasm\"\n{}\n\
         [[link]]\nfrom = \"caller\"\ncontract = \"example:stores/script\"\nto = \"poller\"\n",
        at("north")
    ));
    office.apply(&linked.write(&mesh, "north.toml").await).await.ok();
    let other = Device::start().await;
    let plain = with_keys(other.client("\"south\""), &at("south")).named("other");
    office.apply(&plain.write(&mesh, "south.toml").await).await.ok();
    device.is_polled_by("north").await;
    other.is_polled_by("south").await;

    let key = mesh.key().to_str().unwrap();
    office.verb(["site", "close", "north", "--yes", "--key", key]).await.ok();
    device.sees("the end at a closed site", |last| last.is_closed).await;
    assert_eq!(north.call(POLLER, ECHO, "\"x\"").await.unwrap(), "ok([\"x\"])");

    // It never gets the record of its revocation.
    south.stop(PATIENCE).await;
    office.verb(["access", "revoke", south.id(), "--key", key]).await.ok();
    south.restart().await;
    shows(&south, &["app", "ls"], "was revoked, so it runs no service").await;
    other.sees("the end on a revoked node", |last| last.is_closed).await;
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
async fn an_update_to_a_service_that_spins_is_rolled_back() {
    let (mesh, device) = (TestMesh::new().await, Device::start().await);
    let node = mesh.node("a").start().await;
    let good = with_keys(device.client("\"one\""), "limits = { time = \"3s\" }");
    node.apply(&good.clone().write(&mesh, "1.toml").await).await.ok();

    let spins = good.with("mode = \"tcp\"", "mode = \"spin\"");
    let error = node.apply(&spins.write(&mesh, "2.toml").await).await.refused();
    assert!(error.contains("rolled back") && error.contains("without waiting"), "{error}");
    assert_eq!(device.is_polled_by("one").await, 2);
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
    let app = app.and("[update]\nhealthy_after = \"20s\"\n");
    let error = node.apply(&app.write(&mesh, "busy.toml").await).await.refused();
    assert!(error.contains("without waiting"), "{error}");

    shows(&node, &["app", "ls"], "it computed for 1s without waiting").await;
    shows(&node, &["logs", "busy/s1"], "is being slowed down").await;
    assert_eq!(node.call(POLLER, ECHO, "\"x\"").await.unwrap(), "ok([\"x\"])");
    let polls = device.connections.lock().unwrap().last().unwrap().polls;
    assert_eq!(device.sees("further polls", |last| last.polls > polls + 5).await, 1);
    assert!(node.stop(PATIENCE).await.success());
}
