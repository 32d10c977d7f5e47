//! Components that were built for other systems, and adapters that an app brings along.

use wattle_tests::command::wattle;
use wattle_tests::http::{get, served};
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually};
use wattle_tests::{TestMesh, Up, paths};

const SPIN: &str = r#"
spin_manifest_version = 2
[application]
name = "shop"
[component.probe]
source = "adapted.wasm"
key_value_stores = ["default"]
sqlite_databases = ["default"]
variables = { greeting = "hello" }
allowed_outbound_hosts = ["redis://cache.example:6379", "mqtt://broker.example:1883"]
environment = { MODE = "live" }
files = [{ source = "public", destination = "/" }]
[component.pages]
source = "streamer.wasm"
[[trigger.http]]
route = "/:page"
component = "pages"
"#;

/// A component that imports `shop:bill/bill`, and one that exports it: its adapter.
const WEB: &str = r#"(component
    (import "shop:bill/bill" (instance $bill (export "total" (func (result u32)))))
    (core func $total (canon lower (func $bill "total")))
    (core module $m
        (import "" "total" (func $total (result i32)))
        (func (export "twice") (result i32) (i32.mul (i32.const 2) (call $total))))
    (core instance $i (instantiate $m (with "" (instance (export "total" (func $total))))))
    (func $twice (result u32) (canon lift (core func $i "twice")))
    (instance $e (export "twice" (func $twice)))
    (export "shop:web/web" (instance $e)))"#;
const BILL: &str = r#"(component
    (core module $m (func (export "total") (result i32) (i32.const 21)))
    (core instance $i (instantiate $m))
    (func $total (result u32) (canon lift (core func $i "total")))
    (instance $e (export "total" (func $total)))
    (export "shop:bill/bill" (instance $e)))"#;

