use wattle_contracts::call::Source;
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{
    App, Grant, Hardening, Hlc, HttpRoute, Link as LinkRecord, LinkKey, LinkOptions, LinkSpec,
    ProviderKind, ProviderSpec, Record, RecordBody, RecordKey,
};

use super::*;
use crate::desired_state::tests::component;

const PRICING: &str = "example:shop/pricing";

fn id(text: &str) -> ComponentId {
    text.parse().unwrap()
}

fn app(functions: &[&str]) -> Record {
    let mut app = App::new("shop".parse().unwrap());
    for name in ["basket", "pricing", "web"] {
        app.components.insert(name.parse().unwrap(), component());
    }
    let store = ProviderSpec::new(ProviderKind::KeyValue);
    app.providers.insert("store".parse().unwrap(), store);
    let functions = functions.iter().map(ToString::to_string).collect();
    for (contract, to, grant) in [
        (PRICING, "pricing", Grant { functions, ..Grant::ALL }),
        ("wasi:keyvalue", "store", Grant::ALL),
    ] {
        app.links.push(LinkSpec {
            from: "basket".parse().unwrap(),
            contract: contract.parse().unwrap(),
            name: Default::default(),
            to: to.parse().unwrap(),
            options: LinkOptions { grant, ..LinkOptions::default() },
        });
    }
    let component = "web".parse().unwrap();
    app.http.push(HttpRoute {
        host: None,
        path: "/".into(),
        component,
        on: Default::default(),
        is_pattern: false,
        origins: Vec::new(),
    });
    record(RecordKey::App("shop".parse().unwrap()), 1, RecordBody::of_app(app))
}

fn record(about: RecordKey, millis: u64, body: RecordBody) -> Record {
    let key = SigningKey::from_seed([1; 32]).unwrap();
    Record::sign(&key, about, Hlc { millis, counter: 0 }, body).unwrap()
}

fn route(source: Source, target: &str, contract: &str, function: &str, way: Encoding) -> CallRoute {
    CallRoute {
        source,
        target: id(target),
        contract: contract.parse().unwrap(),
        function: function.into(),
        encoding: way,
    }
}

fn refused(
    desired: &DesiredState,
    caller: &str,
    target: &str,
    contract: &str,
    way: Encoding,
) -> Option<Rule> {
    let route = route(Source::Component(id(caller)), target, contract, "price", way);
    let is_provided = way == Encoding::Message && !contract.starts_with("example:");
    granted_links(desired, &id(caller), &route, is_provided, Time::ZERO)
        .err()
        .map(|denial| denial.rule)
}

#[test]
fn a_component_may_call_what_it_is_linked_to_and_nothing_else() {
    let desired = DesiredState::new([&app(&[])]);
    let pricing = "example:shop/pricing@0.1.0";
    let basket = |target, contract, way| refused(&desired, "shop/basket", target, contract, way);
    assert_eq!(basket("shop/pricing", pricing, Encoding::Values), None);
    assert_eq!(basket("shop/store", "wasi:keyvalue/store", Encoding::Message), None);
    for (target, contract, way) in [
        ("shop/web", pricing, Encoding::Values),
        ("shop/pricing", "example:shop/other", Encoding::Values),
        // A grant for one encoding does not cover another.
        ("shop/pricing", pricing, Encoding::Message),
        ("shop/pricing", pricing, Encoding::Wave),
        ("shop/store", "wasi:keyvalue/store", Encoding::Values),
        ("shop/nothing", pricing, Encoding::Values),
    ] {
        assert_eq!(basket(target, contract, way), Some(Rule::Contract), "{target} {contract}");
    }
    let other = refused(&desired, "shop/web", "shop/pricing", pricing, Encoding::Values);
    assert_eq!(other, Some(Rule::Contract));
}

#[test]
fn of_a_contract_a_link_may_grant_some_functions_only() {
    let call = |functions: &[&str]| {
        let desired = DesiredState::new([&app(functions)]);
        refused(&desired, "shop/basket", "shop/pricing", PRICING, Encoding::Values)
    };
    assert_eq!(call(&["discount", "price"]), None);
    assert_eq!(call(&["discount"]), Some(Rule::Function));
}

#[test]
fn a_link_override_changes_what_a_component_may_call() {
    let key: LinkKey = "shop/basket/example:shop/pricing/default".parse().unwrap();
    let link = LinkRecord { to: id("shop/web"), options: LinkOptions::default() };
    let put = |body| record(RecordKey::Link(Box::new(key.clone())), 2, body);
    let put_link = put(RecordBody::Link(Box::new(link)));
    let allowed = |desired: &DesiredState| {
        ["shop/pricing", "shop/web"].map(|target| {
            refused(desired, "shop/basket", target, PRICING, Encoding::Values).is_none()
        })
    };
    let app = app(&[]);
    assert_eq!(allowed(&DesiredState::new([&app, &put_link])), [false, true]);
    // The order of the records does not matter.
    assert_eq!(allowed(&DesiredState::new([&put_link, &app])), [false, true]);
    assert_eq!(allowed(&DesiredState::new([&app, &put(RecordBody::Tombstone)])), [true, false]);
}

