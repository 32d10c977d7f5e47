//! Detects providers of different apps whose settings name the same data on a server.

use std::collections::BTreeSet;

use wattle_contracts::id::{AppName, ComponentId, LocalName};
use wattle_contracts::record::{App, Backend, ProviderKind};

use crate::catalog::CatalogEntry;

/// Ports that a URL may leave out.
const DEFAULT_PORTS: [&str; 9] =
    [":80", ":443", ":1883", ":4222", ":5432", ":6379", ":8883", ":5671", ":5672"];

/// The location of a provider's data, as far as its manifest shows it.
pub(crate) struct Location {
    /// Empty if the manifest names no server: it may be a secret.
    servers: BTreeSet<String>,
    /// The name within the server. Empty if the provider uses the whole server or database.
    name: String,
    consequence: &'static str,
    remedy: &'static str,
}

/// Finds the data of a provider; `None` if its default prefix or name, which contains the app, keeps that apart.
pub(crate) type Locate = fn(&DeclaredBackend<'_>) -> Option<Location>;

/// The backend of a provider, as its app declares it.
pub(crate) struct DeclaredBackend<'a> {
    app: &'a AppName,
    name: &'a LocalName,
    backend: &'a Backend,
}

impl DeclaredBackend<'_> {
    pub(crate) fn setting(&self, name: &str) -> Option<&str> {
        self.backend.settings.get(name).map(String::as_str)
    }

    /// Replaces the placeholders in a prefix.
    pub(crate) fn expand(&self, prefix: &str) -> String {
        prefix.replace("{app}", self.app.as_str()).replace("{provider}", self.name.as_str())
    }

    /// The data `name` on the servers in the setting `url`.
    pub(crate) fn at(
        &self,
        url: &str,
        name: String,
        consequence: &'static str,
        remedy: &'static str,
    ) -> Location {
        let servers = self.setting(url).map(servers).unwrap_or_default();
        Location { servers, name, consequence, remedy }
    }
}

/// A warning for each provider of the `declared` apps that shares data with one of the `providers` of `app`.
pub fn shared_data_warnings<'a, 'd>(
    app: &AppName,
    providers: impl IntoIterator<Item = (&'a LocalName, &'a ProviderKind)>,
    declared: impl IntoIterator<Item = &'d App>,
) -> Vec<String> {
    let others = declared.into_iter().filter(|other| other.name != *app).flat_map(|other| {
        other.providers.iter().filter_map(|(name, spec)| located(&other.name, name, &spec.kind))
    });
    let others: Vec<_> = others.collect();
    let mut warnings = Vec::new();
    for (name, kind) in providers {
        let Some((id, backend, here)) = located(app, name, kind) else { continue };
        for (other, other_backend, there) in &others {
            let is_same_kind =
                backend.contract == other_backend.contract && backend.name == other_backend.name;
            if !is_same_kind || here.name != there.name {
                continue;
            }
            let is_unknown = here.servers.is_empty() || there.servers.is_empty();
            let condition = if !here.servers.is_disjoint(&there.servers) {
                ""
            } else if is_unknown && !here.name.is_empty() {
                " if they use the same server"
            } else {
                continue;
            };
            let Location { consequence, remedy, .. } = here;
            warnings.push(format!(
                "`{id}` and `{other}` {consequence}{condition}; unless that is intended, {remedy}"
            ));
        }
    }
    warnings
}

/// Whether providers of other apps can share data with this one.
pub fn can_share_data(app: &AppName, name: &LocalName, kind: &ProviderKind) -> bool {
    located(app, name, kind).is_some()
}

fn located<'k>(
    app: &AppName,
    name: &LocalName,
    kind: &'k ProviderKind,
) -> Option<(ComponentId, &'k Backend, Location)> {
    let ProviderKind::Backend(backend) = kind else { return None };
    let locate = CatalogEntry::of(backend)?.locate?;
    let location = locate(&DeclaredBackend { app, name, backend })?;
    Some((ComponentId::new(app.clone(), name.clone()), &**backend, location))
}

/// Normalizes a URL or a list of URLs to a set of `host[:port]/database`.
fn servers(urls: &str) -> BTreeSet<String> {
    let urls = urls.split('?').next().unwrap_or_default();
    let addresses = urls.split(',').map(|url| url.split_once("://").map_or(url, |(_, rest)| rest));
    let addresses: Vec<(&str, &str)> =
        addresses.map(|address| address.split_once('/').unwrap_or((address, ""))).collect();
    // PostgreSQL names the database once, after the last host, and by default after the user.
    let user = addresses.first().and_then(|(host, _)| host.split_once('@'));
    let default = user.filter(|_| urls.starts_with("postgres")).map_or("", |(user, _)| user);
    let database = match addresses.last().map(|(_, path)| path.trim_end_matches('/')) {
        None | Some("" | "0") => default,
        Some(database) => database,
    };
    let server = |(host, _): &(&str, &str)| {
        let host = host.rsplit('@').next().unwrap_or_default().trim();
        let bare = DEFAULT_PORTS.iter().find_map(|port| host.strip_suffix(port));
        format!("{}/{database}", bare.unwrap_or(host).to_ascii_lowercase())
    };
    addresses.iter().map(server).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn spellings_of_one_server_are_equal() {
        for (one, other, is_same) in [
            ("redis://cache", "rediss://ann@Cache:6379/0", true),
            ("redis://cache", "redis://cache/1", false),
            ("redis://cache", "redis://cache:6380", false),
            ("nats://a, nats://b", "tls://b:4222", true),
            ("postgres://shop@db", "postgresql://ann@a,db:5432/shop?sslmode=require", true),
            ("postgres://shop@db", "postgres://ann@db", false),
            ("https://s3.example/", "https://s3.example:443", true),
        ] {
            assert_eq!(!servers(one).is_disjoint(&servers(other)), is_same, "{one} and {other}");
        }
    }

    proptest! {
        #[test]
        fn any_text_names_a_server(urls in "[a-z0:/@,?é ]{0,24}") {
            prop_assert!(!servers(&urls).is_empty());
        }
    }
}
