use proptest::prelude::*;
use wattle_contracts::id::PublisherKey;
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{ConfigRecord, Hlc, HttpRoute, LinkKey, LinkOptions, LinkSpec};

use super::*;

/// A component with default settings.
pub(crate) fn component() -> ComponentSpec {
    ComponentSpec {
        digest: Digest::of(b""),
        publisher: PublisherKey::from_bytes([0; 32]),
        size: 0,
        exports: Vec::new(),
        imports: Vec::new(),
        replicas: 1,
        on: Default::default(),
        config: Default::default(),
        limits: Default::default(),
        adapters: Vec::new(),
        from_node: Default::default(),
        range: None,
        spread: None,
        service: false,
        per: None,
    }
}

fn shop() -> App {
    let mut app = App::new("shop".parse().unwrap());
    app.links.push(LinkSpec {
        from: "basket".parse().unwrap(),
        contract: "example:shop/pricing".parse().unwrap(),
        name: Default::default(),
        to: "pricing".parse().unwrap(),
        options: LinkOptions::default(),
    });
    for (host, path, component) in [(None, "/", "any"), (Some("h"), "/", "host"), (None, "/a", "a")]
    {
        app.http.push(HttpRoute {
            host: host.map(Into::into),
            path: path.into(),
            component: component.parse().unwrap(),
            on: Default::default(),
            is_pattern: false,
            origins: Vec::new(),
        });
    }
    let basket = ComponentSpec {
        config: [("currency".into(), "eur".into()), ("round".into(), "up".into())].into(),
        ..component()
    };
    app.components.insert("basket".parse().unwrap(), basket);
    app
}

fn record(about: RecordKey, millis: u64, body: RecordBody) -> Record {
    let key = SigningKey::from_seed([1; 32]).unwrap();
    Record::sign(&key, about, Hlc { millis, counter: 0 }, body).unwrap()
}

fn app() -> Record {
    record(RecordKey::App("shop".parse().unwrap()), 1, RecordBody::App(Box::new(shop())))
}

fn config(name: &str, millis: u64, value: Option<&str>) -> Record {
    let body = match value {
        Some(value) => RecordBody::Config(ConfigRecord { value: value.into() }),
        None => RecordBody::Tombstone,
    };
    record(RecordKey::Config(format!("shop/basket/{name}").parse().unwrap()), millis, body)
}

fn id(text: &str) -> ComponentId {
    text.parse().unwrap()
}

#[test]
fn the_most_specific_route_wins() {
    let desired = DesiredState::new([&app()]);
    let route = |host, path| desired.route(host, path, |_| false).unwrap().to_string();
    assert_eq!(route("x", "/b"), "shop/any");
    assert_eq!(route("x", "/a/b"), "shop/a");
    assert_eq!(route("h", "/a/b"), "shop/host");
}

#[test]
fn a_config_override_takes_precedence_until_it_is_removed() {
    let of = |records: &[&Record]| {
        let desired = DesiredState::new(records.iter().copied());
        let Ok(Target::Component(spec)) = desired.target(&id("shop/basket")) else { panic!() };
        (spec.config.clone(), desired.declaration(&id("shop/basket")).unwrap())
    };
    let app = app();
    let (plain, first) = of(&[&app]);
    let (changed, second) = of(&[&app, &config("currency", 2, Some("usd"))]);
    assert_eq!((&*changed["currency"], &*changed["round"]), ("usd", "up"));
    let (added, third) = of(&[&app, &config("bonus", 2, Some("1"))]);
    assert_eq!((added.len(), &*added["bonus"]), (3, "1"));
    let (back, fourth) = of(&[&app, &config("currency", 3, None)]);
    assert_eq!(back, plain);
    // The declarations differ, and a removed override leaves no trace.
    assert_eq!((first.config, fourth.config), (0, 0));
    assert!(second.config != third.config && second.config != 0);
    let (_, newer) = of(&[&app, &config("currency", 4, Some("usd"))]);
    assert_ne!(second, newer);

    let setting = config("currency", 2, Some("usd"));
    let desired = DesiredState::new([&app, &setting]);
    let setting = desired.settings().get(&id("shop/basket"), "currency").unwrap();
    assert_eq!((&*setting.value, setting.instead_of.as_deref()), ("usd", Some("eur")));
}

#[test]
fn an_undeclared_target_is_named_in_the_error() {
    let desired = DesiredState::new([&app()]);
    let error = desired.target(&"none/x".parse().unwrap()).err().unwrap();
    assert!(error.message.contains("`none`"));
    let error = desired
        .import(&"shop/basket".parse().unwrap(), &"a:b/c@1.0.0".parse().unwrap())
        .unwrap_err();
    assert!(error.message.contains("contract = \"a:b/c\""), "{error}");
    assert!(error.message.contains("wattle app link put shop/basket a:b/c"), "{error}");
}

