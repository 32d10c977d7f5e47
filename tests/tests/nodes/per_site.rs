//! Components with an instance for each site: calls, routes, timers and secrets stay with their site, and Wattle 0.2
//! never runs or rewrites such an app.

use std::collections::BTreeMap;
use std::path::Path;

use tokio::process::Command;
use wattle_tests::command::{self, Answer};
use wattle_tests::http::{get, served};
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up, paths};

use crate::released::V0_2;
use crate::secrets;

const CHAIN: &str = r#"app = "chain"

[component.till]
wasm = "counter.wasm"
on = { role = "till" }
per = "cell"
replicas = "all"
config = { bucket = { from_label = "cell" } }
uses = ["counts"]

[component.report]
wasm = "command.wasm"
on = { role = "till", cell = ["north", "south"] }
per = "cell"
config = { env.SHOP = { from_label = "cell" } }

[component.diary]
wasm = "diary.wasm"
on = { role = "till" }
per = "cell"
uses = ["counts"]

[component.echo]
wasm = "echo.wasm"
on = { role = "till" }
per = "cell"

[component.relay]
wasm = "relay.wasm"
on = { name = ["door", "hq"] }
replicas = "all"
uses = ["echo"]

[component.office]
wasm = "hello.wasm"
on = { cell = "hq" }

[provider.counts]
contract = "wasi:keyvalue"
on = { cell = "hq" }

[[timer]]
component = "diary"
every = "1s"

[[http]]
component = "till"

[[http]]
component = "office"
path = "/office"
on = { cell = "hq" }
"#;

fn till(mesh: &TestMesh, cell: &str) -> Up {
    mesh.node(cell).label("cell", cell).label("role", "till")
}

/// Waits until `node` knows this many live nodes, with their labels.
async fn knows(node: &TestNode, count: usize) {
    eventually(&format!("{} knows {count} nodes", node.name()), PATIENCE, async || {
        let nodes = node.nodes().await;
        let known =
            nodes.nodes.iter().filter(|one| one.status == "alive" && !one.labels.is_empty());
        holds(known.count() == count, &nodes)
    })
    .await;
}

/// Waits until a command prints `part`.
async fn prints(node: &TestNode, words: &[&str], part: &str) {
    eventually(&format!("{words:?} prints {part}"), PATIENCE, async || {
        let mut command = node.command(words);
        // `wattle run` passes the flags after the component on to that.
        command.env("WATTLE_DATA", node.data());
        let answer = command::run(command).await;
        holds(answer.stdout.contains(part), answer)
    })
    .await;
}

#[tokio::test]
async fn callers_gateways_timers_and_operators_reach_the_instance_of_one_site() {
    let mesh = TestMesh::new().await;
    let [hq, door, north, south] = Up::start_all([
        mesh.node("hq").label("cell", "hq").http(),
        mesh.node("door").label("cell", "north").http(),
        till(&mesh, "north").http(),
        till(&mesh, "south").http(),
    ])
    .await;
    knows(&hq, 4).await;
    let manifest = ManifestText::new(CHAIN).write(&mesh, "chain.toml").await;
    let plan = hq.verb([Path::new("plan"), &manifest]).await.stdout;
    assert!(plan.contains("link relay -> echo") && plan.contains(" at south: it is new"), "{plan}");
    hq.apply(&manifest).await.ok();
    hq.sees_running("chain/till", &[&north, &south]).await;
    let again = hq.verb([Path::new("plan"), &manifest]).await;
    assert_eq!(again.code, Some(0), "{again:#?}");

    // Each site counts in the bucket that its label names.
    let mut counts = Vec::new();
    for gateway in [&north, &door, &south, &door] {
        counts.push(served(gateway.http().await, "any", "/").await.number());
    }
    assert_eq!(counts, [1, 2, 1, 3]);
    assert_eq!(served(hq.http().await, "any", "/office").await.text, "hello\n");
    assert_eq!(get(hq.http().await, "any", "/").await.status, 404);
    assert_eq!(served(south.http().await, "any", "/office").await.number(), 1, "the till's key");

    prints(&door, &["call", "chain/relay", "relay", "[7]"], "[7]").await;
    let refused = hq.call("chain/relay", "relay", "[7]").await.unwrap_err().error;
    assert!(refused.contains("none for cell=hq"), "{refused}");

    eventually("both sites ran the timer for one time", PATIENCE, async || {
        let entries = hq.verb(["call", "chain/diary", "entries", "--cell", "south"]).await.stdout;
        let mut runs = BTreeMap::<&str, usize>::new();
        entries.split('"').skip(1).step_by(2).for_each(|run| *runs.entry(run).or_default() += 1);
        holds(runs.values().max() == Some(&2), &entries)
    })
    .await;

    // With operators, the call is signed for a node of the site.
    let key = mesh.admin(&hq).await;
    let key = key.to_str().unwrap();
    for cell in ["north", "south"] {
        let words = ["run", "--operator-key", key, "--cell", cell, "chain/report", "show"];
        prints(&hq, &words, &format!("SHOP={cell}")).await;
    }
    prints(&door, &["run", "--operator-key", key, "chain/report", "show"], "SHOP=north").await;
    let unclear = hq.verb(["call", "chain/echo", "echo", "[7]"]).await.refused();
    assert!(unclear.contains("north, south; choose one with --cell"), "{unclear}");

    hq.verb(["config", "put", "chain/report", "env.SHOP=any", "--operator-key", key]).await.ok();
    for site in [&north, &south] {
        prints(site, &["run", "chain/report", "show"], "SHOP=any").await;
    }
}

