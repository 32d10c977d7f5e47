//! Operators' questions from a stolen till, which also has the key of its shop's manager.

use wattle_contracts::call::{Encoding, OperatorCall, OperatorCallProof, Source};
use wattle_contracts::id::OperatorKey;
use wattle_contracts::record::{RecordBody, RecordKey, SiteOperator};
use wattle_mesh_net::WallClock;
use wattle_tests::Operator;
use wattle_tests::manifest::ManifestText;
use wattle_tests::wait::{PATIENCE, eventually, holds};

use super::Chain;
use crate::liar::rule;

const APP: &str = r#"app = "chain"
[component.echo]
wasm = "echo.wasm"
on = { cell = "hq" }
[provider.prices]
contract = "wasi:keyvalue"
on = { cell = "hq" }
"#;

const STORE: &str = "chain/prices";

const CONTRACT: &str = "wattle:node/questions";

const QUESTIONS: &str = "assign-store backup-store calls check-stores continue-store copy-store cost delete-store \
    import-store kv list-databases logs machine migrations move-store office-copies offline-logs open-store \
    outbox outbox-change outbox-change-one outbox-order outbox-parked outbox-show outbox-waiting peer-calls read-only-sql \
    repair-store restore-point restore-store sql store-conflicts store-followers stores take-over-store";

const READ: &str = r#"{"bucket":"default","action":{"get":"tea"}}"#;

const DELETE: &str = r#"{"bucket":"default","action":{"rm":"tea"}}"#;

#[tokio::test]
async fn a_till_gets_no_answer_that_an_operator_has_not_signed_for_that_node() {
    let chain = Chain::start().await;
    let Chain { mesh, office, liar, admin, .. } = &chain;
    let manifest = ManifestText::new(APP).write(mesh, "app.toml").await;
    chain.as_admin(office, &["apply", manifest.to_str().unwrap()]).await.ok();
    chain.as_admin(office, &["kv", "put", STORE, "tea", "200"]).await.ok();
    let deployer = Operator::added(mesh, (office, admin), "ann", &["--app", "chain"]).await;
    let manager = Operator::added(mesh, (office, admin), "nora", &["--site", "north"]).await;

    let sign_call = |by: &Operator,
                     to: &str,
                     (target, contract, function): (&str, &str, &str),
                     arguments: &str| {
        let target = target.parse().unwrap();
        let contract = contract.parse().unwrap();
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
    let sign = |by: &Operator, to: &str, question: &str, arguments: &str| {
        sign_call(by, to, (STORE, CONTRACT, question), arguments)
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

    // Nor does it run a command or use a WebSocket as an operator.
    for route in [
        ("chain/echo", "wattle:command", "run"),
        ("chain/echo", "wattle:websocket/connections", "broadcast"),
    ] {
        let signed = |by: &Operator, to: &str| sign_call(by, to, route, "{}").with("{}").unwrap();
        for (encoding, payload) in [
            (Encoding::Wave, b"{}".to_vec()),
            (Encoding::Message, Vec::new()),
            (Encoding::Signed, signed(&manager, office.id())),
            (Encoding::Signed, signed(&deployer, &liar.id())),
        ] {
            let outcome = liar.call(office, Source::Operator, route, encoding, payload, None).await;
            assert_eq!(rule(outcome), "operator", "{route:?}");
        }
    }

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
