//! Secrets reach the nodes that may run their components, at both ends.

use wattle_tests::manifest::ManifestText;

use super::{Gap, count, node_of};
use crate::secrets::{FIRST, SECOND, fingerprint, put, says};

const APP: &str = r#"app = "vault"

[component.keeper]
wasm = "keeper.wasm"
on = { cell = "ship" }
replicas = 2
"#;

#[tokio::test]
async fn a_secret_reaches_nodes_that_were_unknown_when_it_was_put() {
    let mut gap = Gap::start(wattle_tests::TestMesh::new().await, |up| up).await;
    let keys = |report: &serde_json::Value| count(&report["taken"][0], "secrets");
    let apply = async |gap: &Gap, manifest: ManifestText| {
        let manifest = manifest.write(&gap.mesh, "app.toml").await;
        let words = ["apply".as_ref(), "--wait".as_ref(), "0".as_ref(), manifest.as_os_str()];
        gap.office.verb(words).await.ok();
    };
    apply(&gap, ManifestText::new(APP)).await;
    assert!(put(&gap.office, FIRST).await.contains("no known node has the labels"));
    let arrived = keys(&gap.trip().await.0) + keys(&gap.trip().await.0);
    assert_eq!(arrived, 1);
    says(&gap.ship, &fingerprint(FIRST)).await;
    let handed = gap.office.audit("secret-handed-over").await;
    assert!(
        !handed.is_empty() && handed.iter().all(|one| one["to"] == gap.ship.id()),
        "{handed:?}"
    );

    // Once it has arrived, it is not sent again. Both machines keep it, although the office knows only one.
    gap.trip().await;
    assert_eq!(gap.office.audit("secret-handed-over").await, handed);
    gap.ship.restart().await;
    let mut second = node_of(&gap.mesh, "ship", "second").start().await;
    second.sees_running("vault/keeper", &[&second, &gap.ship]).await;
    says(&second, &fingerprint(FIRST)).await;
    second.written("secret-used", |entry| entry["why"].is_null()).await;
    gap.ship.kill();
    second.restart().await;
    says(&second, &fingerprint(FIRST)).await;
    drop(second);
    gap.ship.restart().await;

    // The office gets a secret from the site only when it may run the component.
    put(&gap.ship, SECOND).await;
    assert_eq!(keys(&gap.trip().await.1), 0);
    apply(&gap, ManifestText::new(APP).with("ship", "hq")).await;
    assert_eq!(keys(&gap.trip().await.1), 1);
    says(&gap.office, &fingerprint(SECOND)).await;
}
