//! Parses the grant of a link.

use std::ops::Range;

use super::parse::parsed;
use super::position::{ManifestError, Text};
use super::quantities::size;
use super::raw::RawLink;
use super::site;
use super::spanned::Spanned;
use crate::record::{Grant, ProviderKind, Rule, SiteInputs};

type Texts = Spanned<Vec<Spanned<String>>>;

/// The grant of a link to the provider of the kind `to`, or to a component.
pub(super) fn grant(
    at: Text<'_>,
    raw: &RawLink,
    to: Option<&ProviderKind>,
) -> Result<Grant, ManifestError> {
    let subjects = match &raw.subjects {
        Some(subjects) => {
            check_not_empty(at, subjects, "subjects")?;
            subjects.get_ref().iter().map(|text| parsed(at, text)).collect::<Result<_, _>>()?
        }
        None => Vec::new(),
    };
    let hosts = match &raw.hosts {
        Some(hosts) => {
            check_not_empty(at, hosts, "hosts")?;
            site::literals(at, hosts)?.iter().map(|host| host.get_ref().clone()).collect()
        }
        None => Vec::new(),
    };
    let grant = Grant {
        functions: texts(at, raw.functions.as_ref(), "functions")?,
        buckets: texts(at, raw.buckets.as_ref(), "buckets")?,
        keys: texts(at, raw.keys.as_ref(), "keys")?,
        hosts,
        methods: texts(at, raw.methods.as_ref(), "methods")?,
        subjects,
        calls_per_second: raw.calls_per_second.as_ref().map(|rate| *rate.get_ref()),
        bytes_per_second: bytes(at, raw.bytes_per_second.as_ref())?,
        bytes_per_call: bytes(at, raw.bytes_per_call.as_ref())?,
        databases: texts(at, raw.databases.as_ref(), "databases")?,
        containers: texts(at, raw.containers.as_ref(), "containers")?,
        unknown: Vec::new(),
    };

    // The hosts that sites supply count like the others.
    let mut filled = grant.clone();
    let host_count = raw.hosts.as_ref().map_or(0, |hosts| hosts.get_ref().len());
    filled.hosts.resize(host_count, SiteInputs::NO_HOST.to_owned());
    let checked = filled.check_for(to).and_then(|()| filled.check());
    checked.map_err(|error| at.error(place(raw, error.rule()), error))?;
    Ok(grant)
}

/// The position of a rule in a link.
fn place(raw: &RawLink, rule: Rule) -> Range<usize> {
    let list = |texts: &Option<Texts>| texts.as_ref().map(Spanned::span);
    let size = |text: &Option<Spanned<String>>| text.as_ref().map(Spanned::span);
    let place = match rule {
        Rule::Function => list(&raw.functions),
        Rule::Bucket => list(&raw.buckets),
        Rule::KeyPrefix => list(&raw.keys),
        Rule::Host => raw.hosts.as_ref().map(Spanned::span),
        Rule::Method => list(&raw.methods),
        Rule::Subject => list(&raw.subjects),
        Rule::Database => list(&raw.databases),
        Rule::Container => list(&raw.containers),
        Rule::CallsPerSecond => raw.calls_per_second.as_ref().map(Spanned::span),
        Rule::BytesPerSecond => size(&raw.bytes_per_second),
        Rule::BytesPerCall => size(&raw.bytes_per_call),
        _ => None,
    };
    place.unwrap_or_else(|| raw.contract.span())
}

fn texts(at: Text<'_>, raw: Option<&Texts>, what: &str) -> Result<Vec<String>, ManifestError> {
    let Some(raw) = raw else { return Ok(Vec::new()) };
    check_not_empty(at, raw, what)?;
    Ok(raw.get_ref().iter().map(|text| text.get_ref().clone()).collect())
}

/// Rejects an empty list, which could be read as granting either nothing or everything.
fn check_not_empty<T>(
    at: Text<'_>,
    raw: &Spanned<Vec<T>>,
    what: &str,
) -> Result<(), ManifestError> {
    if raw.get_ref().is_empty() {
        let why = format!("`{what}` is empty: leave it out to grant all of them");
        Err(at.error(raw.span(), why))
    } else {
        Ok(())
    }
}

fn bytes(at: Text<'_>, raw: Option<&Spanned<String>>) -> Result<Option<u64>, ManifestError> {
    raw.map(|text| size(at, text)).transpose()
}

