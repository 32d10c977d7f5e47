//! Secrets: sealed to the nodes that may run their component, and opened nowhere else.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use serde_json::Value;
use tokio::io::AsyncWriteExt as _;
use wattle_tests::http::{get, served};
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up, paths};

const APP: &str = r#"app = "vault"

[component.keeper]
wasm = "keeper.wasm"
on = { role = "vault" }
replicas = 2
"#;

pub(crate) const FIRST: &str = "correct horse battery staple";
pub(crate) const SECOND: &str = "Tr0ub4dor&3";

/// The component's fingerprint of a secret: its length and FNV-1a hash.
pub(crate) fn fingerprint(secret: &str) -> String {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
    let hash = secret.bytes().fold(0xcbf2_9ce4_8422_2325, step);
    format!("ok(some(\"{} {hash:016x}\"))", secret.len())
}

/// `wattle secret put`, with the secret on standard input.
pub(crate) async fn put(node: &TestNode, secret: &str) -> String {
    let mut command = node.command(["secret", "put", "vault/keeper", "token"]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut input = child.stdin.take().unwrap();
    input.write_all(format!("{secret}\n").as_bytes()).await.unwrap();
    drop(input);
    let output = child.wait_with_output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

pub(crate) async fn says(node: &TestNode, expected: &str) {
    eventually(&format!("{} gets {expected}", node.name()), PATIENCE, async || {
        let said = node.call("vault/keeper", "fingerprint", "\"token\"").await;
        holds(said.as_ref().is_ok_and(|said| said == expected), said)
    })
    .await;
}

async fn secrets(node: &TestNode) -> Value {
    node.verb(["secret", "ls", "--json"]).await.json()
}

/// The files below `folder` that hold `text`.
pub(crate) fn files_with(folder: &Path, text: &str) -> Vec<String> {
    let mut found = Vec::new();
    for file in fs::read_dir(folder).unwrap() {
        let path = file.unwrap().path();
        if path.is_dir() {
            found.extend(files_with(&path, text));
        } else if let Ok(bytes) = fs::read(&path)
            && bytes.windows(text.len()).any(|window| window == text.as_bytes())
        {
            found.push(path.display().to_string());
        }
    }
    found
}

#[tokio::test]
async fn a_secret_is_opened_where_its_component_runs_and_follows_a_rotation() {
    let mesh = TestMesh::new().await;
    let vault = mesh.node("vault").label("role", "vault");
    let [vault, other] = Up::start_all([vault, mesh.node("other")]).await;
    meet(&[&vault, &other], PATIENCE).await;
    mesh.publisher().sign(&paths::guest("keeper"), &mesh.folder().join("keeper.wasm")).await;
    let manifest = mesh.write("app.toml", APP);
    other.verb(["apply".as_ref(), "--wait".as_ref(), "0".as_ref(), manifest.as_os_str()]).await;
    other.sees_running("vault/keeper", &[&vault]).await;
    says(&other, "ok(none)").await;

    // Put through a node that can't open it.
    put(&other, FIRST).await;
    says(&other, &fingerprint(FIRST)).await;
    let listed = secrets(&other).await;
    assert_eq!(listed["secrets"][0]["sealed_to"], serde_json::json!([vault.id()]), "{listed}");
    put(&other, SECOND).await;
    says(&other, &fingerprint(SECOND)).await;

    // A node that joins later receives it from one that can decrypt it.
    let late = mesh.node("late").label("role", "vault").start().await;
    late.sees_running("vault/keeper", &[&late, &vault]).await;
    says(&late, &fingerprint(SECOND)).await;
    let listed = secrets(&late).await;
    assert_eq!(listed["secrets"][0]["not_sealed_to"], serde_json::json!([late.id()]), "{listed}");
    let handed = vault.written("secret-handed-over", |_| true).await;
    assert_eq!((&handed["to"], &handed["name"]), (&late.id().into(), &"token".into()));
    late.written("secret-used", |entry| entry["component"] == "vault/keeper").await;

    // The plaintext appears in no file, log or response.
    for secret in [FIRST, SECOND] {
        assert_eq!(files_with(mesh.folder(), secret), Vec::<String>::new());
        for node in [&vault, &other, &late] {
            assert!(!node.process().log().contains(secret));
            assert!(!secrets(node).await.to_string().contains(secret));
        }
    }

    other.verb(["secret", "rm", "vault/keeper", "token"]).await.ok();
    says(&other, "ok(none)").await;
    let said = other.verb(["secret", "rm", "vault/keeper", "token"]).await.refused_in_one_line();
    assert!(said.contains("there is no secret `vault/keeper/token`"), "{said}");
}

#[tokio::test]
async fn values_of_a_node_reach_the_apps_that_it_names_and_follow_their_files() {
    let mesh = TestMesh::new().await;
    let values = ["one", "other"].map(|name| mesh.folder().join(format!("{name}-values")));
    values.iter().for_each(|folder| fs::create_dir(folder).unwrap());
    let node = |name: &str, folder: &Path| {
        let folder = folder.to_str().unwrap();
        let readers = ["--values-for", "vault", "--values-for", "counter=bucket"];
        mesh.node(name).http().args(["--values-dir", folder]).args(readers)
    };
    let one = node("one", &values[0]).label("role", "vault");
    let [one, other] = Up::start_all([one, node("other", &values[1])]).await;
    meet(&[&one, &other], PATIENCE).await;
    fs::write(values[0].join("bucket"), "first\n").unwrap();
    fs::write(values[0].join("vault-token"), format!("{FIRST}\n")).unwrap();

    // A node runs the components whose values it has, and reports the missing values of the others.
    let counter = ManifestText::of_example("counter")
        .with("\"visits\"", "{ from_node = \"bucket\" }")
        .with("replicas = 1", "replicas = 2");
    let counter = counter.write(&mesh, "counter.toml").await;
    other.verb(["apply".as_ref(), "--wait".as_ref(), "0".as_ref(), counter.as_os_str()]).await.ok();
    one.sees_running("counter/counter", &[&one]).await;
    let missing = values[1].join("bucket");
    eventually("the missing value is told", PATIENCE, async || {
        let said = one.verb(["why", "counter/counter"]).await.ok();
        holds(said.contains("no value `bucket`") && said.contains(missing.to_str().unwrap()), said)
    })
    .await;
    let address = one.http().await;
    assert_eq!(served(address, "any.example", "/").await.text, "1\n");
    fs::write(&missing, "first").unwrap();
    one.sees_running("counter/counter", &[&one, &other]).await;
    // Replaced as container runtimes do it.
    fs::write(values[0].join("next"), "second").unwrap();
    fs::rename(values[0].join("next"), values[0].join("bucket")).unwrap();
    eventually("the other bucket is empty", PATIENCE, async || {
        let answer = get(address, "any.example", "/peek").await;
        holds(answer.text == "0\n", answer)
    })
    .await;

    let keeper = "wasm = \"keeper.wasm\"";
    let of_node = format!("{keeper}\nsecrets = {{ token = {{ from_node = \"vault-token\" }} }}");
    mesh.publisher().sign(&paths::guest("keeper"), &mesh.folder().join("keeper.wasm")).await;
    let vault = mesh.write("vault.toml", APP.replace(keeper, &of_node));
    one.verb(["apply".as_ref(), "--wait".as_ref(), "0".as_ref(), vault.as_os_str()]).await.ok();
    says(&one, &fingerprint(FIRST)).await;
    fs::write(values[0].join("vault-token"), SECOND).unwrap();
    says(&one, &fingerprint(SECOND)).await;
    eventually("the other node lists it", PATIENCE, async || {
        let listed = secrets(&other).await;
        holds(listed["secrets"][0]["from_node"] == "vault-token", listed)
    })
    .await;
    // A secret set with `put` takes precedence.
    put(&one, FIRST).await;
    says(&one, &fingerprint(FIRST)).await;
    for secret in [FIRST, SECOND] {
        assert_eq!(files_with(one.data(), secret), Vec::<String>::new());
        assert!(!one.process().log().contains(secret) && !other.process().log().contains(secret));
    }
}

#[tokio::test]
async fn a_secret_waits_with_a_note_for_the_first_node_with_the_labels() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    mesh.publisher().sign(&paths::guest("keeper"), &mesh.folder().join("keeper.wasm")).await;
    let manifest = mesh.write("app.toml", APP);
    node.verb(["apply".as_ref(), "--wait".as_ref(), "0".as_ref(), manifest.as_os_str()]).await;
    let said = put(&node, FIRST).await;
    assert!(said.contains("no known node has the labels that `vault/keeper` requires"), "{said}");
    assert_eq!(secrets(&node).await["secrets"][0]["sealed_to"], serde_json::json!([node.id()]));
    let vault = mesh.node("vault").label("role", "vault").start().await;
    says(&vault, &fingerprint(FIRST)).await;
}

#[tokio::test]
async fn a_secret_is_put_before_its_component_and_outlives_its_app_only_with_a_note() {
    let mesh = TestMesh::new().await;
    let nodes = [mesh.node("desk"), mesh.node("vault").label("role", "vault"), mesh.node("till")];
    let [desk, vault, till] = Up::start_all(nodes).await;
    meet(&[&desk, &vault, &till], PATIENCE).await;
    let said = put(&desk, FIRST).await;
    assert!(said.contains("takes effect when `vault/keeper` is declared"), "{said}");
    assert_eq!(secrets(&desk).await["secrets"][0]["sealed_to"], serde_json::json!([desk.id()]));
    let manifest = ManifestText::new(APP).with("replicas = 2", "").write(&mesh, "app.toml").await;
    let said = desk.apply(&manifest).await.ok();
    assert!(said.contains("`vault/keeper` gets the secret `token`"), "{said}");
    says(&vault, &fingerprint(FIRST)).await;

    let said = desk.verb(["rm", "vault"]).await.ok();
    assert!(said.contains("vault/keeper/token") && said.contains("rm vault --secrets"), "{said}");
    desk.verb(["rm", "vault", "--secrets"]).await.ok();
    assert!(!desk.apply(&manifest).await.ok().contains("secret"));
    says(&vault, "ok(none)").await;
}
