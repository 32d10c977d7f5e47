//! The consequences of revoking a till, a publisher and an admin in a hardened mesh.

use std::fs;

use serde_json::{Value, json};
use wattle_tests::command::failing_up;
use wattle_tests::node::meet;
use wattle_tests::operator::Operator;
use wattle_tests::publisher::Publisher;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

const APP: &str = r#"app = "chain"
[component.till]
wasm = "guestbook.wasm"
on = { role = "till" }
per = "cell"
uses = ["shop"]
[provider.shop]
contract = "wattle:sql"
migrations = "sql"
on = { role = "till" }
per = "cell"
"#;

/// Repeats a command until it prints `part`.
async fn shows(mesh: &TestMesh, node: &TestNode, line: &str, part: &str) {
    eventually(&format!("`{line}` shows `{part}`"), PATIENCE, async || {
        let answer = mesh.run(node, line).await;
        holds(answer.stdout.contains(part), answer)
    })
    .await;
}

/// An office and two shops, which the admin `ann` has hardened.
async fn chain(mesh: &TestMesh) -> ([TestNode; 3], Operator) {
    let till = |site| mesh.node(site).label("cell", site).label("role", "till");
    let nodes =
        Up::start_all([mesh.node("hq").label("cell", "hq"), till("north"), till("south")]).await;
    meet(&nodes.each_ref(), PATIENCE).await;

    let hq = &nodes[0];
    let ann = Operator::added(mesh, (hq, mesh.key()), "ann", &["--admin"]).await;
    fs::copy(ann.file(), hq.data().join("operator.key")).unwrap();
    shows(mesh, hq, "site confirm north --yes --json", nodes[1].id()).await;
    shows(mesh, hq, "mesh harden --yes --json", "central").await;
    (nodes, ann)
}

#[tokio::test]
async fn a_revocation_names_the_apps_stores_and_secrets_that_depend_on_the_key() {
    let mesh = TestMesh::new().await;
    let ([hq, _north, mut south], _) = chain(&mesh).await;
    let wattle = async |line: &str| mesh.run(&hq, line).await;
    let wasm = mesh.signed("guestbook").await;
    fs::create_dir(mesh.folder().join("sql")).unwrap();
    mesh.write("sql/001_init.sql", "CREATE TABLE receipts (item text);");
    mesh.publisher().sign_beside(&mesh.folder().join("sql")).await;
    hq.apply(&mesh.write("app.toml", APP)).await.ok();
    shows(&mesh, &hq, "app call chain/till guests --cell south", "ok(").await;

    let revoke = format!("access revoke {}", mesh.publisher().public());
    let refusal = wattle(&revoke).await.refused();
    assert!(refusal.contains("chain/shop, chain/till, on all nodes"), "{refusal}");
    assert!(refusal.contains("add --yes"), "{refusal}");

    // The new key does not sign a file that has changed since its last signature.
    let next = Publisher::new(mesh.folder().join("next.key")).await;
    wattle(&format!("publisher add {} --name next", next.public())).await.ok();
    let signed = fs::read(&wasm).unwrap();
    fs::write(&wasm, [signed.as_slice(), b"\0\x02\x01x"].concat()).unwrap();
    assert!(
        wattle("deploy --key next.key").await.refused().contains("changed after it was signed")
    );
    fs::write(&wasm, signed).unwrap();

    for secret in ["shared", "ours --site south", "theirs --site north"] {
        wattle(&format!("secret put chain/till {secret} --file app.toml")).await.ok();
    }
    south.kill();
    shows(&mesh, &hq, "status chain", "no contact").await;
    let preview: Value = wattle(&format!("revoke {} --dry-run --json", south.id())).await.json();
    assert_eq!(preview["effects"]["stops"], json!(["chain/till, on this node"]));
    assert_eq!(preview["effects"]["stores"], json!(["chain/shop: the only copy"]));
    let secrets = preview["effects"]["secrets"].as_array().unwrap();
    assert_eq!(secrets.len(), 2, "{preview}");
    for command in secrets.iter().map(|secret| secret["replace"].as_str().unwrap()) {
        assert!(!command.contains("theirs"));
        wattle(&command.replace("wattle ", "").replace("< FILE", "--file app.toml")).await.ok();
    }

    // The shop that is away still runs the version with the old signature.
    wattle("deploy --key next.key").await.ok();
    wattle("app plan app.toml --key next.key").await.ok();
    shows(&mesh, &hq, &format!("{revoke} --dry-run"), "without this key: south\n").await;
    wattle(&revoke).await.refused();

    south.restart().await;
    shows(&mesh, &hq, &revoke, "can't go back to version 1").await;
    shows(&mesh, &south, "operator ls", "revoked: publisher").await;
    south.stop(PATIENCE).await;

    // A shop's only till does not take its store to another site.
    let invite = mesh.invite(["--labels", "cell=north,role=till"]).await;
    let flags = [
        "--data",
        south.data().to_str().unwrap(),
        "--invite",
        &invite.token,
        "--label",
        "cell=north",
    ];
    let alone = ["--no-mdns", "--host-directory", "off", "--listen", "127.0.0.1:0"];
    let refusal = failing_up(flags.into_iter().chain(alone)).await.refused();
    assert!(refusal.contains("`chain/shop` of cell=south would start empty"), "{refusal}");

    south.restart().await;
    shows(&mesh, &hq, "app call chain/till guests --cell south", "ok(").await;
    assert!(south.audit("component-forbidden").await.is_empty());

    // In an emergency the revocation comes first.
    assert!(
        wattle(&format!("revoke {} --yes", next.public()))
            .await
            .ok()
            .contains("chain/shop, chain/till")
    );
    south.written("component-forbidden", |_| true).await;
    let last = Publisher::new(mesh.folder().join("last.key")).await;
    wattle(&format!("publisher add {} --name last", last.public())).await.ok();
    wattle("deploy --key last.key").await.ok();
    shows(&mesh, &hq, "app call chain/till guests --cell south", "ok(").await;

    let viewer = Operator::added(&mesh, (&hq, mesh.key()), "vic", &["--role", "viewer"]).await;
    let logs =
        wattle(&format!("logs chain --cell south --operator-key {}", viewer.file().display()))
            .await;
    assert!(logs.stderr.contains("`logs` of `chain`"), "{logs:?}");
    for (name, advice) in [
        ("vic", format!("wattle access revoke {}", viewer.public())),
        ("last", format!("wattle access revoke {}", last.public())),
        ("next", format!("{} is revoked already", next.public())),
        ("nobody", "wattle node ls".to_owned()),
    ] {
        let refusal = wattle(&format!("revoke {name}")).await.refused();
        assert!(refusal.contains(&advice), "{refusal}");
    }

    // A shop without its only till is missed until it is closed.
    wattle(&format!("revoke {} --abandon-stores", south.id())).await.ok();
    shows(&mesh, &hq, "status chain", "waiting for machines at south").await;
    shows(&mesh, &hq, "status chain --cell south", "its machines were revoked").await;
    wattle("site close south --yes --abandon-stores").await.ok();
    eventually("the closed shop has no row", PATIENCE, async || {
        let status = wattle("status chain").await.ok();
        holds(!status.contains("its machines were revoked"), status)
    })
    .await;
}

