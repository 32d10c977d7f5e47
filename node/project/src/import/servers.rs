//! Providers for the Redis and PostgreSQL servers that an app already uses.

use std::collections::BTreeMap;

use url::Url;
use wattle_contracts::id::LocalName;
use wattle_contracts::record::{Backend, ProviderKind};

use super::{Draft, ImportError};

/// Declares a key-value store whose keys are in Redis, after `prefix`.
pub(super) fn redis(
    draft: &mut Draft,
    name: &str,
    address: &str,
    prefix: &str,
) -> Result<LocalName, ImportError> {
    let scheme = if address.contains("://") { "" } else { "redis://" };
    // Examples use Redis's listen address to mean the local machine.
    let address = format!("{scheme}{address}").replace("//0.0.0.0", "//127.0.0.1");
    let mut url = Url::parse(&address)
        .map_err(|why| ImportError::Unreadable(format!("the URL of `{name}`"), why.to_string()))?;
    let has_password = take_password(&mut url);
    let settings = [("url".into(), url.into()), ("prefix".into(), prefix.into())];
    let name = draft.provider(name, backend("wasi:keyvalue", "redis", settings.into()))?;
    if has_password {
        draft.note_secret(&name, "password");
    }
    Ok(name)
}

/// Declares an SQL provider on PostgreSQL.
pub(super) fn postgres(
    draft: &mut Draft,
    name: &str,
    mut url: Option<Url>,
) -> Result<LocalName, ImportError> {
    let has_password = url.as_mut().is_some_and(take_password);
    let is_complete = url.as_ref().is_some_and(|url| !url.username().is_empty());
    let settings = url.map(|url| ("url".into(), url.into())).into_iter().collect();
    let name = draft.provider(name, backend("wattle:sql", "postgres", settings))?;
    if !is_complete {
        draft.note(&name, "complete its `settings`: url = \"postgres://USER@HOST/DATABASE\"");
    }
    if has_password || !is_complete {
        draft.note_secret(&name, "password");
    }
    Ok(name)
}

/// Parses a PostgreSQL connection string: a URL, or unquoted pairs such as `host=db user=shop`.
pub(super) fn postgres_address(text: &str) -> Option<Url> {
    if text.starts_with("postgres://") || text.starts_with("postgresql://") {
        return Url::parse(text).ok();
    }
    let pairs = text.split_whitespace().map(|pair| pair.split_once('='));
    let pairs: BTreeMap<_, _> = pairs.collect::<Option<_>>()?;
    (pairs.contains_key("user") && !text.contains(['\'', '\\'])).then(|| postgres_url(pairs))?
}

/// Builds a URL from libpq's parameters.
pub(super) fn postgres_url(mut parameters: BTreeMap<&str, &str>) -> Option<Url> {
    let mut url = Url::parse(&format!("postgres://{}", parameters.remove("host")?)).ok()?;
    for (key, value) in parameters {
        match key {
            "user" => url.set_username(value).ok()?,
            "password" => url.set_password(Some(value)).ok()?,
            "port" => url.set_port(Some(value.parse().ok()?)).ok()?,
            "dbname" => url.set_path(&format!("/{value}")),
            _ => drop(url.query_pairs_mut().append_pair(key, value)),
        }
    }
    Some(url)
}

/// Removes the password from a URL, and returns whether it had one.
fn take_password(url: &mut Url) -> bool {
    let (passwords, others): (Vec<_>, Vec<_>) =
        url.query_pairs().into_owned().partition(|(key, _)| key == "password");
    if !passwords.is_empty() {
        url.query_pairs_mut().clear().extend_pairs(others);
    }
    (url.password().is_some() && url.set_password(None).is_ok()) || !passwords.is_empty()
}

fn backend(contract: &str, name: &str, settings: BTreeMap<String, String>) -> ProviderKind {
    let (contract, name) = (contract.into(), name.into());
    ProviderKind::Backend(Box::new(Backend { contract, name, settings, secrets: BTreeMap::new() }))
}
