//! Converts a Spin component's allowed hosts and key-value stores to links.

use std::collections::BTreeSet;

use url::Url;
use wattle_contracts::id::{ConfigName, LocalName};
use wattle_contracts::record::{Grant, LinkSpec};

use super::push_new;
use super::schema::Component;
use super::variables::Variables;
use crate::import::host::AllowedHost;
use crate::import::{Draft, ImportError, servers};

/// The bucket in which the adapter for `fermyon:spin/redis` has its keys.
const REDIS_BUCKET: &str = "redis";

const POSTGRES_PORT: u16 = 5432;

/// The access of one component, collected from its allowed hosts.
struct Access<'a> {
    draft: &'a mut Draft,
    from: &'a LocalName,
    /// Its variables and environment, which usually have the addresses of its servers.
    values: Vec<String>,
    http: BTreeSet<String>,
    sockets: Vec<(String, String)>,
    buckets: Vec<String>,
}

/// Links a component whose configuration, and whose app's routes, have been converted.
pub(super) fn link(
    draft: &mut Draft,
    from: &LocalName,
    component: &Component,
    variables: &Variables,
) -> Result<(), ImportError> {
    let values = draft.component(from)?.config.values().cloned().collect();
    let buckets = component.key_value_stores.clone();
    let mut access =
        Access { draft, from, values, buckets, http: BTreeSet::new(), sockets: Vec::new() };
    for entry in component.allowed_outbound_hosts.iter().chain(&component.allowed_http_hosts) {
        match variables.expand(entry) {
            Ok(entry) if entry.is_empty() => {}
            Ok(entry) => access.allow(&entry)?,
            Err(why) => access.draft.note(from, format!("the host `{entry}` is left out: {why}")),
        }
    }
    let Access { draft, http, sockets, buckets, .. } = access;
    draft.internet(from, http)?;
    draft.sockets(from, sockets)?;
    if buckets.is_empty() {
        return Ok(());
    }
    let store = draft.store("store", "wasi:keyvalue")?;
    draft.link(from, store, Grant { buckets, ..Grant::default() })
}

