//! Checks `outbox` of a messaging provider and `inbox` of a subscription.

use super::parse::{Names, listed, parsed};
use super::position::ManifestError;
use super::raw::RawManifest;
use super::spanned::Spanned;
use crate::id::LocalName;
use crate::record::{LinkSpec, ProviderKind, SubscriptionSpec};

pub(super) fn check(
    names: &Names<'_>,
    raw: &RawManifest,
    links: &[LinkSpec],
    subscriptions: &[SubscriptionSpec],
) -> Result<(), ManifestError> {
    let at = names.at;
    for (name, provider) in &raw.provider {
        let Some(outbox) = &provider.outbox else { continue };
        let kind = names.providers.get(&parsed::<LocalName>(at, name)?);
        if !kind.is_some_and(|kind| kind.is_messaging()) {
            let why = "only a provider of `wattle:messaging` has an `outbox`";
            return Err(at.error(outbox.span(), why));
        }
        database(names, outbox)?;
    }
    for (raw, subscription) in raw.subscribe.iter().zip(subscriptions) {
        let Some(text) = &raw.inbox else { continue };
        let (inbox, SubscriptionSpec { component, group, .. }) =
            (database(names, text)?, subscription);
        if !links.iter().any(|link| link.from == *component && link.to == inbox) {
            let why = format!("`{component}` has no link to `{inbox}`: add it to its `uses`");
            return Err(at.error(text.span(), why));
        }
        let mut of_group = subscriptions.iter().filter(|other| other.group == *group);
        if of_group.any(|other| other.inbox != subscription.inbox) {
            let why = format!(
                "all subscriptions of the group `{group}` must have the same `inbox`: set it in \
                 each, or give this one a `group` of its own"
            );
            return Err(at.error(text.span(), why));
        }
    }
    Ok(())
}

/// Parses the name of an embedded SQL provider. Its transactions commit in the order in which they begin, and one node serves it.
fn database(names: &Names<'_>, text: &Spanned<String>) -> Result<LocalName, ManifestError> {
    let name: LocalName = parsed(names.at, text)?;
    let fits = |kind: &ProviderKind| kind.is_sql() && kind.is_stateful();
    if names.providers.get(&name).is_some_and(|kind| fits(kind)) {
        return Ok(name);
    }
    let databases = names.providers.iter().filter(|(_, kind)| fits(kind));
    let why = format!(
        "`{name}` is not a `wattle:sql` provider on the embedded SQLite; of those, the manifest \
         declares {}",
        listed(databases.map(|(name, _)| *name))
    );
    Err(names.at.error(text.span(), why))
}

#[cfg(test)]
mod tests {
    use crate::manifest::Manifest;

    const CHAIN: &str = r#"app = "chain"
[component.till]
wasm = "till.wasm"
uses = ["shop", "sales"]
[provider.shop]
contract = "wattle:sql"
[provider.sales]
contract = "wattle:messaging"
subjects = ["sales.>"]
outbox = "shop"
[[subscribe]]
component = "till"
subjects = ["prices"]
inbox = "shop"
"#;

    #[test]
    fn an_outbox_and_an_inbox_are_read_and_written() {
        let written = Manifest::parse("app.toml", CHAIN).unwrap().to_string();
        assert!(written.contains("outbox = \"shop\"\n") && written.contains("inbox = \"shop\"\n"));
    }

    #[test]
    fn both_need_an_embedded_database() {
        let second = "inbox = \"shop\"\n[[subscribe]]\ncomponent = \"till\"\nsubjects = [\"a\"]";
        for (from, to, expected) in [
            ("outbox = \"shop\"", "outbox = \"sales\"", "10:10: `sales` is not a `wattle:sql`"),
            ("inbox = \"shop\"", "inbox = \"books\"", "the manifest declares `shop`"),
            ("sql\"", "sql\"\nbackend = \"postgres\"", "on the embedded SQLite"),
            ("sql\"", "sql\"\noutbox = \"shop\"", "only a provider of `wattle:messaging`"),
            ("[\"shop\", ", "[", "`till` has no link to `shop`"),
            ("inbox = \"shop\"", second, "must have the same `inbox`"),
        ] {
            let error = Manifest::parse("app.toml", &CHAIN.replace(from, to)).unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
}
