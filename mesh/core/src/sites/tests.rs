//! A chain of shops, as the nodes of its sites see it.

use proptest::prelude::*;
use wattle_contracts::call::{CallRoute, Encoding, Source};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{
    ConfigRecord, Hlc, HttpRoute, LinkOptions, Record, RecordBody, RecordKey, ReplicaRange, Rule,
    UpdatePolicy,
};
use wattle_contracts::wire;

use super::*;
use crate::authorization::ingress::{check_gateway, check_site, runs_caller};
use crate::desired_state::DesiredState;
use crate::desired_state::tests::component;
use crate::invoke::retry::Departures;
use crate::placement::{Assignment, Assignments, Candidate, ReplicaState, place};
use crate::routing::fixture::{CURRENT, NodeFixture, node, nodes};
use crate::routing::{NodeSelector, RouteCandidate};
use crate::scaling::{ReplicaReport, Scaling};
use crate::time::Time;

fn pairs<T: FromIterator<(String, String)>>(text: &str) -> T {
    let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
    pairs.map(|(key, value)| (key.into(), value.into())).collect()
}

fn id(name: &str) -> ComponentId {
    format!("chain/{name}").parse().unwrap()
}

fn till() -> ComponentSpec {
    let mut till =
        ComponentSpec { on: pairs("role=till"), per: Some("cell".into()), ..component() };
    till.from_node.labels.insert("shop".parse().unwrap(), "cell".into());
    till
}

fn chain(till: ComponentSpec) -> App {
    let mut app = App::new(id("till").app);
    let office = ComponentSpec { on: pairs("cell=hq"), ..component() };
    app.components = [(id("till").name, till), (id("office").name, office)].into();
    let route = |path: &str, name, on| HttpRoute {
        host: None,
        path: path.into(),
        component: id(name).name,
        on: pairs(on),
        is_pattern: false,
        origins: Vec::new(),
    };
    app.http = vec![
        route("/", "till", ""),
        route("/office", "office", "cell=hq"),
        route("/", "office", "cell=depot"),
    ];
    app
}

fn record(key: RecordKey, body: RecordBody) -> Record {
    Record::sign(&SigningKey::from_seed([1; 32]).unwrap(), key, CURRENT.app, body).unwrap()
}

fn declared(app: App) -> Record {
    record(RecordKey::App(app.name.clone()), RecordBody::of_app(app))
}

fn seen_from(labels: &str, till: ComponentSpec) -> DesiredState {
    DesiredState::with_updates([&declared(chain(till))], &pairs(labels), |_| None)
}

fn spec(desired: &DesiredState) -> &ComponentSpec {
    &desired.app(&id("till").app).unwrap().components[&id("till").name]
}

fn first(candidates: &[RouteCandidate]) -> Option<NodeId> {
    candidates.first().map(|candidate| candidate.node)
}

proptest! {
    #[test]
    fn no_call_leaves_the_site_of_its_caller(
        view in nodes(),
        own in "(a=[xy])?",
        may_sleep in any::<bool>(),
        tried in proptest::collection::vec((0..8u8).prop_map(node), 0..3),
    ) {
        let range = may_sleep.then(|| ReplicaRange::new(0, 2));
        let desired = seen_from(&own, ComponentSpec { per: Some("a".into()), range, ..component() });
        let selector = NodeSelector { me: node(0), desired: &desired, view: &view };
        let is_of_site = |known: &&NodeFixture| {
            known.labels.get("a").is_some_and(|value| own == format!("a={value}"))
        };
        let site: Vec<&NodeFixture> = view.iter().filter(is_of_site).collect();
        let is_callable = |known: &&NodeFixture| {
            let is_untried = known.id != node(0) && !tried.contains(&known.id);
            is_untried && known.is_reachable && known.serves.is_some()
        };
        match selector.choose(&id("till"), &LinkOptions::ONCE, &tried, first) {
            Ok(to) => prop_assert!(site.iter().any(|known| known.id == to)),
            Err(_) => prop_assert!(!site.iter().any(is_callable)),
        }
    }
}

