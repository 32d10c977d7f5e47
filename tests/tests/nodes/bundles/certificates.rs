//! Certificates, key rotations and revocations cross the gap.

use serde_json::Value;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode};

use super::{Gap, bundle};

async fn warnings(node: &TestNode) -> Value {
    node.api("/v1/bundles").await["sites"][0]["warnings"].take()
}

#[tokio::test]
async fn a_site_is_renewed_in_its_absence_and_follows_rotations_until_it_is_revoked() {
    let mesh = TestMesh::new().await;
    let invite = mesh.invite(["--papers", "20d", "--uses", "2"]).await;
    let mut gap = Gap::start(mesh, |up| up.invited(&invite.token)).await;
    let (key, next) = (gap.mesh.key().to_owned(), gap.mesh.folder().join("next.key"));
    let (key, next) = (key.to_str().unwrap(), next.to_str().unwrap());
    let (at_ship, at_office) = gap.trip().await;
    let remedy = format!("wattle mesh renew {} --days", gap.ship.id());
    for said in [
        &at_ship["packed"][0]["warnings"],
        &at_office["packed"][0]["warnings"],
        &warnings(&gap.office).await,
    ] {
        assert!(said.to_string().contains(&remedy), "{said}");
    }

    // More than a third of their lifetime is left.
    gap.office.verb(["mesh", "renewer", gap.office.id(), "--key", key]).await.ok();
    eventually("both certificates are renewed", PATIENCE, async || {
        let left = warnings(&gap.office).await;
        holds(left.is_null(), left)
    })
    .await;
    gap.trip().await;
    assert_eq!(warnings(&gap.ship).await, Value::Null);

    // The office packs for a key that the ship has replaced meanwhile.
    gap.office.verb(["mesh", "rotate", "--key", key, "--out", next, "--grace", "0"]).await.ok();
    assert!(gap.ship.stop(PATIENCE).await.success());
    gap.ship.verb(["rotate-key"]).await.ok();
    gap.ship.restart().await;
    gap.trip().await;
    gap.trip().await;
    let authority = async |node: &TestNode| node.api("/v1/operators").await["authority"].take();
    assert_eq!(authority(&gap.ship).await, authority(&gap.office).await);
    assert_eq!(warnings(&gap.ship).await, Value::Null);

    gap.office.verb(["revoke", gap.ship.id(), "--key", next]).await.ok();
    bundle(&gap.ship, "pack", &gap.stick, &[]).await.ok();
    let refusal = bundle(&gap.office, "sync", &gap.stick, &[]).await.refused();
    assert!(refusal.contains("revoked"), "{refusal}");
}