#[test]
fn a_message_travels_with_its_commit_only_over_an_unrestricted_link() {
    let basket = "shop/basket".parse().unwrap();
    let pricing = "shop/pricing".parse().unwrap();
    let contract = "example:shop/pricing@0.1.0".parse().unwrap();
    for (limit, may_travel) in [(None, true), (Some(100), false)] {
        let mut app = shop();
        app.links.iter_mut().for_each(|link| link.options.grant.bytes_per_call = limit);
        let key = RecordKey::App(app.name.clone());
        let desired = DesiredState::new([&record(key, 1, RecordBody::App(Box::new(app)))]);
        let links = desired.links_between(&basket, &contract, &pricing, Time::ZERO);
        assert_eq!(crate::outbox::may_travel_with_commit(links.map(|(_, it)| it)), may_travel);
    }
}

#[test]
fn a_redirected_link_stays_valid_briefly_and_a_removed_one_does_not() {
    let linked = |to: Option<&str>| {
        let mut app = shop();
        app.links.retain(|_| to.is_some());
        app.links.iter_mut().for_each(|link| link.to = to.unwrap().parse().unwrap());
        DesiredState::new([&record(
            RecordKey::App(app.name.clone()),
            1,
            RecordBody::App(Box::new(app)),
        )])
    };
    let basket = "shop/basket".parse().unwrap();
    let pricing = "shop/pricing".parse().unwrap();
    let contract = "example:shop/pricing@0.1.0".parse().unwrap();
    let clock = std::cell::Cell::new(Time::ZERO);
    let advance = |seconds| clock.set(clock.get().plus(std::time::Duration::from_secs(seconds)));
    let to_pricing = |desired: &DesiredState| {
        desired.links_between(&basket, &contract, &pricing, clock.get()).count()
    };
    let first = linked(Some("pricing"));
    assert_eq!(to_pricing(&linked(None).after(&first, clock.get())), 0);

    let second = linked(Some("other")).after(&first, clock.get());
    assert_eq!((to_pricing(&second), second.links_to(&pricing)), (1, 0));
    assert_eq!(
        to_pricing(&linked(Some("pricing")).after(&second, clock.get())),
        1,
        "the present one alone"
    );
    assert_eq!(to_pricing(&linked(None).after(&second, clock.get())), 0);
    // Other changes neither end that time nor prolong it.
    advance(6);
    let third = linked(Some("other")).after(&second, clock.get());
    assert!(to_pricing(&third) == 1 && third.is_called_until(&pricing, clock.get()).is_some());
    advance(6);
    assert_eq!((to_pricing(&third), third.is_called_until(&pricing, clock.get())), (0, None));
}

/// The record that a change of some kind makes, about one of three apps.
fn change(millis: u64, (app, kind, is_removed): (u8, u8, bool)) -> Record {
    let name: AppName = format!("app-{app}").parse().unwrap();
    let (key, body) = match kind {
        0 => (RecordKey::App(name.clone()), RecordBody::App(Box::new(App { name, ..shop() }))),
        1 => {
            let (from, contract) =
                (id(&format!("{name}/basket")), shop().links[0].contract.clone());
            let key = LinkKey { from, contract, name: Default::default() };
            let to = id(&format!("app-{}/pricing", millis % 3));
            let link = wattle_contracts::record::Link { to, options: LinkOptions::default() };
            (RecordKey::Link(Box::new(key)), RecordBody::Link(Box::new(link)))
        }
        _ => {
            let key = format!("{name}/basket/currency").parse().unwrap();
            (RecordKey::Config(key), RecordBody::Config(ConfigRecord { value: millis.to_string() }))
        }
    };
    record(key, millis, if is_removed { RecordBody::Tombstone } else { body })
}

/// The whole state, as text.
fn shown(desired: &DesiredState) -> String {
    let DesiredState { apps, links, settings, routes, updates, .. } = desired;
    let called = (0..3).map(|app| {
        desired.is_called_until(&id(&format!("app-{app}/pricing")), Time::ZERO).is_some()
    });
    let (links, called): (Vec<_>, Vec<_>) = (links.iter().collect(), called.collect());
    assert!(links.iter().all(|(from, contract, _)| desired.import(from, contract).is_ok()));
    format!("{apps:?} {links:?} {settings:?} {routes:?} {updates:?} {called:?}")
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn incremental_updates_equal_a_full_rebuild(
        changes in prop::collection::vec((0..3u8, 0..3u8, prop::bool::weighted(0.25)), 1..16),
    ) {
        let mut records = BTreeMap::new();
        let (mut whole, mut by_and_by) = (DesiredState::default(), DesiredState::default());
        for (millis, one) in (1..).zip(changes) {
            let record = change(millis, one);
            let changed = app_of(&record.key).cloned().into_iter().collect();
            records.insert(record.key.clone(), record);
            whole = DesiredState::new(records.values()).after(&whole, Time::ZERO);
            by_and_by = by_and_by.with_changed(changed, records.values(), |_| None, Time::ZERO);
            prop_assert_eq!(shown(&by_and_by), shown(&whole));
        }
    }
}