const VAULT: &str = "app = \"vault\"\n[component.keeper]\nwasm = \"keeper.wasm\"\n\
    on = { role = \"till\" }\nper = \"cell\"\n";

#[tokio::test]
async fn a_new_site_gets_its_secrets_unasked_and_keeps_them_without_the_office() {
    let mesh = TestMesh::new().await;
    let mut hq = mesh.node("hq").label("cell", "hq").start().await;
    hq.apply(&ManifestText::new(VAULT).write(&mesh, "vault.toml").await).await.ok();
    secrets::put(&hq, "twelve bytes").await;
    let mut east = till(&mesh, "east").start().await;
    hq.sees_running("vault/keeper", &[&east]).await;
    let record = format!("/v1/history/other/resealed-keys/member/latest/{}", east.id());
    eventually("the site has recorded its key", PATIENCE, async || {
        let history = east.api(&record).await;
        holds(history["current"].is_object(), history)
    })
    .await;
    hq.kill();
    east.restart().await;
    prints(&east, &["call", "vault/keeper", "fingerprint", "\"token\""], "\"12 ").await;
}

async fn old_command(binary: &Path, node: &TestNode, words: &[&str]) -> Answer {
    let mut command = Command::new(binary);
    command.args(words).arg("--data").arg(node.data());
    command::run(command).await
}

#[tokio::test]
async fn version_0_2_never_runs_or_rewrites_an_app_with_sites() {
    let folder = tempfile::tempdir().unwrap();
    let test = "version_0_2_never_runs_or_rewrites_an_app_with_sites";
    let Some(binary) = V0_2.binary(test, folder.path()) else { return };
    let mesh = TestMesh::new().await;
    let old = mesh.node("old").label("cell", "north").program(&binary);
    let [new, mut old] = Up::start_all([till(&mesh, "north"), old]).await;
    meet(&[&new, &old], PATIENCE).await;
    let first = ManifestText::new(VAULT).write(&mesh, "first.toml").await;
    let refused = new.apply(&first).await.refused();
    let (_, short_id) = old.id().split_at(old.id().len() - 8);
    assert!(refused.contains("need Wattle 0.3") && refused.contains(short_id), "{refused}");

    old.program(&paths::wattle());
    old.restart().await;
    eventually("the app is accepted", PATIENCE, async || {
        let answer = new.apply(&first).await;
        holds(answer.code == Some(0), answer)
    })
    .await;
    let second = ManifestText::new(VAULT).and("config = { a = \"b\" }\n");
    new.apply(&second.write(&mesh, "second.toml").await).await.ok();
    let listed = old_command(&binary, &new, &["apps"]).await.ok();
    assert!(listed.contains("vault/keeper"), "{listed}");
    let refused = old_command(&binary, &new, &["revert", "vault", "--yes"]).await.refused();
    assert!(refused.contains("upgrade the command line"), "{refused}");

    old.sees_running("vault/keeper", &[&new]).await;
    old.kill();
    let refused = old_command(&binary, &old, &["up"]).await.refused();
    assert!(refused.contains("Wattle 0.3 or later"), "{refused}");
    let late = mesh.node("late").program(&binary).start().await;
    late.has_logged("version 8").await;
    assert!(late.apps().await.component("vault/keeper").is_none());
}