#[cfg(test)]
mod tests {
    use crate::manifest::Manifest;

    const APP: &str = r#"app = "shop"
[component.basket]
wasm = "basket.wasm"
[component.pricing]
wasm = "pricing.wasm"
[provider.store]
contract = "wasi:keyvalue"
[provider.web]
contract = "wasi:http/outgoing-handler"
hosts = ["*"]
[provider.news]
contract = "wattle:messaging"
subjects = [">"]
[provider.orders]
contract = "wattle:sql"
[[link]]
from = "basket"
"#;

    fn parse(link: &str) -> Result<Manifest, String> {
        Manifest::parse("app.toml", &format!("{APP}{link}")).map_err(|error| error.to_string())
    }

    #[test]
    fn a_link_declares_its_grant() {
        let store = parse(
            r#"contract = "wasi:keyvalue"
to = "store"
functions = ["get", "set"]
buckets = ["carts"]
keys = ["eu/"]
calls_per_second = 50
bytes_per_second = "64KiB"
bytes_per_call = "500B"
"#,
        )
        .unwrap();
        let grant = &store.links[0].options.grant;
        assert_eq!((grant.functions.len(), grant.buckets[0].as_str()), (2, "carts"));
        assert_eq!((grant.keys[0].as_str(), grant.calls_per_second), ("eu/", Some(50)));
        assert_eq!((grant.bytes_per_second, grant.bytes_per_call), (Some(65_536), Some(500)));
        let web = r#"contract = "wasi:http/outgoing-handler"
to = "web"
hosts = ["api.example.com"]
methods = ["GET", "HEAD"]
"#;
        assert_eq!(parse(web).unwrap().links[0].options.grant.methods, ["GET", "HEAD"]);
        // A link to a component that serves such a contract takes the same grants.
        let cache = "contract = \"wasi:keyvalue\"\nto = \"pricing\"\nkeys = [\"eu/\"]\n";
        assert_eq!(parse(cache).unwrap().links[0].options.grant.keys, ["eu/"]);
        let news = "contract = \"wattle:messaging\"\nto = \"news\"\nsubjects = [\"orders.>\"]\n";
        assert_eq!(parse(news).unwrap().links[0].options.grant.subjects.len(), 1);
        let orders = "contract = \"wattle:sql\"\nto = \"orders\"\ndatabases = [\"default\"]\n";
        assert_eq!(parse(orders).unwrap().links[0].options.grant.databases, ["default"]);
        let photos = "contract = \"wasi:blobstore\"\nto = \"orders\"\ncontainers = [\"photos\"]\n";
        let text = format!("{}{photos}", APP.replace("wattle:sql", "wasi:blobstore"));
        let photos = Manifest::parse("app.toml", &text).unwrap();
        assert_eq!(photos.links[0].options.grant.containers, ["photos"]);
    }

    #[test]
    fn an_invalid_grant_is_reported_with_its_position() {
        let pricing = "contract = \"example:shop/pricing\"\nto = \"pricing\"\n";
        let store = "contract = \"wasi:keyvalue\"\nto = \"store\"\n";
        let web = "contract = \"wasi:http/outgoing-handler\"\nto = \"web\"\n";
        for (link, line, place, part) in [
            (pricing, "functions = []", 13, "is empty"),
            (pricing, "functions = [\"a#b\"]", 13, "not the name of a function"),
            (pricing, "keys = [\"eu/\"]", 8, "a component, which has no `keys`"),
            (pricing, "calls_per_second = 0", 20, "at least 1"),
            (store, "functions = [\"got\"]", 13, "no function `got`; it has `open`, `get`"),
            (store, "hosts = [\"a\"]", 9, "`wasi:keyvalue`, which has no `hosts`"),
            (store, "bytes_per_call = \"many\"", 18, "expected a size"),
            (store, "databases = [\"a\"]", 13, "`wasi:keyvalue`, which has no `databases`"),
            (store, "containers = [\"a\"]", 14, "`wasi:keyvalue`, which has no `containers`"),
            (web, "methods = [\"get\"]", 11, "upper-case"),
            (web, "bytes_per_second = \"1KiB\"", 20, "streamed"),
        ] {
            let error = parse(&format!("{link}{line}\n")).unwrap_err();
            assert!(error.contains(part), "{error}");
            assert!(error.contains(&format!("app.toml:20:{place}: ")), "{error}");
        }
    }
}
