//! Maps wasmCloud's providers to Wattle's.

use std::collections::BTreeMap;

use url::Url;
use wattle_contracts::id::{LinkName, LocalName};
use wattle_contracts::record::Grant;

use crate::import::{Draft, ImportError, servers};

/// A link from a component to a provider.
pub(super) struct ToProvider<'a> {
    pub(super) from: &'a LocalName,
    pub(super) name: LinkName,
    pub(super) target: LocalName,
    /// The provider's image reference.
    pub(super) image: &'a str,
    pub(super) contract: String,
    /// The settings of the provider and the link, with keys in lower case.
    pub(super) settings: BTreeMap<String, String>,
}

/// Declares the equivalent Wattle provider, and links the component to it.
pub(super) fn link(draft: &mut Draft, link: ToProvider<'_>) -> Result<(), ImportError> {
    let ToProvider { from, name, target, image, contract, settings } = link;
    let target = target.as_str();
    let provider = match contract.as_str() {
        "wasi:http" => return draft.internet(from, ["*".into()].into()),
        "wasi:keyvalue" if image.contains("redis") => {
            let url = settings.get("url").map_or("127.0.0.1:6379", String::as_str);
            // wasmCloud 1 stores keys under their own names, whatever the bucket.
            let provider = servers::redis(draft, target, url, "")?;
            if !settings.contains_key("url") {
                draft.note(&provider, format!("this file has no URL for it, so it uses {url}"));
            }
            draft.note_keys(format!("provider `{provider}`"), &settings, &["url"]);
            provider
        }
        "wasi:keyvalue" | "wasi:blobstore" => draft.store(target, &contract)?,
        "wasmcloud:messaging" => draft.messages(target)?,
        "wasmcloud:postgres" => {
            let provider = servers::postgres(draft, target, postgres_url(&settings))?;
            draft.note_secret(&provider, "password");
            provider
        }
        _ => {
            draft.note(
                from,
                format!("its link of `{contract}` is left out: nodes have no adapter for that"),
            );
            return Ok(());
        }
    };
    draft.named_link(from, name, provider, Grant::default())
}

fn postgres_url(settings: &BTreeMap<String, String>) -> Option<Url> {
    let part = |name: &str| settings.get(&format!("postgres_{name}")).map(String::as_str);
    let has_tls = part("tls_required")
        .is_some_and(|text| ["true", "yes"].contains(&text.to_lowercase().as_str()));
    let keys = [("host", "host"), ("port", "port"), ("user", "username"), ("dbname", "database")];
    let parameters = keys.into_iter().filter_map(|(key, name)| Some((key, part(name)?)));
    servers::postgres_url(parameters.chain(has_tls.then_some(("sslmode", "require"))).collect())
}
