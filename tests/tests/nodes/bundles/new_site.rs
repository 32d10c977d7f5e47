//! Empty machines become a site with one command, and then sync the sticks that are plugged in.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use wattle_tests::command::{self, Answer};
use wattle_tests::manifest::ManifestText;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, paths};

use super::{bundle, node_of};
use crate::background::Machine;
use crate::followers::{CHAIN, CREATE, SHOP, sell, until_ok};

const APP: &str = r#"app = "vault"

[component.keeper]
wasm = "keeper.wasm"
on = { role = "till" }
per = "cell"
"#;

/// Runs the stick's script on `machine`, whose node stays on loopback and watches the folder `media` in its home. It claims
/// a label, which a hardened mesh takes away with the first bundle.
pub(super) async fn setup(
    mesh: &TestMesh,
    machine: &Machine,
    stick: &Path,
    flags: &[&str],
) -> Answer {
    let (like, mut command) = (machine.command(&[]), Command::new("sh"));
    command.env_clear().envs(like.get_envs().map(|(name, value)| (name, value.unwrap())));
    let home = like.get_current_dir().unwrap();
    command.current_dir(home).env("PREFIX", home).arg(stick.join("wattle/setup")).args(flags);
    command.args(["--data", "data", "--", "--listen", "127.0.0.1:0", "--no-mdns", "--http", "off"]);
    command.args(["--watch-bundles", "media", "--trust", mesh.publisher().public()]);
    command.args(["--label", "claimed=yes"]);
    command.arg("--host-directory").arg(mesh.folder().join("nodes-of-ship"));
    command::run(command.into()).await
}

/// A small program that starts with `start`, and states its version.
fn program(start: &[u8]) -> Vec<u8> {
    [start, b"\n# wattle release 0.3.0\n"].concat()
}

/// A program that runs the real one, which is too large to copy.
pub(super) fn wrapper() -> Vec<u8> {
    program(format!("#!/bin/sh\nexec '{}' \"$@\"", paths::wattle().display()).as_bytes())
}

#[tokio::test]
async fn one_command_sets_up_each_machine_of_a_site_which_then_syncs_by_itself() {
    let mesh = TestMesh::new().await;
    let office = node_of(&mesh, "hq", "office").start().await;
    let manifest = ManifestText::new(APP).write(&mesh, "app.toml").await;
    let secret = mesh.write("secret.txt", "hush");
    office
        .verb(["secret", "put", "vault/keeper", "token", "--file", secret.to_str().unwrap()])
        .await
        .ok();
    office.verb(["apply", "--wait", "0", manifest.to_str().unwrap()]).await.ok();
    let stick = mesh.folder().join("stick");
    fs::create_dir(&stick).unwrap();
    let pack = async |program: PathBuf| {
        let site = ["--new-site", "ship", "--labels", "role=till", "--uses", "2", "--json"];
        let files = ["--key", mesh.key().to_str().unwrap(), "--program", program.to_str().unwrap()];
        let packed: Value =
            bundle(&office, "pack", &stick, &[&site[..], &files].concat()).await.json();
        packed["new_site"]["code"].as_str().unwrap().to_owned()
    };
    let [first, second, third] =
        ["first", "second", "third"].map(|name| Machine::new(mesh.folder(), name));

    let riscv = [&b"\x7fELF"[..], &[0; 14], &[243, 0]].concat();
    let old_code = pack(mesh.write("foreign", program(&riscv))).await;
    let refusal = setup(&mesh, &first, &stick, &[]).await.refused();
    assert!(refusal.contains("has the program for: riscv64"), "{refusal}");
    let code = pack(mesh.write("wrapper", wrapper())).await;
    let copy = stick.join("wattle/programs/any");
    let intact = fs::read(&copy).unwrap();
    fs::write(&copy, &intact[..intact.len() - 1]).unwrap();
    assert!(setup(&mesh, &first, &stick, &[]).await.refused().contains("is damaged"));
    fs::write(&copy, intact).unwrap();
    assert!(setup(&mesh, &first, &stick, &[]).await.refused().contains("needs the setup code"));
    let refusal = setup(&mesh, &first, &stick, &["--code", &old_code]).await.refused();
    assert!(refusal.contains("does not open this invitation"), "{refusal}");

    let said = setup(&mesh, &first, &stick, &["--code", &code.to_lowercase()]).await.ok();
    assert!(said.contains("ship runs vault"), "{said}");
    let said = first.wattle(&["call", "vault/keeper", "fingerprint", "\"token\""]).await.ok();
    assert!(said.contains("\"4 "), "the secret has four bytes: {said}");
    // A stopped node is started again, without the code.
    first.wattle(&["leave"]).await.ok();
    assert!(setup(&mesh, &first, &stick, &[]).await.ok().contains("ship runs vault"));
    setup(&mesh, &second, &stick, &["--code", &code]).await.ok();
    assert!(
        setup(&mesh, &third, &stick, &["--code", &code]).await.refused().contains("is used up")
    );
    bundle(&office, "sync", &stick, &[]).await.ok();
    let nodes = office.api("/v1/nodes").await;
    let is_till = |node: &&Value| node["cell"] == "ship" && node["labels"]["role"] == "till";
    assert_eq!(nodes["nodes"].as_array().unwrap().iter().filter(is_till).count(), 2, "{nodes}");

    let mounted = mesh.folder().join("first/media/ann/STICK");
    fs::create_dir_all(mounted.parent().unwrap()).unwrap();
    fs::rename(&stick, &mounted).unwrap();
    let result = eventually("the stick has a result", PATIENCE, async || {
        let result = fs::read_to_string(mounted.join("wattle/result-ship.txt")).unwrap_or_default();
        holds(!result.is_empty() && !result.starts_with("WORKING"), &result).map(|()| result)
    });
    let result = result.await;
    assert!(result.starts_with("DONE") && result.contains("took the bundle"), "{result}");
    fs::rename(&mounted, &stick).unwrap();
    let taken: Value = bundle(&office, "sync", &stick, &["--json"]).await.json();
    assert_eq!(taken["taken"][0]["arrival"], "new");
}

