//! The summaries and reports that a member writes about other sites, and the records that it asks for as a hub.

use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use wattle_contracts::control::{ElementId, RecordMessage};
use wattle_contracts::id::{Digest, NodeId};
use wattle_contracts::record::{
    CellMember, Hlc, Open, Record, RecordBody, RecordKey, ReportKind, SiteRecord as _, SiteValues,
    Summary,
};
use wattle_contracts::wire;
use wattle_mesh_core::cells::role::CellRole;
use wattle_mesh_net::WallClock;
use wattle_tests::TestNode;
use wattle_tests::manifest::ManifestText;
use wattle_tests::wait::{PATIENCE, eventually, holds};

use super::Chain;

const VAULT: &str = r#"app = "vault"

[component.keeper]
wasm = "keeper.wasm"
on = { name = "south" }
per = "cell"

[provider.data]
contract = "wasi:keyvalue"
on = { name = "south" }
per = "cell"
"#;

fn parsed<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn id(node: &TestNode) -> NodeId {
    node.id().parse().unwrap()
}

/// The description of the record of `key` that `node` holds.
async fn current(node: &TestNode, key: &RecordKey) -> Value {
    node.api(&format!("/v1/history/{key}")).await["current"].clone()
}

/// Signs a record that is newer than any honest one, and sends it to the office.
pub(super) fn push(chain: &Chain, key: RecordKey, body: RecordBody) -> Record {
    let at = Hlc { millis: WallClock::default().now().0 + 50_000, counter: 0 };
    let record = Record::sign(&chain.liar.key, key, at, body).unwrap();
    let message = RecordMessage::Push { current: vec![record.clone()], lost: Vec::new() };
    chain.liar.mesh.send_record_message(id(&chain.office), message);
    record
}

/// Pushes a record, and waits until the office has counted a refusal. Its audit log lists only the first of a flood.
async fn push_refused(chain: &Chain, key: RecordKey, body: RecordBody) {
    let refusals = async || chain.office.metrics().await.counter("records_refused");
    let before = refusals().await;
    let record = push(chain, key, body);
    eventually("the office objects", PATIENCE, async || {
        holds(refusals().await > before, &record.key)
    })
    .await;
}

fn hub_with(nodes: &[NodeId]) -> RecordBody {
    let member = |node: &NodeId| CellMember {
        node: *node,
        addresses: Vec::new(),
        labels: parsed(json!({ "cell": "hq", "wattle.release": "6.6.6" })),
        serves: [].into(),
    };
    let mut summary = Summary { members: nodes.iter().map(member).collect() };
    CellRole::Hub.mark(&mut summary);
    RecordBody::Cell(summary)
}

/// A report of this `kind` about `south`, whose present `trial` it calls a failure.
fn about_south(kind: ReportKind, south: NodeId, trial: &str) -> RecordBody {
    let labels = json!({ "cell": "south" });
    let site = json!({ "label": "cell", "value": "south" });
    let store = json!({ "store": "vault/data", "site": site });
    let upgrade = Hlc::default();
    let rollback = json!({
        "upgrade": upgrade, "state": "rolled-back", "version": "6.6.6", "processor": "any", "cell": "south",
    });

    let report = match kind {
        ReportKind::ClockCorrection => json!({ "from": 0, "until": u64::MAX }),
        ReportKind::Drain => json!({ "site": "south", "remaining": null }),
        ReportKind::Homes | ReportKind::RelabelledHomes => {
            json!({ "labels": labels, "roles": [[store, "home"]] })
        }
        ReportKind::PilotVerdicts => {
            json!({ "apps": { "vault": { "trial": trial, "failure": "a lie" } } })
        }
        ReportKind::ResealedKeys => json!({ "@leaf": "south", "keys": [] }),
        ReportKind::Restores => json!({ "stores": [{ "instance": store, "states": {} }] }),
        ReportKind::StoreEpochs => json!({ "events": [{
            "store": "vault/data", "site": site, "incarnation": 0, "is": "forked", "kept_as": "vault/a-lie",
        }] }),
        ReportKind::TimerRuns => json!({ "app": "vault", "timers": {}, "sites": labels }),
        ReportKind::UpdateVerdicts => {
            let failure = json!({ "at": 0, "node": south, "why": "a lie" });
            json!({ "apps": { "vault": { "update": trial, "at": 0, "failure": failure } } })
        }
        ReportKind::Upgrade => rollback,
        ReportKind::UpgradeOutcome => json!({ "upgrade": upgrade, "failure": [south, rollback] }),
    };
    let bytes = report.to_string().into_bytes();
    RecordBody::Open(Box::new(Open { kind: kind.name().parse().unwrap(), also: Vec::new(), bytes }))
}

