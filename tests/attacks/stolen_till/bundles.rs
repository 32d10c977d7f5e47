//! Bundles, the requests behind them, secrets and audit logs.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use serde::Serialize;
use wattle_contracts::audit::Head;
use wattle_contracts::bundle::{CargoKind, Holding, Inventory, Section};
use wattle_contracts::call::{
    CallError, CallHeader, CallRoute, Encoding, ErrorKind, Source, TraceContext,
};
use wattle_contracts::id::{Digest, NodeId};
use wattle_contracts::record::{ConfigKey, ResealedKey, Secret, Version};
use wattle_contracts::{secret, wire};
use wattle_mesh_core::bundles::Exchange;
use wattle_mesh_net::BodyStream;
use wattle_tests::TestNode;
use wattle_tests::bundle::{self, HandMade};
use wattle_tests::manifest::ManifestText;
use wattle_tests::wait::{PATIENCE, eventually, holds};

use super::Chain;
use crate::liar::Liar;

const APP: &str = r#"app = "vault"

[component.keeper]
wasm = "keeper.wasm"
on = { role = "till" }
per = "cell"

[component.cards]
wasm = "keeper.wasm"
on = { cell = "hq" }
"#;

const STORE: &str = r#"app = "shop"

[provider.prices]
contract = "wasi:keyvalue"
on = { role = "till" }
per = "cell"
office_copy = true
"#;

/// Every kind of cargo.
const CARGO: [CargoKind; 7] = [
    CargoKind::SECRETS,
    CargoKind::MESSAGES,
    CargoKind::EACH_SIDE,
    CargoKind::STORE_COPY,
    CargoKind::AUDIT,
    CargoKind::LOGS,
    CargoKind::SEGMENTS,
];

/// An empty list of excerpts, as a frame of zstd.
const NO_EXCERPTS: &[u8] = &[0x28, 0xb5, 0x2f, 0xfd, 0x20, 1, 9, 0, 0, 0];