impl Access<'_> {
    fn allow(&mut self, entry: &str) -> Result<(), ImportError> {
        let allowed = AllowedHost::new(entry);
        let AllowedHost { scheme, host, port } = allowed;
        if matches!(host, "self" | "self.alt") || host.ends_with(".spin.internal") {
            if !self.own_app(host) {
                self.left_out(entry, "the app has no such HTTP component");
            }
            return Ok(());
        }
        let is_http = matches!(scheme, "http" | "https" | "*");
        if is_http {
            match allowed.for_http() {
                Ok(hosts) => self.http.extend(hosts),
                Err(why) => self.left_out(entry, why),
            }
            if host == "*" {
                self.own_app(host);
            } else if port == "*" {
                self.draft.note(
                    self.from,
                    format!(
                        "`{entry}` allows HTTP on ports 80 and 443 only: add others to `hosts`"
                    ),
                );
            }
        }
        let is_socket = matches!(scheme, "tcp" | "udp" | "*");
        if is_socket {
            match allowed.for_sockets() {
                Ok(hosts) => self.sockets.extend(hosts.into_iter().map(|one| (one, scheme.into()))),
                Err(why) => self.left_out(entry, why),
            }
        }
        let is_postgres = self.postgres(&allowed)?;
        let is_redis = self.is_for(&allowed, "redis", 6379);
        if is_redis {
            push_new(&mut self.buckets, REDIS_BUCKET.into());
            self.draft.note(self.from, format!("instead of Redis at `{entry}` it uses the app's store: to keep its keys in Redis, \
                     give that provider the backend `redis`, with prefix = \"\""));
        }
        if is_redis || self.is_for(&allowed, "mqtt", 1883) {
            let messages = self.draft.messages("messages")?;
            self.draft.link(self.from, messages, Grant::default())?;
        } else if !(is_http || is_socket || is_postgres) {
            self.left_out(entry, format!("nodes have no provider for `{scheme}`"));
        } else if (scheme, port) == ("*", "*") && !is_postgres {
            self.draft.note(
                self.from,
                format!(
                    "`{entry}` allows HTTP and sockets: Redis, MQTT and PostgreSQL each need a link"
                ),
            );
        }
        Ok(())
    }

    /// Links the app's HTTP components that `host` stands for, and returns whether there are any.
    fn own_app(&mut self, host: &str) -> bool {
        let wanted = host.trim_end_matches(".spin.internal");
        let named = self.draft.name_of(wanted).ok();
        let manifest = &self.draft.manifest;
        let is_wanted = |name: &&LocalName| match wanted {
            "*" => true,
            "self" | "self.alt" => manifest.http.iter().any(|route| route.component == **name),
            _ => named.as_ref() == Some(name),
        };
        let all = manifest.components.iter();
        let http = all.filter(|(_, one)| one.config.contains_key(ConfigName::SPIN_ROUTES));
        let targets: Vec<_> = http.map(|(name, _)| name).filter(is_wanted).cloned().collect();
        for to in &targets {
            self.draft.add_link(LinkSpec::requests(self.from.clone(), to.clone()));
        }
        !targets.is_empty()
    }

    /// Links the PostgreSQL servers that the entry allows, and returns whether there are any.
    fn postgres(&mut self, allowed: &AllowedHost<'_>) -> Result<bool, ImportError> {
        if allowed.scheme != "*" && !allowed.scheme.starts_with("postgres") {
            return Ok(false);
        }
        let addresses = self.values.iter().filter_map(|value| servers::postgres_address(value));
        let mut urls: Vec<_> =
            addresses.filter(|url| covers(allowed, url, POSTGRES_PORT)).map(Some).collect();
        if urls.is_empty() && self.is_for(allowed, "postgres", POSTGRES_PORT) {
            let port = allowed.port.parse().unwrap_or(POSTGRES_PORT);
            let url = Url::parse(&format!("postgres://{}:{port}", allowed.host)).ok();
            urls.push(url.filter(|_| !allowed.host.contains('*')));
        }
        for url in &urls {
            let provider = servers::postgres(self.draft, "postgres", url.clone())?;
            // Of several SQL links, a database is opened through the one with its name.
            let mut links = self.draft.manifest.links.iter().filter(|link| link.from == *self.from);
            let has_other =
                links.any(|link| link.contract.to_string() == "wattle:sql" && link.to != provider);
            let name = url.as_ref().and_then(|url| url.path().trim_start_matches('/').parse().ok());
            let name = name.filter(|_| has_other).unwrap_or_default();
            self.draft.named_link(self.from, name, provider, Grant::default())?;
        }
        Ok(!urls.is_empty())
    }

    /// Whether an entry is meant for a protocol: by its scheme, its port, or an address in the configuration.
    fn is_for(&self, allowed: &AllowedHost<'_>, protocol: &str, port: u16) -> bool {
        let mut urls = self.values.iter().filter_map(|value| Url::parse(value).ok());
        let is_used =
            urls.any(|url| url.scheme().starts_with(protocol) && covers(allowed, &url, port));
        allowed.scheme.starts_with(protocol)
            || allowed.scheme == "*" && (is_used || allowed.port.parse() == Ok(port))
    }

    fn left_out(&mut self, entry: &str, why: impl std::fmt::Display) {
        self.draft.note(self.from, format!("the host `{entry}` is left out: {why}"));
    }
}

/// Whether an entry allows the host and port of a URL.
fn covers(allowed: &AllowedHost<'_>, url: &Url, default_port: u16) -> bool {
    let (host, port) = (url.host_str().unwrap_or_default(), url.port().unwrap_or(default_port));
    allowed.host.strip_prefix('*').map_or(allowed.host == host, |end| host.ends_with(end))
        && (allowed.port == "*" || allowed.port.parse().unwrap_or(default_port) == port)
}
