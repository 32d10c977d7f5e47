use wattle_contracts::id::LinkName;
use wattle_contracts::record::{Hlc, Link, LinkKey, LinkOptions, LinkSpec, Version};

use super::*;
use crate::apps::fixture;

const CONTRACT: &str = "wasi:keyvalue";

/// An app with these key-value stores, and a component for each link from a component to a store.
fn shop(stores: &[&str], links: &[(&str, &str)]) -> App {
    let mut app = App::new("shop".parse().unwrap());
    for store in stores {
        let spec = ProviderSpec::new(ProviderKind::KeyValue);
        app.providers.insert(store.parse().unwrap(), spec);
    }
    for (from, to) in links {
        app.components.insert(from.parse().unwrap(), fixture::component());
        app.links.push(LinkSpec {
            from: from.parse().unwrap(),
            contract: CONTRACT.parse().unwrap(),
            name: LinkName::default(),
            to: to.parse().unwrap(),
            options: LinkOptions::default(),
        });
    }
    app
}

/// The objection to a change, with an optional link override from one component to a store.
fn objection(before: &App, after: &App, link: Option<(&str, &str)>) -> Option<String> {
    let version = Version { at: Hlc::default(), writer: NodeId::from_bytes([1; 32]) };
    let link = link.map(|(from, to)| {
        let (from, contract) = (from.parse().unwrap(), CONTRACT.parse().unwrap());
        let key = LinkKey { from, contract, name: LinkName::default() };
        (key, Link { to: to.parse().unwrap(), options: LinkOptions::default() })
    });
    let links = |app| Links::new([(app, version)], link.iter().map(|(key, to)| (key, to, version)));
    let change = Change { before, after, links_before: &links(before), links: &links(after) };
    match change.check_overrides(|from| from.app.as_str() == "bank") {
        Err(StoreChangeError::Linked { store, from, .. }) => Some(format!("{from} uses {store}")),
        _ => change.replaced().map(|(store, by)| format!("{by} replaces {store}")),
    }
}

#[test]
fn a_store_in_use_is_not_replaced_but_may_be_dropped() {
    let before = shop(&["a", "b", "idle"], &[("web", "a"), ("api", "b")]);
    let change = |after: App| objection(&before, &after, None);
    let replaced = |by: &str| Some(format!("shop/{by} replaces shop/a"));
    assert_eq!(change(before.clone()), None);
    assert_eq!(change(shop(&["c", "b"], &[("web", "c"), ("api", "b")])), replaced("c"));
    assert_eq!(change(shop(&["c", "b"], &[("site", "c"), ("api", "b")])), replaced("c"));
    assert_eq!(change(shop(&["b"], &[("web", "b"), ("api", "b")])), replaced("b"));
    assert_eq!(change(shop(&["b"], &[("api", "b")])), None, "its only user is gone, too");
    assert_eq!(change(shop(&["a", "b", "c"], &[("web", "c"), ("api", "b")])), None);
}

#[test]
fn a_store_behind_an_override_stays_as_long_as_its_user() {
    let before = shop(&["a", "b"], &[("web", "a")]);
    let (reverted, removed) = (shop(&["a"], &[("web", "a")]), shop(&[], &[]));
    let own = Some(("shop/web", "shop/b"));
    assert_eq!(objection(&before, &reverted, own).as_deref(), Some("shop/web uses shop/b"));
    assert_eq!(objection(&before, &shop(&["b"], &[("web", "b")]), own), None);
    assert_eq!(objection(&before, &removed, own), None);
    let foreign = objection(&before, &removed, Some(("bank/till", "shop/b")));
    assert_eq!(foreign.as_deref(), Some("bank/till uses shop/b"));
    assert_eq!(objection(&before, &removed, Some(("gone/till", "shop/b"))), None);
}
