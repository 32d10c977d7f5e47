//! A node's telemetry, as received by a collector and by Prometheus.

mod collector;
mod rotel;
mod variables;

use std::collections::BTreeSet;
use std::process::Stdio;

use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use wattle_tests::http::get;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds, within};
use wattle_tests::{TestMesh, TestNode, Up, command, ports, requirement};

use collector::{Collector, TOKEN};
use rotel::Rotel;

/// Reads the page with the parser of Prometheus' own library.
const READ: &str = "
import sys
from prometheus_client.parser import text_string_to_metric_families as parse
for family in parse(sys.stdin.read()):
    for sample in family.samples:
        print(family.type, sample.name, dict(sorted(sample.labels.items())), int(sample.value))
";

/// Starts the gateway `a`, the node `b` with a counter's component, and `c` with its store. Each sends its telemetry to
/// the collector at `url`, and is given `flags`, too.
async fn counter_on_three_nodes(mesh: &TestMesh, url: &str, flags: &[&str]) -> [TestNode; 3] {
    let traced = |name| {
        let node = mesh.node(name).args(["--name", name]);
        node.args(["--otlp", url, "--trace-sample", "100%"]).args(flags)
    };
    let [a, b, c] = Up::start_all([traced("a").http(), traced("b"), traced("c")]).await;
    meet(&[&a, &b, &c], PATIENCE).await;
    let counter = ManifestText::of_example("counter").on("component.counter", "b");
    let counter = counter.on("provider.counts", "c").write(mesh, "counter.toml").await;
    a.run(&counter, "counter/counter", &b).await;
    [a, b, c]
}

#[tokio::test]
async fn a_request_is_one_trace_over_all_nodes_and_so_is_a_message() {
    let (mesh, collector) = (TestMesh::new().await, Collector::start().await);
    let headers = mesh.write("headers", format!("authorization={TOKEN}\n"));
    let headers = ["--otlp-headers", headers.to_str().unwrap()];
    let [a, b, _c] = counter_on_three_nodes(&mesh, &collector.url(), &headers).await;
    let messages = ManifestText::of_example("messages").on("component.announcer", "a");
    let messages = messages.on("component.ledger", "b").write(&mesh, "messages.toml").await;
    a.run(&messages, "messages/ledger", &b).await;
    a.sees_running("messages/announcer", &[&a]).await;

    // From the gateway to the component, and from there to its store.
    assert_eq!(get(a.http().await, "a", "/visit").await.number(), 1);
    let way = [
        ("a", "GET"),
        ("a", "wasi:http/incoming-handler/handle"),
        ("b", "wasi:http/incoming-handler/handle"),
        ("b", "increment visits"),
        ("b", "wasi:keyvalue/store/handle"),
        ("c", "wasi:keyvalue/store/handle"),
    ];
    let trace = collector.sees(&way).await;
    eventually("the component's log line is in the trace", PATIENCE, async || {
        let lines = collector.lines();
        let line = lines.iter().find(|line| line.message == "visit is now 1");
        holds(line.is_some_and(|line| line.trace == trace && line.node == "b"), lines)
    })
    .await;
    let logged = b.verb(["logs", "--json", "--here"]).await.ok();
    assert!(logged.contains(&format!("\"trace_id\":\"{trace}\"")), "{trace} is not in {logged}");

    // From the operator to the component, and by a message to another one.
    a.call("messages/announcer", "keep", r#""notes.a", "hello""#).await.unwrap();
    let way = [("a", "wattle call keep"), ("a", "publish notes.a"), ("b", "handle notes.a")];
    assert_ne!(collector.sees(&way).await, trace);

    for node in ["a", "b", "c"] {
        eventually(&format!("there are metrics of {node}"), PATIENCE, async || {
            let metrics = collector.metrics();
            let name = (node.to_owned(), "wattle_uptime_seconds".to_owned());
            holds(metrics.contains(&name), metrics)
        })
        .await;
    }
}

#[tokio::test]
async fn a_real_collector_shows_a_request_as_one_trace_over_three_nodes() {
    let test = "a_real_collector_shows_a_request_as_one_trace_over_three_nodes";
    let Some(program) = Rotel::program(test).await else { return };
    let mesh = TestMesh::new().await;
    let collector = Rotel::start(&program, &mesh).await;
    let nodes = counter_on_three_nodes(&mesh, &collector.url(), &[]).await;
    let [gateway, ..] = &nodes;
    assert_eq!(get(gateway.http().await, "a", "/visit").await.number(), 1);

    let all: BTreeSet<&str> = nodes.iter().map(TestNode::id).collect();
    eventually("there is one trace, which begins at the gateway", PATIENCE, async || {
        let spans = collector.spans();
        let traces: BTreeSet<&str> = spans.iter().map(|span| &*span.trace).collect();
        let instances: BTreeSet<&str> = spans.iter().map(|span| &*span.instance).collect();
        let ids: BTreeSet<&str> = spans.iter().map(|span| &*span.id).collect();
        let without_parent = spans.iter().filter(|span| !ids.contains(&*span.parent));
        let first: Vec<(&str, &str)> =
            without_parent.map(|span| (&*span.instance, &*span.parent)).collect();
        let is_whole = instances == all && first == [(gateway.id(), "")];
        holds(traces.len() == 1 && is_whole, &spans)
    })
    .await;
}

#[tokio::test]
async fn prometheus_scrapes_the_metrics_of_a_node() {
    let (mesh, port) = (TestMesh::new().await, ports::tcp());
    let node = mesh.node("a").http().args(["--metrics", &port.port().to_string()]).start().await;
    let counter = ManifestText::of_example("counter").write(&mesh, "counter.toml").await;
    node.run(&counter, "counter/counter", &node).await;
    get(node.http().await, "a", "/").await;
    let page = eventually("the call has ended", PATIENCE, async || {
        let page = get(port, "localhost", "/metrics").await;
        let ended = page.text.lines().any(|line| {
            line.starts_with("wattle_component_call_seconds_count") && line.ends_with(" 1")
        });
        holds(ended, &page).map(|()| page)
    })
    .await;

    let parser = mesh.folder().join("parser");
    let mut pip = Command::new("python3");
    pip.args(["-m", "pip", "install", "--quiet", "--no-deps", "--target"]).arg(&parser);
    pip.arg("prometheus-client==0.27.0").stdin(Stdio::null());
    if !requirement::is_there("python3") || command::run(pip).await.code != Some(0) {
        return requirement::left_out(
            "prometheus_scrapes_the_metrics_of_a_node",
            "no package of Python comes here",
        );
    }
    let mut python = Command::new("python3");
    python.args(["-c", READ]).env("PYTHONPATH", &parser).kill_on_drop(true);
    let mut python =
        python.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    python.stdin.take().unwrap().write_all(page.text.as_bytes()).await.unwrap();
    let read = within("the parser", PATIENCE, python.wait_with_output()).await.unwrap();
    let (text, errors) =
        (String::from_utf8(read.stdout).unwrap(), String::from_utf8(read.stderr).unwrap());
    let of = "{'app': 'counter', 'component': 'counter/counter'}";
    for sample in [
        format!("counter wattle_component_calls_total {of} 1"),
        format!("histogram wattle_component_call_seconds_count {of} 1"),
        "gauge wattle_memory_bytes {} ".to_owned(),
        "counter wattle_papers_refused_total {} 0".to_owned(),
    ] {
        assert!(text.contains(&sample), "{sample} is not in\n{text}{errors}");
    }
}