#[test]
fn a_gateway_calls_only_routed_components_and_only_over_http() {
    let desired = DesiredState::new([&app(&[])]);
    let call = |target, contract, way| {
        let route = route(Source::Gateway, target, contract, "handle", way);
        check_gateway(&desired, &route, &Labels::new()).err().map(|denial| denial.rule)
    };
    let incoming = "wasi:http/incoming-handler@0.2.0";
    assert_eq!(call("shop/web", incoming, Encoding::Message), None);
    assert_eq!(call("shop/pricing", incoming, Encoding::Message), Some(Rule::Route));
    assert_eq!(call("shop/web", PRICING, Encoding::Message), Some(Rule::Route));
    assert_eq!(call("shop/web", incoming, Encoding::Values), Some(Rule::Route));
}

#[test]
fn a_call_with_raw_values_does_not_bypass_a_narrowed_grant() {
    let subjects = vec!["notes.a".parse().unwrap()];
    for (contract, grant, rule) in [
        ("wattle:messaging/producer", Grant { subjects, ..Grant::ALL }, Rule::Subject),
        (
            "wasi:blobstore/blobstore",
            Grant { containers: vec!["photos".into()], ..Grant::ALL },
            Rule::Container,
        ),
    ] {
        let mut app = app(&[]).app().unwrap().clone();
        app.links.push(LinkSpec {
            from: "basket".parse().unwrap(),
            contract: contract.parse().unwrap(),
            name: Default::default(),
            to: "web".parse().unwrap(),
            options: LinkOptions { grant, ..LinkOptions::default() },
        });
        let key = RecordKey::App(app.name.clone());
        let desired = DesiredState::new([&record(key, 2, RecordBody::of_app(app))]);
        let call = |way| refused(&desired, "shop/basket", "shop/web", contract, way);
        // A request is checked when it has been read.
        assert_eq!([Encoding::Message, Encoding::Values].map(call), [None, Some(rule)]);
    }
}

#[test]
fn a_node_may_call_for_a_component_for_a_minute_after_it_last_ran_it() {
    let (mut callers, node) = (RecentCallers::default(), NodeId::from_bytes([1; 32]));
    let mut allows = |seconds, runs| {
        let now = Time::since_start(Duration::from_secs(seconds));
        callers.check(now, node, &id("shop/basket"), runs).is_ok()
    };
    assert!(!allows(0, false));
    assert!(allows(1, true));
    assert!(allows(60, false));
    assert!(!allows(61, false));
}

#[test]
fn a_denied_call_waits_for_records_unless_it_is_an_operators() {
    let seconds = Duration::from_secs;
    let wait = |rule, uptime, left| {
        propagation_wait(&Denial::new(rule, ""), Time::since_start(seconds(uptime)), seconds(left))
    };
    assert_eq!(wait(Rule::Contract, 9, 30), Some(PROPAGATION_TIME_AT_START));
    assert_eq!(wait(Rule::Contract, 10, 30), Some(PROPAGATION_TIME));
    assert_eq!(wait(Rule::Contract, 10, 1), Some(seconds(1)));
    assert_eq!(wait(Rule::Operator, 10, 30), None);
}

#[test]
fn the_wait_for_an_unknown_operator_leaves_time_for_the_refusal() {
    let seconds = Duration::from_secs;
    let wait = |uptime, left| operator_wait(Time::since_start(seconds(uptime)), seconds(left));
    assert_eq!(wait(10, 30), PROPAGATION_TIME);
    assert_eq!(wait(0, 6), seconds(3));
}

#[test]
fn a_gateway_call_comes_from_a_node_with_a_gateway_or_from_another_cell() {
    let (node, plain) = (NodeId::from_bytes([1; 32]), About::default());
    let gateway = About { http: Some("127.0.0.1:80".into()), ..About::default() };
    let passes = |about, from_summary| check_gateway_node(node, about, from_summary).is_ok();
    assert!(passes(Some(&gateway), false) && passes(None, true));
    assert!(!passes(Some(&plain), false) && !passes(None, false));
}

#[test]
fn in_a_hardened_mesh_a_till_commands_no_websocket_of_another_site() {
    let mut screen = component();
    screen.per = Some(CellName::LABEL.into());
    screen.exports.push(websocket::HANDLER.clone());
    let mut app = App::new("shop".parse().unwrap());
    app.components.insert("screen".parse().unwrap(), screen);
    app.components.insert("shared".parse().unwrap(), component());
    let app = record(RecordKey::App(app.name.clone()), 1, RecordBody::of_app(app));
    let hardening = record(Hardening::key(), 2, Hardening::new(["hq".parse().unwrap()]).to_body());

    let at = |site: &str| Labels::from([(CellName::LABEL.into(), site.into())]);
    let allowed = |records: &[&Record], caller: &str| {
        let desired = DesiredState::with_updates(records.iter().copied(), &at("south"), |_| None);
        ["south", "hq", "north"]
            .map(|site| check_websocket_site(&desired, &id(caller), &at(site)).is_ok())
    };
    assert_eq!(allowed(&[&app], "shop/shared"), [true, true, true]);
    assert_eq!(allowed(&[&app, &hardening], "shop/shared"), [true, true, false]);
    assert_eq!(allowed(&[&app, &hardening], "shop/screen"), [true, false, false]);
}
