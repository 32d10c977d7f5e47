//! A chain with hundreds of shops, from a node's view through JSON to the text and the dashboard's summary.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use wattle_contracts::id::{ComponentId, Digest, Labels, PublisherKey};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{
    App, AppVersion, ComponentSpec, Declaration, Hlc, HttpRoute, LinkOptions, LinkSpec,
    ProviderKind, ProviderSpec, Record, RecordBody, RecordKey,
};
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::app_versions::VersionHistory;
use wattle_mesh_core::deployment::{DataLocation, SiteRef};
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::statement::Backlog;
use wattle_mesh_net::{About, FoundBy, NodeStatus, NodeView, ReachReport, Runs, Seen, View};
use wattle_node_api::SurviveReply;
use wattle_node_daemon::MeshSnapshot;

use super::*;
use crate::dashboard::{MeshState, summary_of};
use crate::survive;

const DECLARED: Hlc = Hlc { millis: 7, counter: 0 };

/// 05:43 on the first day.
const LAST_CONTACT: u64 = 20_580_000;

fn id(name: &str) -> ComponentId {
    format!("chain/{name}").parse().unwrap()
}

fn node_id(cell: &str, number: u8) -> NodeId {
    NodeId::from_bytes(*Digest::of(format!("{cell}-{number}").as_bytes()).as_bytes())
}

fn chain() -> App {
    let mut app = App::new(id("till").app);
    for (name, store, per) in [("till", "shop", Some("cell")), ("office", "books", None)] {
        let spec = json!({
            "digest": Digest::of(b""), "publisher": PublisherKey::from_bytes([1; 32]), "size": 0, "exports": [],
            "imports": [], "replicas": ComponentSpec::ALL_REPLICAS, "on": { "role": name }, "config": {}, "limits": {},
        });
        let mut spec: ComponentSpec = serde_json::from_value(spec).unwrap();
        spec.per = per.map(Into::into);
        let mut provider = ProviderSpec::new(ProviderKind::KeyValue);
        (provider.on, provider.per) = (spec.on.clone(), spec.per.clone());
        app.components.insert(id(name).name, spec);
        app.providers.insert(id(store).name, provider);
        app.links.push(LinkSpec {
            from: id(name).name,
            contract: "wasi:keyvalue".parse().unwrap(),
            name: "default".parse().unwrap(),
            to: id(store).name,
            options: LinkOptions::ONCE,
        });
    }
    let (component, on) = (id("till").name, Default::default());
    app.http.push(HttpRoute {
        host: None,
        path: "/".into(),
        component,
        on,
        is_pattern: false,
        origins: Vec::new(),
    });
    app
}

/// A node of the office or of a shop. Shop 1 has no contact, and shops 2 and 3 have each lost a different till.
fn node(cell: &str, number: u8, sees: &Arc<ReachReport>) -> NodeView {
    let role = if cell == "hq" { "office" } else { "till" };
    let is_lost = matches!((cell, number), ("shop-1", _) | ("shop-2", 1) | ("shop-3", 2));
    let labels = Labels::from([("cell".into(), cell.into()), ("role".into(), role.into())]);
    let components = [(id(role), Declaration { app: DECLARED, config: 0 })].into();
    NodeView {
        id: node_id(cell, number),
        name: Some(format!("{role}-{number}")),
        is_self: (cell, number) == ("hq", 1),
        cell: cell.parse().unwrap(),
        from_summary: cell != "hq",
        bridge: true,
        status: if is_lost { NodeStatus::Unreachable } else { NodeStatus::Alive },
        connected: !is_lost,
        transport: None,
        is_metered: false,
        has_metered_link: false,
        has_slow_link: false,
        via: None,
        one_way: false,
        duplicate_key: false,
        sees: (cell == "hq").then(|| Arc::clone(sees)),
        addresses: vec!["/ip4/192.0.2.1/udp/4747/quic-v1".parse().unwrap()],
        reads: 8,
        found_by: FoundBy::Summary,
        rtt: None,
        about: About { labels, version: "0.3.0".into(), http: Some("0.0.0.0:8080".into()) },
        is_described: true,
        runs: Runs { components, artifacts: vec![Digest::of(b"")], ..Runs::default() },
        load: Default::default(),
        backlog: [(id(role).app, Backlog { waiting: 1, parked: 0, ..Backlog::default() })].into(),
        conditions: Default::default(),
        failing_handlers: Default::default(),
        last_contact: is_lost.then_some(UnixMillis(LAST_CONTACT)),
        audit: None,
        timers: None,
    }
}

