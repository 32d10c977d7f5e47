//! Rotates a publisher's key as docs/operate/security.md describes: trust the new key, sign and apply the component
//! again, and revoke the old key. The app keeps running throughout.

use std::cell::Cell;
use std::ffi::OsStr;

use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::publisher::Publisher;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, Up, paths};

#[tokio::test]
async fn an_app_goes_on_while_the_key_of_its_publisher_is_replaced() {
    let mesh = TestMesh::new().await;
    let [a, mut b] = Up::start_all([mesh.node("a"), mesh.node("b")]).await;
    meet(&[&a, &b], PATIENCE).await;
    let text = "app = \"echo\"\n\n[component.echo]\nwasm = \"echo.wasm\"\n";
    let manifest = ManifestText::new(text).on("component.echo", "b").write(&mesh, "e.toml").await;
    a.run(&manifest, "echo/echo", &b).await;
    let (old, wasm) = (mesh.publisher(), mesh.folder().join("echo.wasm"));
    let next = Publisher::new(mesh.folder().join("next.key")).await;

    let is_over = Cell::new(false);
    let calls = async {
        let mut answered = 0;
        while !is_over.get() {
            assert_eq!(a.call("echo/echo", "echo", "[1]").await.unwrap(), "[1]");
            answered += 1;
        }
        answered
    };
    let steps = async {
        next.sign(&paths::guest("echo"), &wasm).await;
        let refused = a.apply(&manifest).await.refused();
        let (_, commands) = refused.split_once("To trust it: wattle ").expect("it says what to do");
        let (command, _) = commands.split_once(", or ").unwrap();
        a.verb(command.split(' ')).await.ok();
        eventually("the other trusts it too", PATIENCE, async || {
            let listed = b.verb(["publisher", "ls"]).await.ok();
            holds(listed.contains(next.public()), listed)
        })
        .await;
        a.apply(&manifest).await.ok();
        b.written("component-started", |entry| entry["publisher"] == next.public()).await;
        let revoke = ["revoke", old.public(), "--key"].map(OsStr::new);
        a.verb(revoke.into_iter().chain([mesh.key().as_os_str()])).await.ok();
        b.written("record-taken", |entry| {
            let key = entry["key"].as_str().unwrap_or_default();
            key.starts_with("revocation/") && key.contains(old.public())
        })
        .await;
        // If the revocation stopped the component, it would have done so by now.
        a.sees_running("echo/echo", &[&b]).await;
        is_over.set(true);
    };
    let (answered, ()) = tokio::join!(calls, steps);
    assert!(answered > 0);
    assert!(b.audit("component-forbidden").await.is_empty());

    // The old key's signatures are refused, although the nodes were started with it.
    old.sign(&paths::guest("echo"), &wasm).await;
    let said = a.apply(&manifest).await.refused();
    assert!(said.contains("was revoked"), "{said}");
    assert!(b.stop(PATIENCE).await.success());
    b.restart().await;
    a.sees_running("echo/echo", &[&b]).await;
    assert_eq!(a.call("echo/echo", "echo", "[1]").await.unwrap(), "[1]");
}