#[tokio::test]
async fn a_report_counts_only_for_the_site_of_its_writer() {
    let chain = Chain::start().await;
    let Chain { mesh, office, south, liar, .. } = &chain;
    let manifest = ManifestText::new(VAULT).write(mesh, "vault.toml").await;
    let apply = ["app", "apply", manifest.to_str().unwrap()];
    chain.as_admin(office, &apply).await.ok();
    liar.knows(office, 1).await;
    let records = liar.mesh.records();
    let update = records.iter().find_map(Record::app).unwrap().update.as_ref().unwrap();
    let trial = format!("{}.0@south", update.id);

    let thief = liar.mesh.node_id();
    for kind in ReportKind::ALL {
        let report = about_south(*kind, id(south), &trial);
        push_refused(&chain, kind.key(thief), report.clone()).await;
        for body in [report, RecordBody::Tombstone] {
            push_refused(&chain, kind.key(id(south)), body).await;
            assert_ne!(current(office, &kind.key(id(south))).await["writer"], liar.id());
        }
    }
    for (site, node) in [("south", south), ("hq", office)] {
        let key = RecordKey::Cell(site.parse().unwrap());
        for body in [hub_with(&[thief]), RecordBody::Tombstone] {
            push_refused(&chain, key.clone(), body).await;
            assert_eq!(current(office, &key).await["writer"], node.id());
        }
    }
    let north = RecordKey::Cell("north".parse().unwrap());
    push_refused(&chain, north, hub_with(&[thief, id(south), id(office)])).await;
    for why in ["speaks only for its own site", "writes only its own reports"] {
        office.written("record-refused", |entry| entry["why"].to_string().contains(why)).await;
    }

    // The liar's own node marks them for north, which keeps these kinds from south.
    for kind in ReportKind::ALL.iter().filter(|kind| kind.is_private()) {
        let mut report = about_south(*kind, id(south), &trial);
        if let RecordBody::Open(open) = &mut report {
            let fields = open.bytes.strip_prefix(b"{").unwrap();
            open.bytes = [br#"{"@leaf":"south","#.as_slice(), fields].concat();
        }
        push(&chain, kind.key(thief), report);
    }
    eventually("the lies have reached south", PATIENCE, async || {
        let held = current(south, &ReportKind::UpdateVerdicts.key(thief)).await;
        holds(held.is_object(), held)
    })
    .await;
    chain.as_admin(office, &apply).await.ok();
    chain.as_admin(south, &["store", "kv", "put", "vault/data", "tea", "3"]).await.ok();
    for (node, other) in [(office, south), (south, office)] {
        for path in ["/v1/apps", "/v1/stores", "/v1/upgrade"] {
            let said = node.api(path).await.to_string();
            assert!(
                !["a lie", "a-lie", "rolled-back"].iter().any(|it| said.contains(it)),
                "{said}"
            );
        }

        let nodes = node.api("/v1/nodes").await;
        let listed = nodes["nodes"].as_array().unwrap().iter().find(|one| one["id"] == other.id());
        assert!(!listed.unwrap().to_string().contains("6.6.6"), "{nodes}");
    }
}

#[tokio::test]
async fn a_hub_that_is_not_central_gets_only_its_own_values() {
    // Without an app, every site is a hub.
    let chain = Chain::start().await;
    let Chain { office, south, liar, .. } = &chain;
    let key = |site: &str| SiteValues::key(&site.parse().unwrap());
    let set =
        async |site: &str| chain.as_admin(office, &["site", "set", site, "zone=UTC"]).await.ok();
    set("hq").await;
    set("south").await;
    eventually("south has its values", PATIENCE, async || {
        let held = current(south, &key("south")).await;
        holds(held.is_object(), held)
    })
    .await;

    let element = |site: &str| {
        let digest = Digest::of(&wire::encode(&(0_u8, key(site))).unwrap());
        ElementId(*digest.as_bytes().first_chunk().unwrap())
    };
    for node in [office, south] {
        liar.knows(node, 0).await;
        liar.mesh.send_record_message(
            id(node),
            RecordMessage::Want(vec![element("hq"), element("south")]),
        );
    }

    set("north").await;
    eventually("the liar has its own values, and no others", PATIENCE, async || {
        let records = liar.mesh.records();
        let held = ["north", "south", "hq"].map(|site| records.get(&key(site)).is_some());
        assert_eq!(held[1..], [false, false]);
        holds(held[0], held)
    })
    .await;
    assert!(current(south, &key("hq")).await.is_null());
    chain.as_admin(south, &["site", "set", "north", "zone=Europe/Berlin"]).await.refused();
}

#[tokio::test]
async fn a_site_rolls_back_only_itself_in_an_app_without_sites() {
    let chain = Chain::start().await;
    let Chain { mesh, office, .. } = &chain;
    let kiosk = async |site: &str, bucket: &str| {
        let labels = format!("cell={site},role=kiosk,bucket={bucket}");
        let invite = mesh.invite(["--labels", labels.as_str()]).await;
        mesh.node(site).invited(&invite.token).start().await
    };
    let apply = async |bucket: &str| {
        let manifest = ManifestText::of_example("counter")
            .with("{ bucket = \"visits\" }", &format!("{{ bucket = {bucket} }}"))
            .with("[component.counter]", "[component.counter]\non = { role = \"kiosk\" }")
            .with("[provider.counts]", "[provider.counts]\non = { cell = \"hq\" }")
            .with("to = \"counts\"", "to = \"counts\"\nbuckets = [\"visits\"]")
            .and("\n[update]\nprobe = \"/peek\"\n");
        let file = manifest.write(mesh, "counter.toml").await;
        chain.as_admin(office, &["app", "apply", file.to_str().unwrap()]).await
    };
    let east = kiosk("east", "visits").await;
    let west = kiosk("west", "visits").await;
    let port = kiosk("port", "others").await;
    eventually("the office knows the kiosks", PATIENCE, async || {
        let nodes = office.nodes().await;
        let is_listed = |kiosk: &TestNode| nodes.get(kiosk.id()).is_some_and(|it| it.from_summary);
        holds([&east, &west, &port].into_iter().all(is_listed), &nodes)
    })
    .await;
    apply("\"visits\"").await.ok();

    // Each site tries it, although only one has the replica.
    let said = apply("{ from_label = \"bucket\" }").await.refused();
    assert!(said.contains("port: rolled back") && said.contains("runs at 2 of 3 sites"), "{said}");
}
