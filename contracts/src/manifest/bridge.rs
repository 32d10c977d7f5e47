//! Parses the bridges that carry messages to and from external brokers.

use std::ops::Range;

use super::messaging::unbound_patterns;
use super::parse::{Names, listed, parsed};
use super::position::ManifestError;
use super::raw::{RawBridge, RawManifest};
use super::spanned::Spanned;
use crate::id::LocalName;
use crate::record::{BridgeDirection, BridgeSpec, Outlet, SubscriptionSpec};

/// The provider on a broker that `text` names.
pub(super) fn broker(
    names: &Names<'_>,
    text: &Spanned<String>,
) -> Result<LocalName, ManifestError> {
    let name: LocalName = parsed(names.at, text)?;
    if names.providers.get(&name).is_some_and(|kind| kind.is_broker()) {
        return Ok(name);
    }
    let brokers = names.providers.iter().filter(|(_, kind)| kind.is_broker());
    let message = format!(
        "`{name}` is not a `wattle:messaging` provider with a `backend`; of those, the manifest \
         declares {}",
        listed(brokers.map(|(name, _)| *name))
    );
    Err(names.at.error(text.span(), message))
}

/// Parses the app's bridges. Messages for a broker are queued under a name that nothing else may use.
pub(super) fn bridges(
    names: &Names<'_>,
    raw: &RawManifest,
    subscriptions: &[SubscriptionSpec],
) -> Result<Vec<BridgeSpec>, ManifestError> {
    let mut all = Vec::new();
    let mut outlets: Vec<LocalName> = Vec::new();
    for raw in &raw.bridge {
        let spec = bridge(names, raw)?;
        if spec.direction == BridgeDirection::Out {
            outlets.push(outlet(names, raw, &spec.provider)?);
        }
        all.push(spec);
    }
    let brokers = names.providers.iter().filter(|(_, kind)| kind.is_broker());
    outlets.extend(brokers.map(|(name, _)| (*name).clone()));
    for (subscription, raw) in subscriptions.iter().zip(&raw.subscribe) {
        let group = &subscription.group;
        if outlets.contains(group) {
            let place = raw.group.as_ref().unwrap_or(&raw.component);
            let message = format!(
                "`{group}` is already the name of a broker's message queue: give this \
                 subscription another `group`"
            );
            return Err(names.at.error(place.span(), message));
        }
    }
    Ok(all)
}

fn bridge(names: &Names<'_>, raw: &RawBridge) -> Result<BridgeSpec, ManifestError> {
    let wrong = |place: Range<usize>| {
        let message = "expected either `from` or `to`, naming the broker's provider: the other end of a \
             [[bridge]] is always the mesh";
        Err(names.at.error(place, message))
    };
    let (named, direction) = match (&raw.from, &raw.to) {
        (Some(from), None) => (from, BridgeDirection::In),
        (None, Some(to)) => (to, BridgeDirection::Out),
        (Some(_), Some(to)) => return wrong(to.span()),
        (None, None) => return wrong(raw.subjects.span()),
    };
    let provider = broker(names, named)?;
    Ok(BridgeSpec { provider, direction, subjects: unbound_patterns(names.at, &raw.subjects)? })
}

/// The name of the queue for messages that bridges carry to `provider`.
fn outlet(
    names: &Names<'_>,
    raw: &RawBridge,
    provider: &LocalName,
) -> Result<LocalName, ManifestError> {
    let place = raw.to.as_ref().map_or(raw.subjects.span(), Spanned::span);
    let name = Outlet { provider, is_bridge: true }.name().map_err(|error| {
        let message =
            format!("can't derive a name for the message queue of this [[bridge]]: {error}");
        names.at.error(place.clone(), message)
    })?;
    if names.components.contains(&name) || names.providers.contains_key(&name) {
        let message = format!(
            "the message queue of this [[bridge]] needs the name `{name}`, which a component or provider \
             already has: rename it"
        );
        Err(names.at.error(place, message))
    } else {
        Ok(name)
    }
}

#[cfg(test)]
mod tests {
    use super::super::Manifest;
    use super::*;

    const SHOP: &str = r#"app = "shop"
[component.ledger]
wasm = "ledger.wasm"
[provider.own]
contract = "wattle:messaging"
subjects = [">"]
[provider.news]
contract = "wattle:messaging"
backend = "nats"
settings = { url = "nats://broker.example" }
"#;

    fn parse(rest: &str) -> Result<Manifest, String> {
        Manifest::parse("app.toml", &format!("{SHOP}{rest}")).map_err(|error| error.to_string())
    }

    #[test]
    fn subscriptions_and_bridges_name_a_broker() {
        let manifest = parse(
            r#"[[subscribe]]
component = "ledger"
from = "news"
subjects = ["orders.>"]
[[bridge]]
to = "news"
subjects = ["stock.>"]
[[bridge]]
from = "news"
subjects = ["prices.*"]
"#,
        )
        .unwrap();
        let news: LocalName = "news".parse().unwrap();
        assert_eq!(manifest.subscriptions[0].provider.as_ref(), Some(&news));
        let ways: Vec<_> = manifest.bridges.iter().map(|bridge| bridge.direction).collect();
        assert_eq!(ways, [BridgeDirection::Out, BridgeDirection::In]);
        assert!(manifest.bridges.iter().all(|bridge| bridge.provider == news));

        let alone = manifest.without_brokers();
        assert!(alone.bridges.is_empty() && alone.subscriptions[0].provider.is_none());
        assert!(alone.providers.values().all(|provider| !provider.kind.is_broker()));
    }

    #[test]
    fn an_unknown_broker_or_a_name_clash_with_one_is_reported_with_its_position() {
        let subscribe = "[[subscribe]]\ncomponent = \"ledger\"\nsubjects = [\"a\"]\n";
        for (rest, place, part) in [
            ("[[bridge]]\nsubjects = [\"a\"]\n".into(), "12:12", "either `from` or `to`"),
            (
                "[[bridge]]\nfrom = \"news\"\nto = \"news\"\nsubjects = [\"a\"]\n".into(),
                "13:6",
                "either `from` or `to`",
            ),
            ("[[bridge]]\nto = \"own\"\nsubjects = [\"a\"]\n".into(), "12:6", "declares `news`"),
            (
                "[[bridge]]\nto = \"news\"\nsubjects = [\"a/b\"]\n".into(),
                "13:13",
                "`/` is not allowed",
            ),
            (format!("{subscribe}group = \"news\"\n"), "14:9", "another `group`"),
            (
                format!(
                    "{subscribe}group = \"news-bridge\"\n[[bridge]]\nto = \"news\"\nsubjects = \
                     [\"a\"]\n"
                ),
                "14:9",
                "another `group`",
            ),
            (format!("{subscribe}from = \"own\"\n"), "14:8", "declares `news`"),
        ] {
            let error = parse(&rest).unwrap_err();
            assert!(
                error.contains(part) && error.contains(&format!("app.toml:{place}: ")),
                "{error}"
            );
        }
    }
}