#[test]
fn a_caller_without_an_instance_fails_at_once_with_the_reason() {
    let view =
        vec![NodeFixture { labels: pairs("cell=north,role=till"), ..NodeFixture::serving(1) }];
    for (own, reason) in [("", "does not have that label"), ("cell=hq", "none for cell=hq")] {
        let desired = seen_from(own, till());
        let selector = NodeSelector { me: node(0), desired: &desired, view: &view };
        let error = selector.choose(&id("till"), &LinkOptions::ONCE, &[], first).unwrap_err();
        assert!(error.message.contains(reason), "{error}");
        let mut departures = Departures::default();
        let waits = |departures: &Departures, now| {
            departures.may_become_available(now, &selector, &id("till"))
        };
        assert!(!waits(&departures, Time::ZERO));
        // A node that has just met its mesh may still hear of a till, if it has a site.
        departures.update(Time::ZERO, &selector);
        assert_eq!(waits(&departures, Time::ZERO), !own.is_empty());
        assert!(!waits(&departures, Time::since_start(std::time::Duration::from_secs(3))));
    }
}

fn request(name: &str) -> CallRoute {
    CallRoute {
        source: Source::Gateway,
        target: id(name),
        contract: "wasi:http/incoming-handler".parse().unwrap(),
        function: "handle".into(),
        encoding: Encoding::Message,
    }
}

#[test]
fn the_receiver_refuses_other_sites_and_gateways_without_the_route() {
    let north = seen_from("cell=north,role=till", till());
    let refused =
        |name, from| check_site(&north, &id(name), &pairs(from)).err().map(|why| why.rule);
    assert_eq!([refused("till", "cell=north"), refused("office", "cell=south")], [None, None]);
    assert_eq!([refused("till", "cell=south"), refused("till", "")], [Some(Rule::Site); 2]);
    let hq = seen_from("cell=hq", till());
    let passes = |from| check_gateway(&hq, &request("office"), &pairs(from)).is_ok();
    assert_eq!(["cell=hq", "cell=depot", "cell=north", ""].map(passes), [true, true, false, false]);
}

#[test]
fn the_office_accepts_calls_from_the_tills_of_every_site_in_any_version() {
    let hq = seen_from("cell=hq", till());
    let other = Hlc { millis: 7, counter: 0 };
    let other = wattle_contracts::record::Declaration { app: other, ..CURRENT };
    let runs = |labels: &str, said| {
        runs_caller(&hq, &id("till"), node(1), Some((&pairs(labels), said)), Vec::new).unwrap()
    };
    assert!(
        runs("cell=north,role=till", Some(&CURRENT)) && runs("cell=south,role=till", Some(&other))
    );
    assert!(!runs("cell=north,role=till", None));
    assert!(!runs("cell=north", Some(&CURRENT)) && !runs("role=till", Some(&CURRENT)));
}

#[test]
fn a_gateway_serves_only_its_own_routes_and_those_of_its_own_site() {
    let nodes: [Labels; 2] = [pairs("cell=north,role=till"), pairs("cell=depot,role=till")];
    let routed = |own, path| {
        let any_node = |on: &LabelSelector| nodes.iter().any(|labels| on.matches(labels));
        seen_from(own, till()).route("h", path, any_node).map(|id| id.name.to_string())
    };
    assert_eq!(routed("cell=north", "/office").as_deref(), Some("till"));
    assert_eq!(routed("cell=hq", "/office").as_deref(), Some("office"));
    assert_eq!(routed("cell=depot", "/").as_deref(), Some("office"));
    assert_eq!([routed("cell=hq", "/"), routed("", "/")], [None, None]);

    let (app, policy) =
        (chain(till()), UpdatePolicy { probe: Some("/up".into()), ..Default::default() });
    for name in ["till", "office"] {
        assert_eq!(policy.probed_of(&app.http, &id(name).name).unwrap().path, "/");
    }
}

