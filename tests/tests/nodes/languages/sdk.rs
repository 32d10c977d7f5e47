//! On a real node, each SDK passes the checks that its unit tests run on the fakes.

use std::fs;
use std::path::Path;

use futures::{SinkExt as _, StreamExt as _};
use tokio::net::TcpStream;
use tokio::process::Command;
use wattle_tests::http::get;
use wattle_tests::requirement::{left_out, opted_in};
use wattle_tests::servers::{Postgres, Server};
use wattle_tests::wait::{self, eventually, holds};
use wattle_tests::{TestMesh, TestNode, paths, ports};

use super::{WITH_ENGINES, has, path, run, to_its_end};

async fn passes_the_checks(mesh: &TestMesh, component: &Path) -> TestNode {
    let node = mesh.node("a").http().args(["--compile-time", "600"]).start().await;
    mesh.publisher().sign(component, &mesh.folder().join("service.wasm")).await;
    let token = mesh.write("token", "sesame");
    node.verb(["secret", "put", "checks/service", "token", "--file", token.to_str().unwrap()])
        .await
        .ok();
    let manifest =
        mesh.write("app.toml", fs::read(paths::in_repository("node/sdk/tests/app.toml")).unwrap());
    run(&["apply", "--data", node.data().to_str().unwrap(), manifest.to_str().unwrap()]).await;
    let address = node.http().await;
    let responds = async |path: &str, expected: &str| {
        eventually(expected, wait::PATIENCE, async || {
            let text = get(address, "localhost", path).await.text;
            holds(text == expected, text)
        })
        .await;
    };
    responds("/events", r#"["timer service"]"#).await;
    let outcome = get(address, "localhost", "/checks").await.text;
    assert_eq!(outcome, r#"["passed"]"#, "{}", node.verb(["logs", "checks"]).await.ok());
    let events =
        r#"["durable","later from default","scheduled","sent from default","timer service"]"#;
    responds("/events", events).await;
    responds("/outcomes", r#"["malformed parked","sent handled"]"#).await;
    relays_a_chat(&node).await;
    node
}

/// Adds everything to a new project, and builds it after the shell command `prepare`.
async fn passes_in_a_new_project(language: &str, prepare: &str) -> (TestNode, TestMesh) {
    let mesh = TestMesh::new().await;
    let project = mesh.folder().join("checks");
    run(&["new", "-t", "http-keyvalue", "-l", language, project.to_str().unwrap()]).await;
    let add = "add kv sql blobs messages subscription requests outbox delivery timers config \
               secrets passwords websockets";
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("\"$0\" {add} && {prepare} && \"$0\" build")]).arg(paths::wattle());
    shell.env("SDK", paths::in_repository("node/sdk").join(language));
    shell.env("PATH", path()).current_dir(&project);
    to_its_end(shell).await;
    (passes_the_checks(&mesh, &project.join("build/service.wasm")).await, mesh)
}

#[tokio::test]
async fn the_rust_sdk_works_on_a_node() {
    let mesh = TestMesh::new().await;
    let node = passes_the_checks(&mesh, &paths::guest("sdk_checks")).await;
    assert_eq!(get(node.http().await, "localhost", "/echo/%ff").await.status, 400);
}

async fn relays_a_chat(node: &TestNode) {
    let stream = TcpStream::connect(node.http().await).await.unwrap();
    let (mut socket, _) =
        tokio_tungstenite::client_async("ws://localhost/room", stream).await.unwrap();
    socket.send("hello".into()).await.unwrap();
    for expected in ["welcome", "hello"] {
        let message = wait::within(expected, wait::PATIENCE, socket.next()).await;
        assert_eq!(message.unwrap().unwrap().to_text().unwrap(), expected);
    }
}

#[tokio::test]
async fn the_typescript_sdk_works_on_a_node() {
    let test = "the_typescript_sdk_works_on_a_node";
    if opted_in(test, WITH_ENGINES) && has(test, &["npm"]) {
        // The drivers are checked against the versions that the SDK's own tests use.
        let prepare = r#"cp "$SDK"/tests/*.ts src && npm install $(node -p '
            const versions = require(process.env.SDK + "/package.json").devDependencies;
            ["drizzle-orm", "kysely"].map((name) => name + "@" + versions[name]).join(" ")')"#;
        let (node, mesh) = passes_in_a_new_project("typescript", prepare).await;

        assert_eq!(get(node.http().await, "localhost", "/throw").await.status, 500);
        let source = paths::in_repository("node/sdk/typescript/tests/service.ts");
        let source = fs::read_to_string(source).unwrap();
        let index = source.lines().position(|line| line.contains("sample.reading.celsius"));
        let place = format!("src/service.ts:{}", index.unwrap() + 1);
        eventually(&place, wait::PATIENCE, async || {
            let logs = node.verb(["logs", "checks"]).await.ok();
            holds(logs.contains(&place), logs)
        })
        .await;

        let manifest = mesh.folder().join("app.toml");
        let text = fs::read_to_string(&manifest).unwrap();
        fs::write(&manifest, text.replace("uses =", "limits = { reuse = 1000 }\nuses =")).unwrap();
        run(&["apply", "--data", node.data().to_str().unwrap(), manifest.to_str().unwrap()]).await;
        for _ in 0..10 {
            assert_eq!(get(node.http().await, "localhost", "/events").await.status, 200);
        }
    }
}

#[tokio::test]
async fn the_python_sdk_works_on_a_node() {
    let test = "the_python_sdk_works_on_a_node";
    if opted_in(test, WITH_ENGINES) && has(test, &["python3"]) {
        // Its SDK is behind a link, and the manifest of the checks has no provider for outgoing requests.
        let prepare = r#""$0" add http --host erp.example && mv wattle_sdk .. && ln -s ../wattle_sdk . &&
            cp "$SDK"/*.py . && python3 -m venv .venv && .venv/bin/pip install -r requirements.txt"#;
        let (node, mesh) = passes_in_a_new_project("python", prepare).await;
        relays_a_chat(&node).await;
        urllib_reaches_only_a_linked_host(&node, &mesh).await;
        match Postgres::start(mesh.folder()).await {
            Some(postgres) => a_slice_is_no_parameter(&node, &mesh, &postgres).await,
            None => left_out(test, "this machine has no PostgreSQL server"),
        }
    }
}

async fn a_slice_is_no_parameter(node: &TestNode, mesh: &TestMesh, postgres: &Postgres) {
    let manifest = format!(
        "app = 'slices'\n\
         component.service = {{ wasm = 'service.wasm', uses = ['sql'] }}\n\
         provider.sql = {{ contract = 'wattle:sql', backend = 'postgres', settings.url = '{}' }}\n\
         http = [{{ component = 'service', path = '/slices' }}]",
        postgres.url()
    );
    let manifest = mesh.write("slices.toml", manifest);
    let password = mesh.write("password", Postgres::PASSWORD);
    let file = password.to_str().unwrap();
    node.verb(["secret", "put", "slices/sql", "password", "--file", file]).await.ok();
    run(&["apply", "--data", node.data().to_str().unwrap(), manifest.to_str().unwrap()]).await;

    let rows = get(node.http().await, "localhost", "/slices").await.text;
    assert_eq!(
        rows,
        r#"["{7,8}","9","{7,8}","7"]"#,
        "{}",
        node.verb(["logs", "slices"]).await.ok()
    );
}

async fn urllib_reaches_only_a_linked_host(node: &TestNode, mesh: &TestMesh) {
    let host = ports::tcp();
    let mut server = std::process::Command::new("python3");
    server.arg("-B").arg(paths::in_repository("node/sdk/python/http_checks.py"));
    server.arg(host.port().to_string());
    let _server = Server::start("http", server, mesh.folder(), &[host.port()]).await;
    let (address, path) = (node.http().await, format!("/outgoing?http://{host}"));
    let refusal = get(address, "localhost", &path).await.text;
    assert!(refusal.contains(&format!("run `wattle add http --host {host}`")), "{refusal}");

    let manifest = fs::read_to_string(mesh.folder().join("app.toml")).unwrap();
    let manifest = manifest.replace("uses = [", "uses = ['http', ")
        + &format!("[provider.http]\ncontract = 'wasi:http/outgoing-handler'\nhosts = ['{host}']");
    let manifest = mesh.write("app.toml", manifest);
    run(&["apply", "--data", node.data().to_str().unwrap(), manifest.to_str().unwrap()]).await;
    assert_eq!(get(address, "localhost", &path).await.text, r#"["passed"]"#);
}
