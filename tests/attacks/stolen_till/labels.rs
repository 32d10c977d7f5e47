//! The labels, the site and the version that a member states of itself.

use wattle_contracts::record::Hardening;
use wattle_contracts::wire::{RELEASE_0_3, RELEASE_0_4};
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
    // A change of the settings confirms nothing.
    chain.as_admin(office, &["mesh", "harden", "--stop-after", "2", "--yes"]).await.ok();
    let labels = async || office.nodes().await.get(&claims.id()).unwrap().labels.clone();
    let bound = [("cell".into(), "west".into()), ("role".into(), "till".into())];
    assert_eq!(labels().await, bound.into());

    chain.as_admin(office, &["site", "confirm", "west", "--yes"]).await.ok();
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

    let central = Hardening::new(["north".parse().unwrap()]).to_body();
    let context = chain.liar.mesh.causal_context(Hardening::key()).await.unwrap();
    let forged = context.sign(&chain.liar.key, Hardening::key(), central).unwrap();
    chain.liar.mesh.rights().check(&forged).unwrap_err();
}