fn through_json<T: Serialize + DeserializeOwned>(reply: &T) -> T {
    serde_json::from_slice(&serde_json::to_vec(reply).unwrap()).unwrap()
}

/// Calls `read` with the office's snapshot of a chain with this many shops.
fn with_chain(shops: usize, read: impl FnOnce(&MeshSnapshot<'_>)) {
    let cells: Vec<String> =
        (1..=shops).map(|n| format!("shop-{n}")).chain(["hq".into()]).collect();
    let all = || cells.iter().flat_map(|cell| [(cell, 1), (cell, 2)]);
    let sees = all().map(|(cell, number)| (node_id(cell, number), Seen::Direct { rtt_millis: 9 }));
    let sees = Arc::new(ReachReport::new(sees));
    let nodes = all().map(|(cell, number)| (node_id(cell, number), node(cell, number, &sees)));
    let view = View { nodes: nodes.collect(), ..View::default() };
    let (key, body) = (RecordKey::App(id("till").app), RecordBody::of_app(chain()));
    let record =
        Record::sign(&SigningKey::from_seed([1; 32]).unwrap(), key, DECLARED, body).unwrap();
    let homes = |spec: &ProviderSpec| -> BTreeMap<_, _> {
        let cells = cells.iter().filter(|cell| spec.per.is_some() != (*cell == "hq"));
        let site = |name| spec.per.as_ref().map(|_| SiteRef { label: "cell", name });
        cells.map(|cell| (site(cell.as_str()), DataLocation::On(node_id(cell, 1)))).collect()
    };
    read(&MeshSnapshot {
        me: node_id("hq", 1),
        view: &view,
        forks: &[],
        revoked: &[],
        desired: &DesiredState::new([&record]),
        apps: &[chain()],
        homes: &chain()
            .providers
            .iter()
            .map(|(name, spec)| (id(name.as_str()), homes(spec)))
            .collect(),
        versions: &|_| {
            let current = Some(AppVersion::new(2, &record));
            Some(VersionHistory { earlier: Vec::new(), current, is_kept: false })
        },
        update: &|_, _| None,
        exchanges: &[],
        replicas: &|_, spec| spec.replicas,
    });
}

fn replies(snapshot: &MeshSnapshot<'_>) -> (NodesReply, AppsReply) {
    let nodes = MeshSnapshot::describe_nodes(snapshot.view, snapshot.me, &|_| None);
    let apps =
        AppsReply { apps: snapshot.describe_apps(), names: snapshot.names(), ..Default::default() };
    (through_json(&nodes), through_json(&apps))
}

fn status(snapshot: &MeshSnapshot<'_>, cell: Option<&str>) -> String {
    let (nodes, AppsReply { mut apps, names, .. }) = replies(snapshot);
    let app = apps.remove(0);
    let site = cell.map(|cell| SiteLabel { label: "cell".into(), value: cell.into() });
    let site = site.map(|site| find_site(&app, &site).unwrap().clone());
    let urls = urls::of_app(&nodes.nodes, &app);
    let (version, log) = (Some(2), Vec::new());
    let status = AppStatus {
        missing_restore_points: Vec::new(),
        restores: Vec::new(),
        version,
        declared_at: None,
        declared_by: None,
        app,
        urls,
        stores: Vec::new(),
        transfers: Vec::new(),
        followers: Vec::new(),
        log,
    };
    let rows = site.as_ref().map_or(SiteRows::Folded, SiteRows::One);
    text(&status, &nodes.nodes, &names, rows, LAST_CONTACT + 600_000)
}

fn survival(snapshot: &MeshSnapshot<'_>) -> SurviveReply {
    through_json(&snapshot.describe_survival(None, None).unwrap())
}

fn dashboard(snapshot: &MeshSnapshot<'_>) -> Value {
    let (nodes, apps) = replies(snapshot);
    let survival = Some(survival(snapshot).summary);
    let problems = snapshot.survey(nodes.facts()).problems().into_iter().map(Into::into).collect();
    through_json(&summary_of(&MeshState {
        nodes,
        apps,
        problems,
        problems_unread: None,
        policies: BTreeMap::new(),
        upgrade: None,
        urls: BTreeMap::new(),
        survival,
    }))
}

#[test]
fn a_hundred_sites_fit_on_one_screen_with_the_troubled_ones_first() {
    with_chain(100, |snapshot| {
        let says = |text: &str, parts: &[&str]| {
            let words =
                text.split(' ').filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ");
            let places: Vec<_> = parts.iter().map(|part| words.find(part)).collect();
            assert!(
                places.iter().all(Option::is_some) && places.is_sorted(),
                "{places:?} in\n{text}"
            );
            assert!(text.lines().count() < 45, "{text}");
        };
        says(
            &status(snapshot, None),
            &[
                "chain fails at shop-2; no contact with shop-1\n",
                "shop-2 failing 2 now 2 0 the data of chain/shop is on till-1, which can't be reached",
                "shop-1 no contact 2 10 min ago was 2 ? no contact since 05:43 UTC, when it ran version 2\n",
                "shop-3 serving (!) 2 now 2 0 till-2 can't be reached\n",
                "98 sites serving 2 now 196 0\n",
                "chain/till runs on 196 of 196 nodes, per cell\n",
            ],
        );
        let silent = ["ran it at the last contact", "with whose site there is no contact"];
        says(&status(snapshot, Some("shop-1")), &silent);
        says(
            &survive::text(&survival(snapshot)),
            &[
                "Right now, chain fails at shop-2; no contact with shop-1. Of the machines that are up",
                "chain/shop at shop-2",
                "one machine of a site chain/shop at that site (shop-10, shop-100, shop-11 and 95 more)",
                "and 96 more chain/till goes on; chain/office is out of reach",
            ],
        );
        let summary = dashboard(snapshot);
        let verdict = &summary["verdict"];
        assert_eq!(verdict["sentence"], "The app chain fails at shop-2; no contact with shop-1.");
        assert_eq!(verdict["level"], "bad");
        let problems = summary["problems"].as_object().unwrap().values();
        let mut causes: Vec<_> = problems.filter_map(|problem| problem["text"].as_str()).collect();
        causes.sort_unstable();
        let expected = [
            "no contact with shop-1",
            "till-1 at shop-2 can't be reached, which stops chain",
            "till-2 at shop-3 can't be reached",
        ];
        assert_eq!(causes, expected);
        let sites = &summary["sites"];
        let states = ["shop-1", "shop-2", "shop-3", "shop-4"].map(|id| sites[id]["state"].clone());
        assert_eq!(states, ["no-contact", "failing", "warning", "serving"]);
        assert_eq!(sites["shop-1"]["since"], LAST_CONTACT);
        assert_eq!(summary["nodes"][node_id("shop-9", 1).to_string()]["name"], "till-1 (shop-9)");
        assert_eq!(
            summary["nodes"][node_id("shop-9", 1).to_string()]["data"],
            json!(["chain/shop"])
        );
    });
}

#[test]
#[ignore = "a benchmark: run it in release mode with --nocapture"]
fn time_of_status_and_dashboard_with_many_sites() {
    for shops in [50, 500, 1000, 2000] {
        with_chain(shops, |snapshot| {
            let time = |name: &str, render: &dyn Fn() -> String| {
                let begun = Instant::now();
                let bytes = render().len();
                println!("{shops:4} sites: {name:9} {:>8.1?}, {bytes} bytes", begun.elapsed());
            };
            time("status", &|| status(snapshot, None));
            time("problems", &|| {
                let nodes = MeshSnapshot::describe_nodes(snapshot.view, snapshot.me, &|_| None);
                format!("{:?}", snapshot.survey(nodes.facts()).problems())
            });
            time("survive", &|| survive::text(&survival(snapshot)));
            time("dashboard", &|| dashboard(snapshot).to_string());
        });
    }
}
