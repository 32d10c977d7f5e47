//! Parses messaging providers and subscriptions.

use std::collections::BTreeMap;

use super::ManifestProvider;
use super::bridge::broker;
use super::parse::{Names, parsed};
use super::position::{ManifestError, Text};
use super::raw::{RawManifest, RawProvider};
use super::retries;
use super::spanned::Spanned;
use crate::id::{CellName, ContractId, LocalName, SubjectPattern};
use crate::record::{LinkSpec, ProviderKind, SubscriptionSpec};

/// The maximum number of patterns in one subscription or provider.
const MAX_PATTERNS: usize = 100;

/// A provider's kind with the subjects that it is declared with.
pub(super) fn provider(
    at: Text<'_>,
    raw: &RawProvider,
    contract: &ContractId,
    kind: ProviderKind,
) -> Result<ProviderKind, ManifestError> {
    match (kind, &raw.subjects) {
        (ProviderKind::Messaging { .. }, Some(subjects)) => {
            Ok(ProviderKind::Messaging { subjects: patterns(at, subjects)? })
        }
        (ProviderKind::Messaging { .. }, None) => {
            let message = "expected `subjects`, the subjects that may be published to (`subjects = [\">\"]` \
                 for everything)";
            Err(at.error(raw.contract.span(), message))
        }
        (_, Some(subjects)) => {
            Err(at.error(subjects.span(), format!("`{contract}` has no `subjects`")))
        }
        (kind, None) => Ok(kind),
    }
}

/// Parses the app's subscriptions. A group has one component, so the recipient of a message is unambiguous.
pub(super) fn subscriptions(
    names: &Names<'_>,
    raw: &RawManifest,
) -> Result<Vec<SubscriptionSpec>, ManifestError> {
    let at = names.at;
    let mut all: Vec<SubscriptionSpec> = Vec::new();
    for raw_subscription in &raw.subscribe {
        let component = names.component(&raw_subscription.component)?;
        let named = raw_subscription.group.as_ref().unwrap_or(&raw.app);
        let group: LocalName = parsed(at, named)?;
        let taken = all.iter().find(|other| other.group == group && other.component != component);
        if let Some(other) = taken {
            let place = raw_subscription.group.as_ref().unwrap_or(&raw_subscription.component);
            let message = format!(
                "the messages of group `{group}` already go to `{}`; give `{component}` a group \
                 of its own: group = \"{component}\"",
                other.component
            );
            return Err(at.error(place.span(), message));
        }
        let subjects = unbound_patterns(at, &raw_subscription.subjects)?;
        let from = raw_subscription.from.as_ref();
        let provider = from.map(|from| broker(names, from)).transpose()?;
        let inbox = raw_subscription.inbox.as_ref().map(|name| parsed(at, name)).transpose()?;
        let retries = retries::parse(at, raw_subscription)?;
        if let Some(earlier) = all.iter().find(|other| other.group == group) {
            retries::check_same(at, raw_subscription, retries, earlier)?;
        }
        all.push(SubscriptionSpec { component, subjects, group, provider, inbox, retries });
    }
    Ok(all)
}

/// Checks that `{site}` appears only where the receiver can verify it.
pub(super) fn check_site_bound(
    at: Text<'_>,
    raw: &RawManifest,
    providers: &BTreeMap<LocalName, ManifestProvider>,
    links: &[LinkSpec],
) -> Result<(), ManifestError> {
    for (raw, link) in raw.link.iter().zip(links) {
        if let Some(subjects) = raw.subjects.as_ref().filter(|_| !providers.contains_key(&link.to))
        {
            unbound_patterns(at, subjects)?;
        }
    }

    for (name, provider) in &raw.provider {
        let Some(outbox) = &provider.outbox else { continue };
        let name: LocalName = parsed(at, name)?;
        let store: LocalName = parsed(at, outbox)?;

        let provided = providers.get(&name).into_iter().flat_map(|it| it.kind.subjects());
        let linked = links.iter().filter(|link| link.to == name);
        let mut subjects = provided.chain(linked.flat_map(|link| &link.options.grant.subjects));
        let per = providers.get(&store).and_then(|it| it.per.as_deref());
        if per != Some(CellName::LABEL) && subjects.any(SubjectPattern::is_site_bound) {
            let message = format!(
                "`{name}` has subjects with `{{site}}`, and a row of a shared database does not prove \
                 its site: give `{store}` per = \"cell\", or write `*` for `{{site}}`"
            );
            return Err(at.error(outbox.span(), message));
        }
    }
    Ok(())
}