#[tokio::test]
async fn the_hardening_the_bindings_and_the_revocations_outlive_the_keys_that_signed_them() {
    let mesh = TestMesh::new().await;
    let ([hq, north, mut south], ann) = chain(&mesh).await;
    let by_mesh_key = async |line: &str| {
        mesh.run(&hq, &format!("{line} --key {}", mesh.key().display())).await.ok()
    };
    let safeguards = async |node: &TestNode| {
        let roster = node.api("/v1/sites").await;
        let sites = roster["sites"].as_array().unwrap().iter();
        let bindings: Vec<&Value> = sites.map(|site| &site["members"][0]["binding"]).collect();
        json!([roster["hardening"], bindings])
    };
    let before = safeguards(&hq).await;
    assert!(before[0].is_object(), "{before}");

    let bob = Operator::new(&mesh, "bob").await;
    mesh.run(&hq, &format!("revoke {}", bob.public())).await.ok();
    south.stop(PATIENCE).await;
    let revoke = format!("revoke {} --keep-nothing", ann.public());

    // The thief revokes one shop, and moves the other.
    mesh.run(&hq, &format!("revoke {}", north.id())).await.ok();
    mesh.run(&hq, &format!("site move {} hq --yes", south.id())).await.ok();
    let unconfirmed = mesh.run(&hq, &format!("{revoke} --key {}", mesh.key().display())).await;
    let listed = unconfirmed.refused();
    assert!(listed.contains("moved from south") && listed.contains("--stolen-at"), "{listed}");
    let of_thief = format!("the revocation of {}", north.id());
    let theft = listed.lines().find_map(|line| line.strip_suffix(&of_thief)).unwrap().trim();

    let revoked = by_mesh_key(&format!("{revoke} --stolen-at {theft} --yes")).await;
    assert!(revoked.contains(&format!("the revocation of {}", bob.public())), "{revoked}");
    assert!(revoked.contains("is valid again"), "{revoked}");
    shows(&mesh, &north, "operator ls", "revoked: admin/").await;
    let rotated = by_mesh_key("mesh rotate --out next.key").await;
    for output in [revoked, rotated] {
        assert!(output.contains("the hardening of the mesh: --central hq"), "{output}");
        assert!(output.contains("cell=north") && output.contains("cell=south"), "{output}");
    }

    south.restart().await;
    for node in [&hq, &north, &south] {
        shows(&mesh, node, "operator ls", "the mesh's authority").await;
        let keys = mesh.run(node, "operator ls").await.ok();
        assert!(keys.contains(bob.public()) && !keys.contains(north.id()), "{keys}");
        eventually("the node has the safeguards", PATIENCE, async || {
            let now = safeguards(node).await;
            holds(now == before, now)
        })
        .await;
    }
}
