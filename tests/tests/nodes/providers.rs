//! Providers that are components or processes, each killed while it serves requests.

use std::fs::{self, Permissions};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use rustix::process::{Pid, Signal, kill_process};
use tokio::task::JoinHandle;
use wattle_tests::command::wattle;
use wattle_tests::http::{get, served};
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::requirement::programs;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up, paths, ports, servers};

use crate::{blobs, brokers};

/// A client that increments the counter continuously.
struct Visitor {
    /// Number of successful responses.
    counted: Arc<AtomicU64>,
    done: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl Visitor {
    fn start(http: SocketAddr) -> Self {
        let (counted, done) = (Arc::<AtomicU64>::default(), Arc::<AtomicBool>::default());
        let (count, until) = (Arc::clone(&counted), Arc::clone(&done));
        let task = tokio::spawn(async move {
            while !until.load(Ordering::Relaxed) {
                let answer = get(http, "a", "/").await;
                // Requests in flight when the provider ended may fail.
                if answer.status == 200 {
                    count.fetch_add(1, Ordering::Relaxed);
                }
            }
        });
        Self { counted, done, task }
    }

    async fn counts_on(&self) {
        let before = self.counted.load(Ordering::Relaxed);
        eventually("visits are counted", PATIENCE, async || {
            let now = self.counted.load(Ordering::Relaxed);
            holds(now >= before + 20, (before, now))
        })
        .await;
    }

    /// Stops the client, and returns its total count.
    async fn leave(self) -> u64 {
        self.done.store(true, Ordering::Relaxed);
        self.task.await.unwrap();
        self.counted.load(Ordering::Relaxed)
    }
}

/// Checks that no acknowledged increment is lost, and that only requests in flight were counted without a response.
async fn all_are_there(http: SocketAddr, answered: u64) {
    let stored = served(http, "a", "/peek").await.number();
    assert!((answered..=answered + 2).contains(&stored), "{answered} answered, {stored} stored");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_component_is_called_on_another_node_when_one_stops() {
    let mesh = TestMesh::new().await;
    let nodes = Up::start_all([
        mesh.node("front").http(),
        mesh.node("first").label("cache", "yes"),
        mesh.node("second").label("cache", "yes"),
    ]);
    let [front, mut first, second] = nodes.await;
    meet(&[&front, &first, &second], PATIENCE).await;
    // Every visit goes through the cache, whose own store is where the counter is.
    let manifest = ManifestText::of_example("counter")
        .on("component.counter", "front")
        .on("provider.counts", "front")
        .with("to = \"counts\"", "to = \"cache\"\nbuckets = [\"visits\"]");
    let cache = "\n[component.cache]\nwasm = \"cache.wasm\"\nreplicas = 2\non = { cache = \"yes\" }\n\
        limits = { reuse = 1000 }\n\n[[link]]\nfrom = \"cache\"\ncontract = \"wasi:keyvalue\"\nto = \"counts\"\n";
    let manifest = manifest.and(cache).write(&mesh, "counter.toml").await;
    front.apply(&manifest).await.ok();
    front.sees_running("counter/cache", &[&first, &second]).await;
    let http = front.http().await;
    assert_eq!(served(http, "a", "/").await.number(), 1);

    let visitor = Visitor::start(http);
    visitor.counts_on().await;
    first.kill();
    visitor.counts_on().await;
    all_are_there(http, 1 + visitor.leave().await).await;

    // Operations that the link does not grant are refused, as with every store.
    let link = ["link", "put", "counter/counter", "wasi:keyvalue", "counter/cache"];
    front.verb(link.into_iter().chain(["--bucket", "others"])).await.ok();
    eventually("the bucket is refused", PATIENCE, async || {
        let answer = get(http, "a", "/peek").await;
        holds(answer.status == 503 && answer.text.contains("access denied"), answer)
    })
    .await;
}

/// Puts an example for Python beside the manifests, signed. Returns its publisher.
async fn signed_example(mesh: &TestMesh, file: &str) -> String {
    // If the node runs as root, its provider processes run as another user, who must be able to traverse this
    // folder.
    fs::set_permissions(mesh.folder(), Permissions::from_mode(0o711)).unwrap();
    let example = paths::in_repository(&format!("node/provider-sdk/python/{file}"));
    let program = mesh.write(file, fs::read(example).unwrap());
    let key = mesh.folder().join("publisher.key");
    wattle(["sign".as_ref(), program.as_os_str(), "--key".as_ref(), key.as_os_str()]).await.ok();
    mesh.publisher().public().to_owned()
}

/// The process id of a provider, from the log.
async fn process(node: &TestNode, provider: &str) -> i32 {
    let log = node.verb(["logs", provider]).await.ok();
    let last = log.lines().rev().find_map(|line| line.split_once("started as process "));
    last.unwrap_or_else(|| panic!("{log}")).1.trim().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_provider_in_python_is_started_again_with_its_data() {
    let test = "a_provider_in_python_is_started_again_with_its_data";
    if !programs(test, &["python3"]) {
        return;
    }
    let mesh = TestMesh::new().await;
    // If the node runs as root, its provider processes run as another user, who must be able to traverse this
    // folder.
    fs::set_permissions(mesh.folder(), Permissions::from_mode(0o711)).unwrap();
    let publisher = mesh.publisher().public().to_owned();
    let store = mesh.node("store").args(["--allow-processes", &publisher]);
    let [front, store] = Up::start_all([mesh.node("front").http(), store]).await;
    meet(&[&front, &store], PATIENCE).await;

    let example = paths::in_repository("node/provider-sdk/python/store.py");
    let program = mesh.write("store.py", fs::read(example).unwrap());
    let manifest = |on: &str| {
        ManifestText::of_example("counter")
            .on("component.counter", "front")
            .on("provider.counts", on)
            .with(
                "contract = \"wasi:keyvalue\"",
                "contract = \"wasi:keyvalue\"\nprocess = \"store.py\"",
            )
    };
    let there = manifest("store").write(&mesh, "counter.toml").await;
    let why = front.apply(&there).await.refused();
    assert!(why.contains("not signed"), "{why}");
    let key = mesh.folder().join("publisher.key");
    wattle(["sign".as_ref(), program.as_os_str(), "--key".as_ref(), key.as_os_str()]).await.ok();

    // Provider processes are disabled unless the node enables them.
    let here = manifest("front").write(&mesh, "here.toml").await;
    let why = front.apply(&here).await.refused();
    assert!(why.contains("--allow-processes"), "{why}");
    let http = front.http().await;
    eventually("a node that was not told to runs no process", PATIENCE, async || {
        let answer = get(http, "a", "/").await;
        holds(answer.status == 503 && answer.text.contains("--allow-processes"), answer)
    })
    .await;

    front.apply(&there).await.ok();
    assert_eq!(served(http, "a", "/").await.number(), 1);
    let visitor = Visitor::start(http);
    visitor.counts_on().await;
    let first = process(&store, "counter/counts").await;
    // The process id is not reused until the node has waited for it.
    kill_process(Pid::from_raw(first).unwrap(), Signal::KILL).unwrap();
    visitor.counts_on().await;
    assert_ne!(process(&store, "counter/counts").await, first);
    all_are_there(http, 1 + visitor.leave().await).await;
}

#[tokio::test]
async fn a_component_has_its_transactions_in_a_process_on_another_node() {
    if !programs("a_component_has_its_transactions_in_a_process_on_another_node", &["python3"]) {
        return;
    }
    let mesh = TestMesh::new().await;
    let publisher = signed_example(&mesh, "databases.py").await;
    let store = mesh.node("store").args(["--allow-processes", &publisher]);
    let [front, store] = Up::start_all([mesh.node("front"), store]).await;
    meet(&[&front, &store], PATIENCE).await;
    let sql = "contract = \"wattle:sql\"";
    let manifest = ManifestText::of_example("guestbook")
        .on("component.guestbook", "front")
        .on("provider.guests", "store")
        .with(sql, &format!("{sql}\nprocess = \"databases.py\""));
    front.apply(&manifest.write(&mesh, "guestbook.toml").await).await.ok();

    let call = ["call", "guestbook/guestbook"];
    let signed = front.verb(call.into_iter().chain(["sign-all", r#"["ben", "cleo"]"#])).await.ok();
    assert_eq!(signed.trim(), "ok");
    let guests = front.verb(call.into_iter().chain(["guests"])).await.ok();
    assert_eq!(guests.trim(), r#"ok([("ben", 1), ("cleo", 1)])"#);
}

/// The guest `logbook` on two nodes, in front of providers on `front`.
const LOGBOOK: &str = r#"
app = "office"
provider.guests = { contract = "wattle:sql", on = { role = "front" } }
provider.news = { contract = "wattle:messaging", subjects = ["notes.>"] }
provider.photos = { contract = "wasi:blobstore", on = { role = "front" } }
http = [{ component = "album" }]
link = [
    { from = "album", contract = "wasi:blobstore", to = "logbook", containers = ["photos"] },
    { from = "announcer", contract = "wattle:messaging", to = "logbook", subjects = ["notes.a", "other"] },
    { from = "guestbook", contract = "wattle:sql", to = "logbook", databases = ["default"] },
    { from = "logbook", contract = "wasi:blobstore", to = "photos" },
    { from = "logbook", contract = "wattle:messaging", to = "news" },
    { from = "logbook", contract = "wattle:sql", to = "guests" },
]

[component.album]
wasm = "album.wasm"
on = { role = "front" }

[component.announcer]
wasm = "announcer.wasm"
on = { role = "front" }

[component.guestbook]
wasm = "guestbook.wasm"
on = { role = "front" }

[component.logbook]
wasm = "logbook.wasm"
replicas = 2
on = { role = "between" }
"#;

/// Uses all three contracts through the component between. `round` names what is written.
async fn uses_all(front: &TestNode, round: &str) {
    let call = async |component: &str, function: &str, arguments: &str| {
        let called = front.call(&format!("office/{component}"), function, arguments).await;
        called.unwrap_or_else(|failure| failure.error)
    };
    eventually("a guest signs", PATIENCE, async || {
        let said = call("guestbook", "sign", "\"anna\"").await;
        holds(said.starts_with("ok("), said)
    })
    .await;
    assert_eq!(call("guestbook", "sign-all", &format!("[\"{round}\", \"ben\"]")).await, "ok");
    let refused = call("guestbook", "sign-all", "[\"dora\", \"\"]").await;
    assert!(refused.starts_with("err("), "{refused}");
    let guests = call("guestbook", "guests", "").await;
    assert!(guests.contains(round) && !guests.contains("dora"), "{guests}");

    assert_eq!(blobs::put(front, &format!("/{round}"), 3_000_000).await, 201);
    assert_eq!(blobs::get(front, &format!("/{round}")).await, 3_000_000);
    let names = served(front.http().await, "a", "/").await.text;
    assert!(names.lines().any(|name| name == round), "{names}");

    let keep =
        async |subject: &str| call("announcer", "keep", &format!("\"{subject}\", \"x\"")).await;
    assert!(keep("notes.a").await.starts_with("ok("));
    assert_eq!(call("announcer", "announce", "\"notes.a\", \"x\"").await, "ok");
    // The link to the component refuses the first, and the provider behind it the second.
    for (subject, who) in [("notes.b", "office/announcer"), ("other", "office/logbook")] {
        let said = keep(subject).await;
        assert!(said.starts_with("err(\"not-allowed:") && said.contains(who), "{said}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_component_serves_sql_blobs_and_messages_from_any_node_that_runs_it() {
    let mesh = TestMesh::new().await;
    let nodes = Up::start_all([
        mesh.node("front").http().label("role", "front"),
        mesh.node("first").label("role", "between"),
        mesh.node("second").label("role", "between"),
    ]);
    let [front, mut first, second] = nodes.await;
    meet(&[&front, &first, &second], PATIENCE).await;
    front.apply(&ManifestText::new(LOGBOOK).write(&mesh, "office.toml").await).await.ok();
    front.sees_running("office/logbook", &[&first, &second]).await;
    uses_all(&front, "both").await;
    let log = front.verb(["logs", "office/logbook"]).await.ok();
    for line in ["a transaction", "both", "notes.a"] {
        assert!(log.contains(line), "{log}");
    }

    first.kill();
    front.sees_running("office/logbook", &[&second]).await;
    uses_all(&front, "one").await;

    let here = ManifestText::new(LOGBOOK)
        .with("replicas = 2\non = { role = \"between\" }", "on = { role = \"front\" }");
    front.apply(&here.write(&mesh, "here.toml").await).await.ok();
    front.sees_running("office/logbook", &[&front]).await;
    uses_all(&front, "here").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_go_through_a_process_and_none_is_lost_when_it_is_killed() {
    let test = "messages_go_through_a_process_and_none_is_lost_when_it_is_killed";
    if !programs(test, &["python3", "redis-server"]) {
        return;
    }
    let mesh = TestMesh::new().await;
    let port = ports::tcp().port();
    let _redis = servers::redis::start(mesh.folder(), port, &[]).await;
    let publisher = signed_example(&mesh, "broker.py").await;
    let node = mesh.node("a").args(["--allow-processes", &publisher]).start().await;
    let provider =
        format!("process = \"broker.py\"\nsettings = {{ host = \"127.0.0.1\", port = {port} }}");
    let manifest = ManifestText::of_example("messages")
        .with("component = \"ledger\"\n", "component = \"ledger\"\nfrom = \"news\"\n")
        .with(
            "wattle:messaging\"\nsubjects = [\"notes.>\"]",
            &format!("wattle:messaging\"\n{provider}"),
        );
    node.run(&manifest.write(&mesh, "messages.toml").await, "messages/ledger", &node).await;
    node.sees_running("messages/announcer", &[&node]).await;
    let keep = async |text| brokers::publish(&node, "messages", "keep", "notes.a", text).await;
    assert!(keep("one").await.starts_with("ok("));
    brokers::has(&node, "messages", &["notes.a one"]).await;

    // Until it is acknowledged, it would come again.
    eventually("Redis has nothing pending", PATIENCE, async || {
        let mut ask = Command::new("redis-cli");
        ask.args(["-h", "127.0.0.1", "-p", &port.to_string(), "XINFO", "GROUPS", "wattle"]);
        let groups = String::from_utf8(ask.output().unwrap().stdout).unwrap();
        holds(groups.contains("pending\n0\n"), groups)
    })
    .await;
    let first = process(&node, "messages/news").await;
    kill_process(Pid::from_raw(first).unwrap(), Signal::KILL).unwrap();
    assert!(keep("two").await.starts_with("ok("));
    brokers::has(&node, "messages", &["notes.a one", "notes.a two"]).await;
    assert_ne!(process(&node, "messages/news").await, first);
}