#[tokio::test]
async fn an_app_for_spin_runs_unchanged_and_every_node_adapts_it_alike() {
    let mesh = TestMesh::new().await;
    let [first, second] =
        Up::start_all([mesh.node("first").http(), mesh.node("second").http()]).await;
    meet(&[&first, &second], PATIENCE).await;
    for guest in ["adapted", "streamer"] {
        mesh.publisher()
            .sign(&paths::guest(guest), &mesh.folder().join(format!("{guest}.wasm")))
            .await;
    }
    let public = mesh.folder().join("public");
    std::fs::create_dir(&public).unwrap();
    mesh.write("public/index.html", "one");
    mesh.publisher().sign_beside(&public).await;
    for (name, text) in [("web", WEB), ("bill", BILL)] {
        let built = mesh.write(&format!("{name}.built"), wat::parse_str(text).unwrap());
        mesh.publisher().sign(&built, &mesh.folder().join(format!("{name}.wasm"))).await;
    }
    let spin = mesh.write("spin.toml", SPIN);
    let imported = wattle(["import".as_ref(), spin.as_os_str()]).await.ok();
    let everywhere =
        imported.replace("\n[component.probe]\n", "\n[component.probe]\nreplicas = 2\n");
    let web = "[component.web]\nwasm = \"web.wasm\"\nadapters = [\"bill.wasm\"]\nreplicas = 2\n";
    let manifest = mesh.write("app.toml", format!("{everywhere}\n{web}"));
    first.apply(&manifest).await.ok();

    for node in [&first, &second] {
        node.sees_running("shop/probe", &[&first, &second]).await;
        node.sees_running("shop/web", &[&first, &second]).await;
        let said = node.call("shop/probe", "spin-store", "\"default\"").await.unwrap();
        assert!(said.contains("get: Ok(Some(\\\"one\\\"))"), "{said}");
        let said = node.call("shop/probe", "spin-variable", "\"greeting\"").await.unwrap();
        assert_eq!(said, "ok(\"hello\")");
        // Every parameter syntax of SQLite.
        let select = "\"default\", \"SELECT ? AS a, ?2 AS b, :c AS c, @d AS d, $e AS e\"";
        let said = node.call("shop/probe", "spin-sqlite", select).await.unwrap();
        assert!(said.contains("Value::Integer(-1)") && said.contains("Value::Null"), "{said}");
        assert_eq!(node.call("shop/web", "twice", "").await.unwrap(), "42");
        let said = node.call("shop/probe", "spin-redis", "").await.unwrap();
        assert!(said.contains("del: Ok(2)") && said.contains("publish: Ok(())"), "{said}");
        let said = node.call("shop/probe", "spin-mqtt", "\"hall/1\"").await.unwrap();
        assert_eq!(said, r#"["publish: Ok(())", "publish: Ok(())"]"#);
        assert_eq!(node.call("shop/probe", "environment", "").await.unwrap(), r#"["MODE=live"]"#);
        let said = node.call("shop/probe", "file", "\"index.html\"").await.unwrap();
        assert!(said.contains("size: Ok(3)"), "{said}");
        let gateway = node.http().await;
        let request = served(gateway, "shop.example", "/request").await.text;
        assert!(request.contains("spin-path-match-page: request"), "{request}");
        assert_eq!(get(gateway, "shop.example", "/request/more").await.status, 404);
    }
    // Files are signed like code, and changing them makes a new version.
    mesh.write("public/index.html", "other");
    let why = first.apply(&manifest).await.refused();
    assert!(why.contains("public is refused"), "{why}");
    mesh.publisher().sign_beside(&public).await;
    first.apply(&manifest).await.ok();
    for node in [&first, &second] {
        let said = node.call("shop/probe", "file", "\"index.html\"").await.unwrap();
        assert!(said.contains("size: Ok(5)"), "{said}");
    }
    // Two stores that differ by their name only are two buckets, and a component has those that its link grants.
    let said = first.call("shop/probe", "spin-store", "\"other\"").await.unwrap();
    assert!(said.contains("open: Error::"), "{said}");
    let said = first.call("shop/probe", "spin-sqlite", "\"other\", \"SELECT 1\"").await.unwrap();
    assert_eq!(said, "err(\"Error::AccessDenied\")");
}

const UNLINKED: &str = "app = \"shop\"\n[component.juggler]\nwasm = \"juggler.wasm\"\n";

/// The component's timer publishes a message, which its subscription stores.
const LINKS: &str = r#"
uses = ["data", "events"]

[provider.data]
contract = "wasi:keyvalue"

[provider.events]
contract = "wattle:messaging"
subjects = ["tick"]

[[timer]]
component = "juggler"
name = "tick"
every = "1s"

[[subscribe]]
component = "juggler"
subjects = ["tick"]
"#;

#[tokio::test]
async fn imports_fail_when_they_are_called_until_they_are_linked_and_apply_warns() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    let applied = node.apply(&ManifestText::new(UNLINKED).write(&mesh, "app.toml").await).await;
    for part in
        ["without a link", "`wasi:keyvalue`", "`spin:mysql/mysql@3.0.0` (use `spin:postgres`"]
    {
        assert!(applied.stdout.contains(part), "{part}: {}", applied.stdout);
    }
    applied.ok();
    let call =
        async |function, arguments| node.call("shop/juggler", function, arguments).await.unwrap();
    assert_eq!(call("store", r#""default""#).await, r#""Error::AccessDenied""#);
    assert_eq!(call("servers", "").await.matches("Err(").count(), 3);
    let said = call("models", r#""small""#).await;
    assert!(said.contains("RuntimeError") && said.contains("wattle:inference"), "{said}");

    let linked = ManifestText::new(UNLINKED).and(LINKS);
    let applied = node.apply(&linked.write(&mesh, "app.toml").await).await;
    assert!(!applied.stdout.contains("`wasi:keyvalue`"), "{}", applied.stdout);
    applied.ok();
    eventually("both triggers have run", PATIENCE, async || {
        let said = call("store", r#""redis""#).await;
        if said.starts_with("\"1 keys") { Ok(()) } else { Err(said) }
    })
    .await;
}

const ECHO: &str = r#"
uses = ["events"]

[component.echo]
wasm = "echo.wasm"

[provider.events]
contract = "wattle:messaging"
subjects = ["echo", "silence"]

[[subscribe]]
component = "echo"
subjects = ["echo"]
"#;

#[tokio::test]
async fn a_request_of_wasmcloud_gets_the_reply_of_its_handler() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    let folder = paths::in_repository("runtime/tests/components/adapters");
    let text = ["heap.wat", "wasmcloud-echo.wat"]
        .map(|part| std::fs::read_to_string(folder.join(part)).unwrap());
    let echo = mesh.write("echo.wasm", wat::parse_str(text.concat() + ")").unwrap());
    mesh.publisher().sign(&echo, &echo).await;
    mesh.publisher().sign(&paths::guest("juggler"), &mesh.folder().join("juggler.wasm")).await;
    node.apply(&mesh.write("app.toml", [UNLINKED, ECHO].concat())).await.ok();
    let request = async |arguments| node.call("shop/juggler", "request", arguments).await.unwrap();
    assert_eq!(request(r#""echo", "hello""#).await, r#"ok("hello")"#);
    let said = request(r#""silence", "hello""#).await;
    assert!(said.starts_with("err(") && said.contains("silence"), "{said}");
}

/// A WASI 0.3 component with its store on the other node, which makes external requests.
const FORWARDER: &str = r#"
app = "edge"

[component.forwarder]
wasm = "forwarder.wasm"
config = { greeting = "hello" }
on = { name = "near" }

[component.hello]
wasm = "hello.wasm"

[provider.visits]
contract = "wasi:keyvalue"
on = { name = "far" }

[provider.web]
contract = "wasi:http/outgoing-handler"
hosts = ["GATEWAY"]

[[link]]
from = "forwarder"
contract = "wasi:keyvalue"
to = "visits"

[[link]]
from = "forwarder"
contract = "wasi:http/outgoing-handler"
to = "web"

[[http]]
component = "forwarder"

[[http]]
component = "hello"
path = "/hello"
"#;

#[tokio::test]
async fn a_component_for_wasi_0_3_is_served_by_every_node_with_its_store_on_another() {
    let mesh = TestMesh::new().await;
    let nodes = [mesh.node("near").http(), mesh.node("far").http()];
    let [near, far] = Up::start_all(nodes).await;
    meet(&[&near, &far], PATIENCE).await;
    let gateway = near.http().await.to_string();
    let text = ManifestText::new(FORWARDER).with("GATEWAY", &gateway);
    near.apply(&text.write(&mesh, "edge.toml").await).await.ok();
    for (visit, node) in [&near, &far].into_iter().enumerate() {
        let hello = served(node.http().await, "edge.example", "/hello").await.text;
        let path = format!("/{gateway}/hello");
        let answer = served(node.http().await, "edge.example", &path).await;
        assert_eq!(answer.text, format!("hello {}\n{hello}", visit + 1));
    }
}

#[tokio::test]
async fn a_connection_of_spin_has_its_own_rowid_on_a_database_that_callers_share() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    let parts = [
        "runtime/tests/components/adapters/heap.wat",
        "runtime/tests/components/adapters/spin-sqlite-3.wat",
    ];
    let text = parts.map(|part| std::fs::read_to_string(paths::in_repository(part)).unwrap());
    let built = mesh.write("probe.built", wat::parse_str(text.concat() + ")").unwrap());
    mesh.publisher().sign(&built, &mesh.folder().join("probe.wasm")).await;
    let manifest = "app = \"shop\"\n[component.probe]\nwasm = \"probe.wasm\"\n[provider.db]\ncontract = \"wattle:sql\"\n\
        [[link]]\nfrom = \"probe\"\ncontract = \"wattle:sql\"\nto = \"db\"\n";
    node.run(&mesh.write("app.toml", manifest), "shop/probe", &node).await;
    // Each with its rows, and the rowid and the changes after it. An empty one opens another connection.
    let cases = [
        ("CREATE TABLE a (id integer PRIMARY KEY, n integer)", (0, 0, 0)),
        ("CREATE TABLE b (id integer PRIMARY KEY)", (0, 0, 0)),
        ("INSERT INTO a VALUES (6, 0), (7, 0)", (0, 7, 2)),
        ("", (0, 0, 0)),
        ("INSERT INTO a VALUES (6, 0) ON CONFLICT DO UPDATE SET n = 1", (0, 0, 1)),
        ("INSERT INTO b VALUES (7)", (0, 7, 1)),
        ("SELECT id FROM a WHERE id = last_insert_rowid()", (1, 7, 1)),
        ("DELETE FROM a RETURNING id", (2, 7, 2)),
        ("INSERT INTO b VALUES (7)", (-1, 7, 2)),
    ];
    let (statements, expected): (Vec<_>, Vec<_>) = cases.into_iter().unzip();
    let said = node.call("shop/probe", "run", &format!("{statements:?}")).await.unwrap();
    assert_eq!(said, format!("{expected:?}"));
}
