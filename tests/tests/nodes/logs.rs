//! Component logs, on the nodes where the components run.

use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout};
use wattle_tests::http::get;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::view::LogLine;
use wattle_tests::wait::{PATIENCE, eventually, holds, within};
use wattle_tests::{TestMesh, TestNode, Up};

#[tokio::test]
async fn lines_are_shown_as_they_are_logged() {
    let mesh = TestMesh::new().await;
    let mut node = mesh.node("a").http().start().await;
    let counter = ManifestText::of_example("counter").write(&mesh, "app.toml").await;
    node.run(&counter, "counter/counter", &node).await;
    let http = node.http().await;
    get(http, "a", "/old").await;

    let mut follower = Follower::start(&node, &["logs", "-f", "--json"]);
    let old = follower.next().await;
    assert_eq!((&*old.message, &*old.node), ("old is now 1", node.id()));
    get(http, "a", "/new").await;
    let new = follower.next().await;
    assert_eq!(new.component, "counter/counter");
    assert_eq!((&*new.level, &*new.context), ("debug", "counter"));
    assert_eq!(new.message, "new is now 1");
    assert!(new.at >= old.at && old.at > 1_700_000_000_000);

    // The human-readable output, filtered to this app.
    let said = node.verb(["logs", "counter"]).await.ok();
    assert_eq!(said.lines().count(), 2, "{said}");
    assert!(said.contains("counter/counter [counter] new is now 1"), "{said}");
    assert_eq!(node.verb(["logs", "-n", "1"]).await.ok().lines().count(), 1);
    assert!(node.verb(["logs", "other"]).await.refused().contains("no app or component `other`"));

    // The follower does not delay the node's shutdown, and exits with it.
    assert!(node.stop(PATIENCE).await.success());
    within("the follower's end", PATIENCE, follower.process.wait()).await.unwrap();
}

/// `wattle logs --follow --json`.
struct Follower {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Follower {
    fn start(node: &TestNode, verb: &[&str]) -> Self {
        let mut command = node.command(verb);
        let mut process = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let lines = BufReader::new(process.stdout.take().unwrap()).lines();
        Self { process, lines }
    }

    fn signal(&self, signal: Signal) {
        let id = self.process.id().expect("it runs").cast_signed();
        kill_process(Pid::from_raw(id).unwrap(), signal).unwrap();
    }

