//! The labels, the site and the version that a member states of itself.

use wattle_contracts::control::RecordMessage;
use wattle_contracts::record::{
    Hardening, Hlc, Record, RecordBody, RecordKey, Revocation, Revoked,
};
use wattle_contracts::wire::{RELEASE_0_3, RELEASE_0_4};
use wattle_mesh_net::WallClock;
use wattle_tests::wait::{PATIENCE, eventually, holds};

use super::Chain;
use crate::liar::Liar;

#[tokio::test]
async fn a_member_gains_nothing_by_what_it_states_of_itself() {
    let chain = Chain::start().await;
    let Chain { mesh, office, .. } = &chain;

    let claims = Liar::invited(mesh, "cell=west,role=till", office, |config| {
        config.about.labels.insert("zone".into(), "cards".into());
        config.about.labels.insert("role".into(), "office".into());
    })
    .await;
    eventually("doctor reports the claim", PATIENCE, async || {
        let said = office.verb(["doctor"]).await.stdout;
        holds(said.contains("claims zone=cards, which does not count"), said)
    })
    .await;
    // Neither command binds it in passing.
    chain.as_admin(office, &["site", "confirm", "west", "--yes"]).await.ok();
    chain.as_admin(office, &["mesh", "harden", "--stop-after", "2", "--yes"]).await.ok();
    let labels = async || office.nodes().await.get(&claims.id()).unwrap().labels.clone();
    let bound = [("cell".into(), "west".into()), ("role".into(), "till".into())];
    assert_eq!(labels().await, bound.into());

    chain
        .as_admin(office, &["site", "confirm", "west", "--yes", "--labels-of", &claims.id()])
        .await
        .ok();
    eventually("a confirmed label counts", PATIENCE, async || {
        let labels = labels().await;
        holds(labels.contains_key("zone") && labels["role"] == "till", labels)
    })
    .await;

    // An invitation without a site admits to the default one only.
    let _intruder = Liar::invited(mesh, "role=till", office, |config| {
        config.about.labels.insert("cell".into(), "hq".into());
    })
    .await;
    office.written("refused", |entry| entry["why"].to_string().contains("`hq`")).await;

    let old = Liar::invited(mesh, "cell=east", office, |config| config.reads = RELEASE_0_3).await;
    eventually("it counts as a node of 0.4", PATIENCE, async || {
        let nodes = office.api("/v1/nodes").await;
        let listed = nodes["nodes"].as_array().unwrap().iter().find(|one| one["id"] == old.id());
        holds(listed.is_some_and(|one| one["reads"] == RELEASE_0_4), &nodes)
    })
    .await;
}

#[tokio::test]
async fn a_member_signs_no_record_of_an_operator() {
    let chain = Chain::start().await;
    let Chain { office, south, liar, .. } = &chain;
    let mut binding = liar.mesh.rights().binding_to_change(liar.mesh.node_id());
    binding.labels.insert("zone".into(), "cards".into());
    let revoked = Revoked::Node(south.id().parse().unwrap());
    let revocation = Revocation { reason: String::new(), retained: [].into() };

    for (key, body) in [
        (Hardening::key(), Hardening::new(["north".parse().unwrap()]).to_body()),
        (binding.key(), binding.to_body()),
        (RecordKey::Revocation(revoked), RecordBody::Revocation(revocation)),
        ("app/chain".parse().unwrap(), RecordBody::Tombstone),
    ] {
        let at = Hlc { millis: WallClock::default().now().0, counter: 0 };
        let current = vec![Record::sign(&liar.key, key.clone(), at, body).unwrap()];
        let message = RecordMessage::Push { current, lost: Vec::new() };
        liar.mesh.send_record_message(office.id().parse().unwrap(), message);

        let key = key.to_string();
        office.written("record-refused", |entry| entry["why"].to_string().contains(&key)).await;
        assert_ne!(office.api(&format!("/v1/history/{key}")).await["current"]["writer"], liar.id());
    }
}