/// The requests of the protocol, as they are encoded.
#[derive(Debug, Serialize)]
enum Request {
    Status(bool),
    Exchange(&'static str, u64),
    Save(&'static str, Box<Exchange>),
    Holdings(&'static str),
    Key(&'static str, Vec<()>),
    Pack(&'static str, Known, CargoKind, String),
    Take(&'static str, Known, Section),
    Confirm(&'static str, Known, CargoKind),
    InboxChecks(&'static str, Vec<Holding>),
    AuditLog(NodeId, Option<Head>, &'static [u8]),
}

#[derive(Debug, Default, Serialize)]
struct Known {
    theirs: Vec<Holding>,
    ours: Vec<Holding>,
    recipients: Vec<NodeId>,
    away: Vec<NodeId>,
    one_way: Option<()>,
}

fn id(node: &TestNode) -> NodeId {
    node.id().parse().unwrap()
}

async fn send(liar: &Liar, to: &TestNode, request: &Request) -> Result<(), CallError> {
    let route = CallRoute {
        source: Source::Operator,
        target: "wattle/bundles".parse().unwrap(),
        contract: "wattle:node/bundles".parse().unwrap(),
        function: "bundle".into(),
        encoding: Encoding::Message,
    };
    let header = CallHeader {
        time_left: PATIENCE,
        trace: TraceContext::default(),
        route: Arc::new(route),
        hops: 1,
        relay: None,
    };

    let request = wire::encode(request).unwrap();
    let length = u32::try_from(request.len() + 4).unwrap().to_le_bytes();
    let body = BodyStream::from_bytes([length.as_slice(), &[0; 4], &request].concat());
    let payload = Digest::of(&request).as_bytes().to_vec();
    liar.mesh.call(id(to), header, payload.into(), Some(body)).await.map(drop)
}

fn hand_made(chain: &Chain, ends: [&str; 2], sequence: u64, inventory: &Inventory) -> HandMade {
    let certificate = chain.liar.mesh.watch_certificate().borrow().clone();
    HandMade::new(chain.mesh.folder(), ends, sequence, certificate, inventory)
}

/// A chain whose shops may use sticks.
async fn with_sticks() -> Chain {
    let chain = Chain::start().await;
    for site in ["north", "south"] {
        chain.as_admin(&chain.office, &["bundle", "online", site]).await.ok();
    }
    eventually("south knows its office", PATIENCE, async || {
        let status = chain.south.api("/v1/bundles").await;
        holds(status["sites"].to_string().contains("south"), status)
    })
    .await;
    chain
}

/// Gives `south` a store, and the office a copy of it.
async fn copy_store_of_south(chain: &Chain) {
    let Chain { mesh, office, south, .. } = chain;
    let manifest = mesh.write("shop.toml", STORE);
    chain.as_admin(office, &["apply", "--wait", "0", manifest.to_str().unwrap()]).await.ok();
    eventually("south has its store", PATIENCE, async || {
        let said = chain.as_admin(south, &["kv", "put", "shop/prices", "tea", "3"]).await;
        holds(said.code == Some(0), said)
    })
    .await;

    let stick = tempfile::tempdir_in(mesh.folder()).unwrap();
    let stick = stick.path().to_str().unwrap();
    south.verb(["bundle", "pack", stick]).await.ok();
    let said = office.verb(["bundle", "sync", stick, "--no-answer"]).await.ok();
    assert!(said.contains("1 store copy"), "{said}");
}

/// The digests of the files that the bundles between `south` and the office change: positions, copies of stores, and logs.
fn state_of_south(chain: &Chain) -> BTreeMap<PathBuf, Digest> {
    let at_office = ["exchanges/south", "store-copies", "logs"];
    let mut paths = at_office.map(|name| chain.office.data().join("bundles").join(name)).to_vec();
    paths.push(chain.south.data().join("bundles/exchanges"));

    let mut digests = BTreeMap::new();
    while let Some(path) = paths.pop() {
        if let Ok(entries) = fs::read_dir(&path) {
            paths.extend(entries.map(|entry| entry.unwrap().path()));
        } else if let Ok(bytes) = fs::read(&path) {
            digests.insert(path, Digest::of(&bytes));
        }
    }
    assert!(digests.len() >= 3, "{digests:?}");
    digests
}

/// Checks that the office has stored nothing from the last bundle of `north`.
async fn assert_nothing_taken(office: &TestNode) {
    let status = office.api("/v1/bundles").await;
    let north = status["sites"].as_array().unwrap().iter().find(|one| one["site"] == "north");
    assert!(north.unwrap()["last"]["contents"].as_array().unwrap().is_empty(), "{status}");
}

#[tokio::test]
async fn a_bundle_counts_only_for_the_site_of_its_signer() {
    let chain = with_sticks().await;
    let Chain { office, south, liar, .. } = &chain;
    let me = liar.mesh.node_id();
    copy_store_of_south(&chain).await;
    let before = state_of_south(&chain);

    for (sequence, ends, receiver) in [(1, ["south", "hq"], office), (2, ["hq", "south"], south)] {
        let stick = hand_made(&chain, ends, sequence, &Inventory::default()).sign(&liar.key);
        let refusal = receiver.verb(["bundle", "sync", &stick]).await.refused();
        assert!(refusal.contains("does not belong to"), "{refusal}");
        receiver.written("bundle-refused", |entry| entry.to_string().contains(&liar.id())).await;
        assert_eq!(state_of_south(&chain), before);
    }

    // Its own bundle has every kind of cargo, and a position, in the name of the other till.
    let position =
        Holding { kind: CargoKind::MESSAGES, node: id(south), name: "x".into(), position: vec![9] };
    let inventory = Inventory { holdings: vec![position], ..Inventory::default() };
    let begun = hand_made(&chain, ["north", "hq"], 3, &inventory);
    let whole = CARGO.into_iter().fold(begun, |made, kind| made.with(kind, id(south), &kind));
    let stick = whole.sign(&liar.key);
    let said = office.verb(["bundle", "sync", &stick]).await;
    assert_eq!(said.stderr.matches("may not send that for").count(), CARGO.len(), "{said:?}");
    assert!(said.stdout.contains("its inventory speaks for"), "{said:?}");
    office.written("bundle-refused", |entry| entry.to_string().contains("may not send")).await;
    assert_nothing_taken(office).await;
    assert_eq!(state_of_south(&chain), before);

    // In its own name, it sends a copy and a history of the other till's store.
    let stick = hand_made(&chain, ["north", "hq"], 4, &Inventory::default())
        .with(CargoKind::STORE_COPY, me, &"lies")
        .named("shop/prices cell=south")
        .with(CargoKind::SEGMENTS, me, &"lies")
        .named("history shop/prices cell=south")
        .sign(&liar.key);
    let refusal = office.verb(["bundle", "sync", &stick, "--no-answer"]).await.refused();
    assert_eq!(refusal.matches("north can't send the data of").count(), 2, "{refusal}");
    office.written("bundle-refused", |entry| entry.to_string().contains("send the data of")).await;
    assert_nothing_taken(office).await;
    assert_eq!(state_of_south(&chain), before);

    // An honest one is taken, and answered with encryption although it has none.
    let stick = hand_made(&chain, ["north", "hq"], 5, &Inventory::default()).sign(&liar.key);
    office.verb(["bundle", "sync", &stick]).await.ok();
    assert!(!bundle::index(stick.as_ref(), "hq", "north").is_clear);
    south.verb(["bundle", "pack", &stick]).await.ok();
    let keys = bundle::index(stick.as_ref(), "south", "hq").keys;
    assert_eq!(keys.iter().map(|key| key.node).collect::<Vec<_>>(), [id(office)]);
    let via = chain.as_admin(office, &["bundle", "offline", "south", "--via", "north"]).await;
    assert!(via.refused().contains("not a central site"));

    // It can't have the parts packed or taken for it either.
    let known = || Known { recipients: vec![me], ..Known::default() };
    let mut requests = vec![Request::AuditLog(id(south), None, NO_EXCERPTS)];
    for peer in ["south", "hq"] {
        requests.extend([
            Request::Exchange(peer, 0),
            Request::Save(peer, Box::default()),
            Request::Holdings(peer),
            Request::Key(peer, Vec::new()),
            Request::InboxChecks(peer, Vec::new()),
        ]);
        for kind in CARGO {
            let name = String::new();
            let section =
                Section { kind, name, node: id(south), items: 0, first_nonce: None, parts: vec![] };
            requests.extend([
                Request::Pack(peer, known(), kind, liar.id()),
                Request::Take(peer, known(), section),
                Request::Confirm(peer, known(), kind),
            ]);
        }
    }
    let before = state_of_south(&chain);
    for request in &requests {
        let error = send(liar, office, request).await.unwrap_err();
        assert_eq!(error.kind, ErrorKind::NotAllowed, "{request:?}: {error}");
        assert_eq!(state_of_south(&chain), before, "{request:?}");
    }
    office.written("call-denied", |entry| entry.to_string().contains("log of another")).await;
    office.written("call-denied", |entry| entry.to_string().contains("another site")).await;
    send(liar, office, &Request::Status(false)).await.unwrap();
    send(liar, office, &Request::AuditLog(me, None, NO_EXCERPTS)).await.unwrap();

    // The office learns by line of what the other till has refused.
    eventually("the office has the refusal at south", PATIENCE, async || {
        let said = office.verb(["audit", "query", "--cell", "south", "--about", "does not belong"]);
        let said = said.await;
        holds(said.stdout.contains("bundle-refused"), said)
    })
    .await;
}

/// The version of a secret, by the office's records.
async fn version_of(chain: &Chain, about: &ConfigKey) -> Version {
    let stick = tempfile::tempdir_in(chain.mesh.folder()).unwrap();
    let site = about.site().map_or_else(|| "south".into(), |site| site.to_string());
    let pack = ["bundle", "pack", stick.path().to_str().unwrap(), "--for", &site, "--clear"];
    chain.as_admin(&chain.office, &pack).await;

    let records = bundle::records(stick.path(), &bundle::index(stick.path(), "hq", &site));
    let key = format!("secret/{about}");
    records.iter().find(|record| record.key.to_string() == key).unwrap().version
}

#[tokio::test]
async fn a_till_gets_only_its_own_secrets_and_its_flood_hides_no_other_refusal() {
    let chain = with_sticks().await;
    let Chain { mesh, office, liar, .. } = &chain;
    let manifest = ManifestText::new(APP).write(mesh, "app.toml").await;
    chain.as_admin(office, &["apply", "--wait", "0", manifest.to_str().unwrap()]).await.ok();
    let file = mesh.write("secret.txt", "hush");
    for (component, flags) in [
        ("vault/keeper", &["--site", "north"][..]),
        ("vault/keeper", &["--site", "south"]),
        ("vault/cards", &[]),
    ] {
        let put = ["secret", "put", component, "token", "--file", file.to_str().unwrap()];
        chain.as_admin(office, &[&put[..], flags].concat()).await.ok();
    }

    let ask = async |liar: &Liar, about: &ConfigKey, version: Version| {
        let component = about.component.to_string();
        let route = (component.as_str(), "wattle:secrets/handover", "seal");
        let request = wire::encode(&(about, version)).unwrap();
        liar.call(office, Source::Secrets, route, Encoding::Message, request, None).await
    };
    let [own, of_south, cards] = ["keeper/@site/north", "keeper/@site/south", "cards"]
        .map(|path| format!("vault/{path}/token").parse::<ConfigKey>().unwrap());
    for about in [&of_south, &cards] {
        let error = ask(liar, about, version_of(&chain, about).await).await.unwrap_err();
        assert!(error.message.contains("may not have"), "{error}");
        office.written("call-denied", |entry| entry.to_string().contains(&about.to_string())).await;
    }
    let handed = ask(liar, &own, version_of(&chain, &own).await).await.unwrap();
    let handed: Secret = wire::decode(&handed).unwrap();
    assert_eq!(**secret::open(&own, &handed, &liar.key).unwrap(), *b"hush");

    // The key to a value of its own does not pass for that of the office's secret.
    let key = secret::seal(&cards, b"lies", &[id(office)]).unwrap().keys.remove(0);
    let forged = vec![ResealedKey { version: version_of(&chain, &cards).await, about: cards, key }];
    let made = hand_made(&chain, ["north", "hq"], 1, &Inventory::default());
    let stick = made.with(CargoKind::SECRETS, liar.mesh.node_id(), &forged).sign(&liar.key);
    let refusal = office.verb(["bundle", "sync", &stick, "--no-answer"]).await.refused();
    assert!(refusal.contains("does not open that secret"), "{refusal}");
    assert_nothing_taken(office).await;

    let other = Liar::invited(mesh, "cell=west,role=till", office, |_| ()).await;
    other.knows(office, 1).await;
    for number in 0..600 {
        let about = format!("vault/c{number}/token").parse().unwrap();
        ask(liar, &about, Version::LEAST).await.unwrap_err();
    }
    ask(&other, &of_south, Version::LEAST).await.unwrap_err();
    office.written("call-denied", |entry| entry["from"] == other.id()).await;
    assert!(office.audit("call-denied").await.len() < 220);
}