#[test]
fn a_label_fills_its_value_unless_an_override_does() {
    let north = seen_from("cell=north", till());
    assert_eq!(
        (spec(&north).config["shop"].as_str(), check_config(spec(&north))),
        ("north", Ok(()))
    );
    let error = check_config(spec(&seen_from("", till()))).unwrap_err().to_string();
    assert!(error.contains("`shop` comes from the label `cell`"), "{error}");
    let value = RecordBody::Config(ConfigRecord { value: "any".into() });
    let records = [
        declared(chain(till())),
        record(RecordKey::Config("chain/till/shop".parse().unwrap()), value),
    ];
    for own in ["cell=north", ""] {
        let desired = DesiredState::with_updates(&records, &pairs(own), |_| None);
        assert_eq!(
            (spec(&desired).config["shop"].as_str(), check_config(spec(&desired))),
            ("any", Ok(()))
        );
    }
}

#[test]
fn all_replicas_are_the_live_nodes_of_the_site_and_only_none_is_a_shortfall() {
    let all = ComponentSpec { replicas: ComponentSpec::ALL_REPLICAS, ..till() };
    let labels: [Labels; 4] =
        ["cell=north,role=till", "cell=north,role=till", "cell=south,role=till", "cell=north"]
            .map(pairs);
    let nodes: Vec<_> =
        (0..).zip(&labels).map(|(n, labels)| Candidate { node: node(n), labels }).collect();
    let north = seen_from("cell=north", all);
    let placed = |nodes| place(&id("till"), spec(&north), nodes);
    assert_eq!((placed(&nodes).wanted(), placed(&nodes).reason), (2, None));
    assert_eq!((placed(&nodes[1..]).wanted(), placed(&nodes[1..]).reason), (1, None));
    assert_eq!((placed(&nodes[2..]).wanted(), placed(&nodes[2..]).missing), (1, 1));
    // A node that is no longer selected stops once the others run.
    let assigned = |me, state| {
        let all = Assignments::default().update(Time::ZERO, node(me), &north, &nodes, |_, _| state);
        all.get(&id("till")).copied()
    };
    assert_eq!(assigned(1, ReplicaState::Running), Some(Assignment::Run));
    assert_eq!(assigned(3, ReplicaState::Pending), Some(Assignment::Keep));
    assert_eq!(assigned(3, ReplicaState::Running), None);
}

#[test]
fn a_site_scales_by_its_own_load() {
    let ranged = ComponentSpec { range: Some(ReplicaRange::new(1, 4)), ..till() };
    let labels: [Labels; 2] = ["cell=north,role=till", "cell=south,role=till"].map(pairs);
    let nodes = (0..4).map(|n| Candidate { node: node(n), labels: &labels[usize::from(n / 2)] });
    let nodes: Vec<_> = nodes.collect();
    let report = |_: &ComponentId, of| ReplicaReport {
        is_running: of != node(1),
        is_failing: false,
        busy_percent: Some(if of < node(2) { 10 } else { 100 }),
    };
    let replicas = |own| {
        let (desired, mut scaling) = (seen_from(own, ranged.clone()), Scaling::default());
        scaling.update(Time::ZERO, desired.apps(), &nodes, report);
        scaling.replicas(&id("till"), spec(&desired))
    };
    assert_eq!(["cell=north", "cell=south"].map(replicas), [1, 2]);
}

#[test]
fn each_new_setting_keeps_the_record_from_nodes_of_version_0_2() {
    let needs = |till| declared(App { http: Vec::new(), ..chain(till) }).needs();
    let spread = ComponentSpec { spread: Some("cell".into()), ..component() };
    assert_eq!([component(), spread].map(needs), [wire::VERSION, wire::OPEN_RECORDS]);
    for new in [
        ComponentSpec { per: Some("cell".into()), ..component() },
        ComponentSpec { on: pairs("cell=a,cell=b"), ..component() },
        ComponentSpec { replicas: ComponentSpec::ALL_REPLICAS, ..component() },
        ComponentSpec { from_node: till().from_node, ..component() },
    ] {
        assert_eq!(needs(new), wire::RELEASE_0_3);
    }
    assert_eq!(declared(chain(component())).needs(), wire::RELEASE_0_3, "a route has `on`");
}
