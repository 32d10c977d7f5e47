//! Rotating the authority's key in a running mesh.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use serde_json::Value;
use wattle_tests::node::meet;
use wattle_tests::operator::Operator;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up, command};

fn args<const N: usize>(words: [&str; N], key: &Path) -> Vec<OsString> {
    let words = words.map(OsString::from).into_iter();
    words.chain([OsString::from("--key"), key.into()]).collect()
}

async fn rotate(mesh: &TestMesh, by: &TestNode, grace: &str) -> PathBuf {
    let out = mesh.folder().join("next.key");
    let mut all = args(["mesh", "rotate", "--grace", grace], mesh.key());
    all.extend([OsString::from("--out"), out.clone().into()]);
    let said = by.verb(all).await.ok();
    assert!(said.contains("nodes have a certificate signed by it"), "{said}");
    out
}

/// The authority's key, as this node knows it.
async fn authority(node: &TestNode) -> String {
    let reply: Value = node.verb(["operator", "ls", "--json"]).await.json();
    reply["authority"].as_str().unwrap().to_owned()
}

async fn agree(nodes: &[&TestNode], other_than: &str) {
    eventually("all know the new key", PATIENCE, async || {
        let mut known = Vec::new();
        for node in nodes {
            known.push(authority(node).await);
        }
        holds(known.iter().all(|key| key == &known[0] && key != other_than), known)
    })
    .await;
}

async fn is_back(by: &TestNode, node: &TestNode) {
    eventually("it is back", PATIENCE, async || {
        let nodes = by.nodes().await;
        holds(nodes.get(node.id()).is_some_and(|one| one.connected), nodes)
    })
    .await;
}

#[tokio::test]
async fn a_mesh_continues_under_a_new_key_and_the_old_key_is_refused() {
    let mesh = TestMesh::new().await;
    let invite = mesh.invite(["--uses", "2"]).await;
    let b = mesh.node("b").invited(&invite.token);
    let [a, mut b, mut c] = Up::start_all([mesh.node("a"), b, mesh.node("c")]).await;
    meet(&[&a, &b, &c], PATIENCE).await;
    let before = authority(&a).await;
    // One node is down during the rotation, for longer than the old key stays valid.
    c.kill();
    let next = rotate(&mesh, &a, "0").await;
    agree(&[&a, &b], &before).await;

    // No node was evicted, and the stopped one rejoins: the records have a certificate for it.
    c.restart().await;
    is_back(&a, &c).await;
    agree(&[&a, &b, &c], &before).await;
    b.restart().await;
    is_back(&a, &b).await;
    for node in [&a, &b, &c] {
        assert_eq!(node.metrics().await.counter("cut_off"), 0, "{}", node.name());
    }

    // Signatures of the old key are refused, whoever holds it. Those of the new key are accepted.
    let eve = Operator::new(&mesh, "eve").await;
    let add = ["operator", "add", eve.public(), "--name", "eve", "--role", "admin"];
    let refused = b.verb(args(add, mesh.key())).await.refused();
    assert!(refused.contains("has another key now"), "{refused}");
    b.verb(args(add, &next)).await.ok();

    // The old key admits no node either, with an old invitation or a new one.
    let late = mesh.node("late").invited(&invite.token).start().await;
    late.has_logged("a former key of the mesh's authority").await;
    let nodes = a.nodes().await;
    assert!(nodes.get(late.id()).is_none_or(|node| !node.connected), "{nodes:?}");

    // The new one does: directly and by an invitation. Both are of the same mesh.
    let token = command::wattle(args(["invite"], &next)).await.ok();
    let token = token.lines().next().unwrap().to_owned();
    let new = mesh.node("new").invited(&token).start().await;
    is_back(&a, &new).await;
    // It can be run again, and changes nothing.
    let known = authority(&a).await;
    rotate(&mesh, &b, "0").await;
    assert_eq!(authority(&a).await, known);
    let mut wrong = args(["mesh", "rotate"], mesh.key());
    wrong.extend([OsString::from("--out"), eve.file().into()]);
    let refused = a.verb(wrong).await.refused();
    assert!(refused.contains("already exists"), "{refused}");
}

/// Renewers keep renewing certificates, and the old key's invitations work during the grace period.
#[tokio::test]
async fn during_the_grace_period_old_invitations_work_and_certificates_are_renewed() {
    const CERTIFICATE_LIFETIME: &str = "24s";
    let mesh = TestMesh::new().await;
    let invite = mesh.invite(["--papers", CERTIFICATE_LIFETIME, "--uses", "2"]).await;
    let b = mesh.node("b").invited(&invite.token);
    let [a, b] = Up::start_all([mesh.node("a"), b]).await;
    meet(&[&a, &b], PATIENCE).await;
    let renewer = ["mesh", "renewer", a.id(), "--papers", CERTIFICATE_LIFETIME, "--expires", "1h"];
    a.verb(args(renewer, mesh.key())).await.ok();
    let before = authority(&b).await;
    rotate(&mesh, &a, "1h").await;
    agree(&[&a, &b], &before).await;
    let listed = b.verb(["operator", "ls"]).await.ok();
    assert!(listed.contains(&format!("before: {before}")), "{listed}");

    let c = mesh.node("c").invited(&invite.token).start().await;
    is_back(&a, &c).await;
    // The old invitation is good for that alone: its certificate goes on once the new key has
    // signed it.
    rotate(&mesh, &a, "1h").await;
    // Both outlive their original certificates, through a renewer that the new key authorized.
    let until = async |node: &TestNode| {
        let nodes: Value = a.verb(["nodes", "--json"]).await.json();
        let all = nodes["nodes"].as_array().unwrap();
        let certificate = all.iter().find(|one| one["id"] == node.id()).map(|one| &one["paper"]);
        certificate.and_then(|certificate| certificate["until"].as_u64()).unwrap_or_default()
    };
    let came = (until(&b).await, until(&c).await);
    eventually("both are renewed", PATIENCE, async || {
        let now = (until(&b).await, until(&c).await);
        holds(now.0 > came.0 && now.1 > came.1, (came, now))
    })
    .await;
    for node in [&a, &b, &c] {
        assert_eq!(node.metrics().await.counter("cut_off"), 0, "{}", node.name());
    }
}