    async fn next(&mut self) -> LogLine {
        let line = within("a line", PATIENCE, self.lines.next_line()).await.unwrap();
        serde_json::from_str(&line.expect("the log goes on")).unwrap()
    }
}

/// Two nodes that both run the counter, and where they serve HTTP.
async fn site() -> (TestMesh, [TestNode; 2]) {
    let mesh = TestMesh::new().await;
    let [near, far] = Up::start_all([mesh.node("near").http(), mesh.node("far").http()]).await;
    meet(&[&near, &far], PATIENCE).await;
    let counter = ManifestText::of_example("counter").with("replicas = 1", "replicas = 2");
    near.apply(&counter.write(&mesh, "app.toml").await).await.ok();
    near.sees_running("counter/counter", &[&near, &far]).await;
    far.sees_running("counter/counter", &[&near, &far]).await;
    (mesh, [near, far])
}

/// Lets each of the nodes log a line in turn.
async fn visit(nodes: &[&TestNode], names: &[&str]) {
    for (node, name) in nodes.iter().cycle().zip(names) {
        assert_eq!(get(node.http().await, "a", &format!("/{name}")).await.status, 200);
    }
}

#[tokio::test]
async fn the_lines_of_all_nodes_are_shown_in_order() {
    let (mesh, [near, far]) = site().await;
    visit(&[&near, &far], &["one", "two", "three", "four"]).await;
    let said = near.verb(["logs", "counter"]).await.ok();
    let lines: Vec<&str> = said.lines().collect();
    assert_eq!(lines.len(), 4, "{said}");
    for (line, name) in lines.iter().zip(["one", "two", "three", "four"]) {
        assert!(line.ends_with(&format!("{name} is now 1")), "{said}");
    }
    assert_eq!(far.verb(["logs", "counter/counter", "-n", "3"]).await.ok().lines().count(), 3);
    assert_eq!(near.verb(["logs", "counter", "--here"]).await.ok().lines().count(), 2);

    // If the mesh has operators, another node responds only to requests that one of them has signed.
    let admin = mesh.admin(&near).await;
    far.knows_admin().await;
    let unsigned = near.verb(["logs", "counter"]).await;
    assert!(unsigned.stderr.contains("--operator-key"), "{unsigned:?}");
    assert_eq!(unsigned.ok().lines().count(), 2);
    let key = admin.to_str().unwrap();
    let signed = near.verb(["logs", "counter", "--operator-key", key]).await;
    assert_eq!(signed.stderr, "");
    assert_eq!(signed.ok().lines().count(), 4);
}

#[tokio::test]
async fn a_follower_of_an_app_sees_each_line_once_even_from_a_node_that_was_unreachable() {
    let (_mesh, [near, mut far]) = site().await;
    visit(&[&near, &far], &["one", "two"]).await;
    let mut follower = Follower::start(&near, &["logs", "counter", "-f", "--json"]);
    let mut seen = Vec::new();
    for _ in 0..2 {
        seen.push(follower.next().await.message);
    }
    // These show that both nodes are being read.
    for (node, name) in [(&far, "three"), (&near, "four")] {
        visit(&[node], &[name]).await;
        seen.push(follower.next().await.message);
    }
    // A line waits only briefly for earlier ones of other nodes. Paused, the follower finds both at once.
    follower.signal(Signal::STOP);
    visit(&[&far, &near], &["five", "six"]).await;
    // This query takes the way of the follower's lines, and starts after them.
    assert_eq!(near.verb(["logs", "counter"]).await.ok().lines().count(), 6);
    follower.signal(Signal::CONT);
    for _ in 0..2 {
        seen.push(follower.next().await.message);
    }
    far.restart().await;
    meet(&[&near, &far], PATIENCE).await;
    far.sees_running("counter/counter", &[&near, &far]).await;
    visit(&[&far, &near], &["seven", "eight"]).await;
    for _ in 0..2 {
        seen.push(follower.next().await.message);
    }
    // The last two may come in either order, because one of their nodes has to be found again.
    if seen[6].starts_with("eight") {
        seen.swap(6, 7);
    }
    let names = ["one", "two", "three", "four", "five", "six", "seven", "eight"];
    assert_eq!(seen, names.map(|name| format!("{name} is now 1")));
}

#[tokio::test]
async fn a_version_that_fails_each_call_is_seen_from_every_node() {
    let mesh = TestMesh::new().await;
    let [near, far] = Up::start_all([mesh.node("near"), mesh.node("far")]).await;
    meet(&[&near, &far], PATIENCE).await;
    let text = "app = \"bad\"\n\n[component.misbehave]\nwasm = \"misbehave.wasm\"\n";
    let manifest = ManifestText::new(text).on("component.misbehave", "far");
    near.run(&manifest.clone().write(&mesh, "app.toml").await, "bad/misbehave", &far).await;
    assert_eq!(near.call("bad/misbehave", "recurse", "0").await.unwrap(), "1");
    for _ in 0..2 {
        near.call("bad/misbehave", "panic", "\"on purpose\"").await.unwrap_err();
    }
    // A caller's mistake does not count as a failure of the component.
    near.call("bad/misbehave", "nothing", "").await.unwrap_err();
    // The listing leaves out the counts of a node that is slow to report them.
    let stats = eventually("far reports its calls", PATIENCE, async || {
        let apps = near.apps().await;
        let stats = apps.component("bad/misbehave").unwrap().calls.get(far.id()).cloned();
        stats.ok_or_else(|| format!("{apps:#?}"))
    })
    .await;
    assert_eq!((stats.calls, stats.failures), (3, 2), "{stats:?}");
    let why = &stats.last_failure.as_ref().unwrap().why;
    assert!(why.contains("bad/misbehave failed in"), "{why}");
    eventually("the table shows the failure", PATIENCE, async || {
        let table = near.verb(["apps"]).await.ok();
        holds(table.contains("FAILED") && table.contains("bad/misbehave failed in"), table)
    })
    .await;

    // The next version has counts of its own, and `wattle apply` reports them.
    // Its trial leaves time for a call, and no share of failures rolls it back.
    let next = manifest
        .with("on = ", "config = { version = \"2\" }\non = ")
        .and("\n[update]\nhealthy_after = \"5s\"\nmax_errors = \"100%\"\n");
    let next = next.write(&mesh, "next.toml").await;
    let calling = async {
        loop {
            let _ = near.call("bad/misbehave", "panic", "\"again\"").await;
        }
    };
    let said = tokio::select! {
        said = near.apply(&next) => said.ok(),
        () = calling => unreachable!(),
    };
    assert!(said.contains("note: calls of bad/misbehave fail"), "{said}");
}