#[tokio::test]
async fn a_stick_rebuilds_a_connected_site_from_its_tiebreaker() {
    let mesh = TestMesh::new().await;
    let office = mesh.node("office").label("cell", "hq").start().await;
    let mut till = mesh.node("till").label("cell", "ship").label("role", "till").start().await;
    let manifest = CHAIN.replace(
        "history = { on = { cell = \"hq\" } }",
        "replicas = 2\ntiebreaker = { cell = \"hq\" }",
    );
    office.apply(&ManifestText::new(manifest).write(&mesh, "app.toml").await).await.ok();
    until_ok(&till, &["sql", SHOP, CREATE]).await;
    sell(&till, 7, 10).await;
    eventually("the tiebreaker has the sale", PATIENCE, async || {
        let rows: Vec<Value> = office.verb(["store", "ls", "--json"]).await.json();
        let is_current = |row: &Value| row["role"] == "tiebreaker" && row["lag"] == 0;
        holds(rows.iter().any(is_current), rows)
    })
    .await;
    till.stop(PATIENCE).await;

    // The operator first counts on a line.
    let key = mesh.key().to_str().unwrap();
    let rebuild = ["site", "rebuild", "ship", "--yes", "--json", "--key", key];
    until_ok(&office, &rebuild).await;
    let stick = mesh.folder().join("stick");
    fs::create_dir(&stick).unwrap();
    let program = mesh.write("wrapper", wrapper());
    let program = program.to_str().unwrap();
    let flags = ["--new-site", "ship", "--key", key, "--program", program];
    let refusal = bundle(&office, "pack", &stick, &flags).await.refused();
    assert!(refusal.contains("wattle site rebuild ship --stick"), "{refusal}");

    let flags = ["--stick", stick.to_str().unwrap(), "--program", program];
    let rebuilt: Value = office.verb([&rebuild[..], &flags].concat()).await.json();
    let code = rebuilt["stick"]["new_site"]["code"].as_str().unwrap();
    let spare = Machine::new(mesh.folder(), "spare");
    let said = setup(&mesh, &spare, &stick, &["--code", code]).await.ok();
    assert!(said.contains("restored chain/shop"), "{said}");
    assert_eq!(spare.wattle(&["sql", SHOP, "--csv", "SELECT id FROM sales"]).await.ok(), "id\n7\n");

    // The old tiebreaker is no reason for a take-over.
    spare.wattle(&["bundle", "sync", stick.to_str().unwrap()]).await.ok();
    bundle(&office, "sync", &stick, &[]).await.ok();
    eventually("the office knows the new replica", PATIENCE, async || {
        let listed = office.verb(["store", "ls"]).await;
        holds(
            listed.stdout.contains("across an air gap") && !listed.stderr.contains("take-over"),
            listed,
        )
    })
    .await;
}
