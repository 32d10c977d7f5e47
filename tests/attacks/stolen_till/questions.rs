//! Operators' questions from a stolen till, which also has the key of its shop's manager.

use wattle_contracts::call::{Encoding, OperatorCall, OperatorCallProof, Source};
use wattle_contracts::id::OperatorKey;
use wattle_contracts::record::{RecordBody, RecordKey, SiteOperator};
use wattle_mesh_net::WallClock;
use wattle_tests::Operator;
use wattle_tests::wait::{PATIENCE, eventually, holds};

use super::Chain;
use crate::liar::rule;

const APP: &str =
    "app = \"chain\"\n[provider.prices]\ncontract = \"wasi:keyvalue\"\non = { cell = \"hq\" }\n";

const STORE: &str = "chain/prices";

const CONTRACT: &str = "wattle:node/questions";

const QUESTIONS: &str = "assign-store backup-store calls check-stores continue-store copy-store delete-store \
    import-store kv list-databases logs migrations move-store office-copies offline-logs open-store outbox \
    outbox-change outbox-change-one outbox-order outbox-parked outbox-show outbox-waiting peer-calls read-only-sql \
    repair-store restore-point restore-store sql store-conflicts store-followers stores take-over-store";

const READ: &str = r#"{"bucket":"default","action":{"get":"tea"}}"#;

const DELETE: &str = r#"{"bucket":"default","action":{"rm":"tea"}}"#;

#[tokio::test]
async fn a_till_gets_no_answer_that_an_operator_has_not_signed_for_that_node() {
    let chain = Chain::start().await;
    let Chain { mesh, office, liar, admin, .. } = &chain;
    let manifest = mesh.write("app.toml", APP);
    chain.as_admin(office, &["apply", manifest.to_str().unwrap()]).await.ok();
    chain.as_admin(office, &["kv", "put", STORE, "tea", "200"]).await.ok();
    let deployer = Operator::added(mesh, (office, admin), "ann", &["--app", "chain"]).await;
    let manager = Operator::added(mesh, (office, admin), "nora", &["--site", "north"]).await;

    let sign = |by: &Operator, to: &str, function: &str, arguments: &str| {
        let target = STORE.parse().unwrap();
        let contract = CONTRACT.parse().unwrap();
        let call = OperatorCall {
            mesh: liar.mesh.mesh_id(),
            to: to.parse().unwrap(),
            target: &target,
            contract: &contract,
            function,
            arguments,
        };
        OperatorCallProof::sign(&by.key(), [1; 16], WallClock::default().now(), &call).unwrap()
    };
    let ask = async |question: &str, encoding: Encoding, payload: Vec<u8>| {
        liar.call(office, Source::Operator, (STORE, CONTRACT, question), encoding, payload, None)
            .await
    };

    for question in QUESTIONS.split(' ') {
        assert_eq!(rule(ask(question, Encoding::Wave, DELETE.into()).await), "operator");
        for proof in [
            sign(&manager, office.id(), question, DELETE),
            sign(&deployer, &liar.id(), question, DELETE),
            sign(&deployer, office.id(), question, READ),
        ] {
            let outcome = ask(question, Encoding::Signed, proof.with(DELETE).unwrap()).await;
            assert_eq!(rule(outcome), "operator", "{question}");
        }
    }

    // It may forward what the operator has asked, once.
    let honest = sign(&deployer, office.id(), "kv", READ).with(READ).unwrap();
    ask("kv", Encoding::Signed, honest.clone()).await.unwrap();
    assert_eq!(rule(ask("kv", Encoding::Signed, honest).await), "operator");

    assert_eq!(chain.as_admin(office, &["kv", "get", STORE, "tea"]).await.ok().trim(), "200");
    office.written("call-denied", |entry| entry["from"] == liar.id()).await;
    assert!(office.audit("call-denied").await.len() < 20);

    // By the rights that every node computes, the manager's key neither removes the app nor widens its own right.
    let id: OperatorKey = manager.public().parse().unwrap();
    eventually("the till knows its manager", PATIENCE, async || {
        holds(liar.mesh.rights().role(&id).is_some(), id)
    })
    .await;
    let wider =
        SiteOperator { name: "nora".into(), site: "south".parse().unwrap(), apps: [].into() };
    let removal = (RecordKey::App("chain".parse().unwrap()), RecordBody::Tombstone);
    for (key, body) in [wider.to_record(id).unwrap(), removal] {
        let context = liar.mesh.causal_context(key.clone()).await.unwrap();
        let record = context.sign(&manager.key(), key, body).unwrap();
        liar.mesh.rights().check(&record).unwrap_err();
    }
}