/// Parses subjects that may not have `{site}`.
pub(super) fn unbound_patterns(
    at: Text<'_>,
    raw: &Spanned<Vec<Spanned<String>>>,
) -> Result<Vec<SubjectPattern>, ManifestError> {
    let all = patterns(at, raw)?;
    let Some(bound) = all.iter().find(|pattern| pattern.is_site_bound()) else { return Ok(all) };

    let message = format!(
        "`{{site}}` is only for the subjects of a provider, or of a link to one: write `{}` here",
        bound.for_any_site()
    );
    Err(at.error(raw.span(), message))
}

fn patterns(
    at: Text<'_>,
    raw: &Spanned<Vec<Spanned<String>>>,
) -> Result<Vec<SubjectPattern>, ManifestError> {
    let texts = raw.get_ref();
    if texts.is_empty() || texts.len() > MAX_PATTERNS {
        let message = format!("expected 1 to {MAX_PATTERNS} subjects");
        return Err(at.error(raw.span(), message));
    }
    texts.iter().map(|text| parsed(at, text)).collect()
}

#[cfg(test)]
mod tests {
    use super::super::Manifest;
    use super::*;

    const SHOP: &str = r#"app = "shop"

[component.basket]
wasm = "basket.wasm"

[component.ledger]
wasm = "ledger.wasm"

[provider.news]
contract = "wattle:messaging"
subjects = ["orders.>"]

[[link]]
from = "basket"
contract = "wattle:messaging"
to = "news"

[[subscribe]]
component = "ledger"
subjects = ["orders.*.placed", "stock.>"]

[[subscribe]]
component = "basket"
subjects = ["orders.>"]
group = "watchers"
"#;

    fn error(from: &str, to: &str) -> (usize, usize, String) {
        assert!(SHOP.contains(from), "{from}");
        let text = SHOP.replacen(from, to, 1);
        let error = Manifest::parse("app.toml", &text).unwrap_err();
        (error.line, error.column, error.message)
    }

    #[test]
    fn subscriptions_and_publishers_are_read() {
        let manifest = Manifest::parse("app.toml", SHOP).unwrap();
        let [ledger, basket] = manifest.subscriptions.as_slice() else { panic!("two") };
        assert_eq!((ledger.component.as_str(), ledger.group.as_str()), ("ledger", "shop"));
        assert!(ledger.matches(&"orders.eu.placed".parse().unwrap()));
        assert!(!ledger.matches(&"orders.eu.gone".parse().unwrap()));
        assert_eq!(basket.group.as_str(), "watchers");
        let news = manifest.providers.values().next().unwrap();
        let subjects = vec!["orders.>".parse().unwrap()];
        assert_eq!(news.kind, ProviderKind::Messaging { subjects });
    }

    #[test]
    fn errors_are_reported_with_their_position() {
        let (line, column, message) = error("\"stock.>\"", "\"stock.>.x\"");
        assert_eq!((line, column), (20, 32), "{message}");
        assert!(message.contains("only at the end"), "{message}");

        let (line, _, message) = error("component = \"ledger\"", "component = \"till\"");
        assert!(line == 19 && message.contains("no component is called `till`"), "{message}");

        let (line, column, message) = error("\ngroup = \"watchers\"", "");
        assert_eq!((line, column), (23, 13), "{message}");
        assert!(message.contains("group = \"basket\""), "{message}");

        let (line, _, message) = error("subjects = [\"orders.>\"]\n\n[[link]]", "\n[[link]]");
        assert!(line == 10 && message.contains("subjects = [\">\"]"), "{message}");

        let (line, _, message) =
            error("\"wattle:messaging\"\nsubjects", "\"wasi:keyvalue\"\nsubjects");
        assert!(line == 11 && message.contains("has no `subjects`"), "{message}");

        let (line, _, message) = error("[\"orders.*.placed\", \"stock.>\"]", "[]");
        assert!(line == 20 && message.contains("1 to 100"), "{message}");
    }
}
