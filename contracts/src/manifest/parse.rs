//! Parses and validates a manifest.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;
use std::time::Duration;

use super::position::{ManifestError, Text};
use super::quantities::{millis, size};
use super::raw::{
    RawComponent, RawLimits, RawLink, RawManifest, RawProvider, RawRoute, RawSelector,
};
use super::spanned::Spanned;
use super::{Manifest, ManifestComponent, ManifestProvider};
use super::{
    as_toml, backend, bridge, grant, messaging, replicas, route, site, timer, update, uses, values,
    with_hint,
};
use crate::id::{ContractId, LabelSelector, Labels, LinkName, LocalName};
use crate::record::{HttpRoute, LimitSpec, LinkOptions, LinkSpec, ProviderKind};

/// The longest label, in bytes.
const MAX_LABEL: usize = 128;

pub(super) fn manifest(file: &str, text: &str) -> Result<Manifest, ManifestError> {
    let text = &*as_toml(text);
    let at = Text { file, text };
    let raw: RawManifest = toml::from_str(text)
        .map_err(|error| at.error(error.span().unwrap_or(0..0), with_hint(error.message())))?;
    let app = parsed(at, &raw.app)?;

    let mut components = BTreeMap::new();
    for (name, raw) in &raw.component {
        components.insert(parsed::<LocalName>(at, name)?, component(at, name, raw)?);
    }
    let mut providers = BTreeMap::new();
    for (name, raw) in &raw.provider {
        let local: LocalName = parsed(at, name)?;
        if components.contains_key(&local) {
            let message = format!("`{local}` is already the name of a component");
            return Err(at.error(name.span(), message));
        }
        providers.insert(local, provider(at, raw)?);
    }
    let names = Names {
        at,
        components: components.keys().collect(),
        providers: providers.iter().map(|(name, provider)| (name, &provider.kind)).collect(),
    };
    let mut links = raw.link.iter().map(|link| names.link(link)).collect::<Result<Vec<_>, _>>()?;
    for (at_index, link) in links.iter().enumerate() {
        let twice = links.iter().take(at_index).any(|other| {
            (&other.from, &other.contract, &other.name) == (&link.from, &link.contract, &link.name)
        });
        if twice && let Some(raw) = raw.link.get(at_index) {
            let message = format!(
                "`{}` of `{}` is linked twice. To use several links for one import, give each a \
                 `name`; they share its calls by `weight`",
                link.contract, link.from
            );
            return Err(at.error(raw.contract.span(), message));
        }
    }
    let used = uses::link_providers(&names, &raw, &mut links)?;
    let http: Vec<HttpRoute> =
        raw.http.iter().map(|route| names.route(route)).collect::<Result<_, _>>()?;
    route::check_reachable(at, &raw.http, &http)?;
    let subscriptions = messaging::subscriptions(&names, &raw)?;
    super::followers::check(&names, &raw)?;
    super::exactly_once::check(&names, &raw, &links, &subscriptions)?;
    messaging::check_site_bound(at, &raw, &providers, &links)?;
    let bridges = bridge::bridges(&names, &raw, &subscriptions)?;
    let timers = timer::timers(&names, &raw)?;
    let update = update::policy(at, &raw, &http)?;
    replicas::check_callers(at, &raw, &components)?;
    for (from, to) in used {
        components.entry(from).and_modify(|component| component.uses.push(to));
    }
    if components.is_empty() && providers.is_empty() {
        return Err(at.error(raw.app.span(), "the app has neither a [component] nor a [provider]"));
    }
    let manifest = Manifest {
        app,
        components,
        providers,
        links,
        http,
        subscriptions,
        bridges,
        private: raw.private,
        timers,
        site: Default::default(),
        gateway: super::gateway::gateway(at, &raw)?.map(Box::new),
        update,
    };
    Ok(Manifest { site: site::inputs(at, &raw, &manifest)?, ..manifest })
}

pub(super) fn parsed<T>(at: Text<'_>, text: &Spanned<String>) -> Result<T, ManifestError>
where
    T: FromStr<Err: std::fmt::Display>,
{
    text.get_ref().parse().map_err(|error: T::Err| at.error(text.span(), error.to_string()))
}

fn component(
    at: Text<'_>,
    name: &Spanned<String>,
    raw: &RawComponent,
) -> Result<ManifestComponent, ManifestError> {
    let wasm = match (&raw.wasm, &raw.source) {
        (Some(wasm), _) => wasm.clone(),
        (None, Some(source)) => {
            Spanned::new(source.span(), format!("build/{}.wasm", name.get_ref()))
        }
        (None, None) => {
            let message = "expected `wasm`, the path of a signed component, or `source`, the \
                           folder to build it from";
            return Err(at.error(name.span(), message));
        }
    };
    if wasm.get_ref().is_empty() {
        return Err(at.error(wasm.span(), "expected the path of a signed component"));
    }
    if super::is_url(wasm.get_ref().as_ref()) && (raw.source.is_some() || raw.build.is_some()) {
        let message = "a downloaded component is not built: remove `source` and `build`, or set \
                       `wasm` to a path";
        return Err(at.error(wasm.span(), message));
    }
    if let Some(command) = raw.build.as_ref().filter(|command| command.get_ref().trim().is_empty())
    {
        return Err(at.error(command.span(), "expected a command that writes the component"));
    }
    if let Some(adapter) = raw.adapters.iter().find(|adapter| adapter.get_ref().is_empty()) {
        return Err(at.error(adapter.span(), "expected the path of a signed adapter"));
    }
    if let Some(files) = raw.files.as_ref().filter(|files| files.get_ref().is_empty()) {
        return Err(at.error(files.span(), "expected the path of a folder, such as \"public\""));
    }
    let (replicas, range) = replicas::replicas(at, raw)?;
    let (config, from_node) = values::values(at, raw)?;
    Ok(ManifestComponent {
        wasm: wasm.get_ref().into(),
        position: at.place(wasm.span().start),
        uses: Vec::new(),
        source: raw.source.as_ref().map(|source| source.get_ref().into()),
        build: raw.build.as_ref().map(|command| command.get_ref().clone()),
        adapters: raw.adapters.iter().map(|adapter| adapter.get_ref().into()).collect(),
        files: raw.files.as_ref().map(|files| files.get_ref().into()),
        replicas,
        range,
        spread: raw.spread.as_ref().map(|key| label(at, key)).transpose()?,
        on: selector(at, &raw.on)?,
        per: raw.per.as_ref().map(|key| label(at, key)).transpose()?,
        service: raw.service,
        config,
        from_node,
        limits: limits(at, &raw.limits)?,
    })
}

fn labels(
    at: Text<'_>,
    raw: &BTreeMap<Spanned<String>, Spanned<String>>,
) -> Result<Labels, ManifestError> {
    raw.iter().map(|(key, value)| Ok((label(at, key)?, label(at, value)?))).collect()
}

/// Parses labels that each have a value or a list of values.
pub(super) fn selector(at: Text<'_>, raw: &RawSelector) -> Result<LabelSelector, ManifestError> {
    let mut selector = LabelSelector::new();
    for (key, listed) in raw {
        let values = match listed.get_ref() {
            toml::Value::Array(values) if values.is_empty() => {
                return Err(at.error(listed.span(), "expected at least one value"));
            }
            toml::Value::Array(values) => values.as_slice(),
            value => std::slice::from_ref(value),
        };
        let value = |value: &toml::Value| match value.as_str() {
            Some(text) => label(at, &Spanned::new(listed.span(), text.into())),
            None => {
                let found = value.type_str();
                let message = format!("invalid type: {found} `{value}`, expected a string");
                Err(at.error(listed.span(), with_hint(&message)))
            }
        };
        selector.set(label(at, key)?, values.iter().map(value).collect::<Result<Vec<_>, _>>()?);
    }
    Ok(selector)
}

/// The name of a label, or its value.
pub(super) fn label(at: Text<'_>, text: &Spanned<String>) -> Result<String, ManifestError> {
    if text.get_ref().is_empty() || text.get_ref().len() > MAX_LABEL {
        let message = format!("expected a label of 1 to {MAX_LABEL} characters");
        return Err(at.error(text.span(), message));
    }
    Ok(text.get_ref().clone())
}

fn limits(at: Text<'_>, raw: &RawLimits) -> Result<LimitSpec, ManifestError> {
    let positive = |count: &Option<Spanned<u32>>, expected: &str| match count {
        Some(count) if *count.get_ref() == 0 => Err(at.error(count.span(), expected)),
        other => Ok(other.as_ref().map(|count| *count.get_ref())),
    };
    Ok(LimitSpec {
        memory_bytes: raw.memory.as_ref().map(|text| size(at, text)).transpose()?,
        time: raw.time.as_ref().map(|text| time(at, text)).transpose()?,
        concurrency: positive(&raw.concurrency, "expected at least 1 call at once")?,
        reuse: positive(&raw.reuse, "expected at least 1 call for each instance")?,
    })
}

/// The duration of one call.
fn time(at: Text<'_>, text: &Spanned<String>) -> Result<Duration, ManifestError> {
    millis(at, text, LimitSpec::MAX_TIME).map(Duration::from_millis)
}

fn provider(at: Text<'_>, raw: &RawProvider) -> Result<ManifestProvider, ManifestError> {
    let contract: ContractId = parsed(at, &raw.contract)?;
    let kind = match backend::provider(at, raw, &contract)? {
        Some(backend) => ProviderKind::Backend(Box::new(backend)),
        None => embedded(at, raw, &contract)?,
    };
    let position = at.place(raw.contract.span().start);
    let per = raw.per.as_ref().map(|key| label(at, key)).transpose()?;
    let queue = super::queue_limits::parse(at, raw, &kind)?;
    let migrations =
        raw.migrations.as_ref().map(|raw| super::migrations::parse(at, raw, &kind)).transpose()?;
    let replication = super::replication::parse(at, raw, &kind)?;
    let followers = super::followers::parse(at, raw, &kind)?;
    let outbox = raw.outbox.as_ref().map(|name| parsed(at, name)).transpose()?;
    let writers = super::writers::parse(at, raw, &kind, replication.as_deref())?;
    if let Some(copy) = raw.office_copy.as_ref().filter(|_| !kind.is_stateful()) {
        let why = "only embedded key-value, SQL and blob stores have `office_copy`";
        return Err(at.error(copy.span(), why));
    }
    Ok(ManifestProvider {
        kind,
        position,
        on: selector(at, &raw.on)?,
        per,
        migrations,
        queue,
        retain_millis: raw
            .retain
            .as_ref()
            .map(|text| super::queue_limits::retain(at, text))
            .transpose()?,
        outbox,
        replication,
        writers,
        office_copy: raw.office_copy.as_ref().is_some_and(|copy| *copy.get_ref()),
        followers,
    })
}

/// Parses a provider that is embedded in every node.
fn embedded(
    at: Text<'_>,
    raw: &RawProvider,
    contract: &ContractId,
) -> Result<ProviderKind, ManifestError> {
    let kind = ProviderKind::embedded(&contract.unversioned().to_string()).ok_or_else(|| {
        let message = format!(
            "no provider of `{contract}` is built in; expected `wasi:keyvalue`, `wasi:blobstore`, \
             `wattle:sql`, `wasi:http/outgoing-handler`, `wattle:messaging`, `wasi:sockets`, or \
             `wattle:inference` with a backend: backend = \"openai\""
        );
        at.error(raw.contract.span(), message)
    })?;
    let kind = messaging::provider(at, raw, contract, kind)?;
    match (kind, &raw.hosts) {
        (ProviderKind::Sockets { .. }, _) => super::sockets::provider(at, raw),
        (ProviderKind::HttpClient { .. }, Some(hosts)) => {
            let hosts = site::literals(at, hosts)?;
            for host in &hosts {
                if host.get_ref().is_empty() || host.get_ref().contains('/') {
                    let message = "expected a host such as \"api.example.com\", \
                                   \"*.example.com\" or \"localhost:8080\"";
                    return Err(at.error(host.span(), message));
                }
            }
            let hosts = hosts.iter().map(|host| host.get_ref().clone()).collect();
            Ok(ProviderKind::HttpClient { hosts })
        }
        (ProviderKind::HttpClient { .. }, None) => {
            let message =
                "expected `hosts`, the hosts that requests may go to (`hosts = [\"*\"]` for all)";
            Err(at.error(raw.contract.span(), message))
        }
        (_, Some(hosts)) => Err(at.error(hosts.span(), format!("`{contract}` has no `hosts`"))),
        (kind, None) => Ok(kind),
    }
}

/// The names that links and routes may refer to.
pub(super) struct Names<'a> {
    pub(super) at: Text<'a>,
    pub(super) components: BTreeSet<&'a LocalName>,
    pub(super) providers: BTreeMap<&'a LocalName, &'a ProviderKind>,
}

impl Names<'_> {
    pub(super) fn component(&self, text: &Spanned<String>) -> Result<LocalName, ManifestError> {
        let name: LocalName = parsed(self.at, text)?;
        if self.components.contains(&name) {
            return Ok(name);
        }
        let message = format!(
            "no component is called `{name}`; the manifest declares {}",
            listed(self.components.iter().copied())
        );
        Err(self.at.error(text.span(), message))
    }

    fn link(&self, raw: &RawLink) -> Result<LinkSpec, ManifestError> {
        let from = self.component(&raw.from)?;
        let contract: ContractId = parsed(self.at, &raw.contract)?;
        let to: LocalName = parsed(self.at, &raw.to)?;
        match self.providers.get(&to) {
            Some(kind) => {
                let provided: ContractId =
                    parsed(self.at, &Spanned::new(raw.to.span(), kind.contract().to_string()))?;
                if !provided.covers(&contract) {
                    let message = format!("`{to}` provides `{provided}`, not `{contract}`");
                    return Err(self.at.error(raw.contract.span(), message));
                }
                if kind.is_sockets() && contract.interface().is_some() {
                    let message = "link all of `wasi:sockets`; to grant one protocol, add \
                                   functions = [\"tcp\"] or [\"udp\"]";
                    return Err(self.at.error(raw.contract.span(), message));
                }
            }
            None if self.components.contains(&to) => {}
            None => {
                let all = self.components.iter().copied().chain(self.providers.keys().copied());
                let message = format!(
                    "no component or provider is called `{to}`; the manifest declares {}",
                    listed(all)
                );
                return Err(self.at.error(raw.to.span(), message));
            }
        }
        let name = raw.name.as_ref().map(|name| parsed::<LinkName>(self.at, name)).transpose()?;
        let name = name.unwrap_or_default();
        let options = self.options(raw, &to)?;
        Ok(LinkSpec { from, contract, name, to, options })
    }

    fn options(&self, raw: &RawLink, to: &LocalName) -> Result<LinkOptions, ManifestError> {
        let (idempotent, hedge_millis) = self.retry_options(raw, to)?;
        let contract = parsed(self.at, &raw.contract)?;
        let in_place = ProviderKind::in_whose_place(&contract, raw.subjects.is_some());
        let kind = self.providers.get(to).copied().or(in_place.as_ref());
        let weight = raw.weight.as_ref().map(|weight| *weight.get_ref());
        let options = LinkOptions {
            weight: weight.unwrap_or(LinkOptions::default_weight()),
            require: labels(self.at, &raw.require)?,
            prefer: labels(self.at, &raw.prefer)?,
            idempotent,
            hedge_millis,
            grant: grant::grant(self.at, raw, kind)?,
        };
        // Each label is already checked, so only their number or the weight can be invalid.
        let place = raw.weight.as_ref().map_or(raw.from.span(), Spanned::span);
        options.check().map_err(|why| self.at.error(place, why))?;
        Ok(options)
    }

    /// Parses a link's idempotent functions and its hedge delay.
    fn retry_options(
        &self,
        raw: &RawLink,
        to: &LocalName,
    ) -> Result<(Vec<String>, Option<u32>), ManifestError> {
        let is_provider = self.providers.contains_key(to)
            || ProviderKind::in_whose_place(&parsed(self.at, &raw.contract)?, false).is_some();
        for function in &raw.idempotent {
            if is_provider {
                let message = format!("`{to}` is a provider; its calls are never retried");
                return Err(self.at.error(function.span(), message));
            }
            if function.get_ref().is_empty() || function.get_ref().contains(['#', '/', ' ']) {
                let message = "expected the name of a function, such as \"price\"";
                return Err(self.at.error(function.span(), message));
            }
        }
        let functions: Vec<String> =
            raw.idempotent.iter().map(|function| function.get_ref().clone()).collect();
        let Some(text) = &raw.hedge else { return Ok((functions, None)) };
        if functions.is_empty() {
            let message = "a hedged call may run twice: name the functions for which that is \
                           harmless as `idempotent`";
            return Err(self.at.error(text.span(), message));
        }
        let millis = u32::try_from(time(self.at, text)?.as_millis()).unwrap_or(u32::MAX);
        Ok((functions, Some(millis)))
    }

    fn route(&self, raw: &RawRoute) -> Result<HttpRoute, ManifestError> {
        let component = self.component(&raw.component)?;
        let route = route::paths(self.at, raw, component)?;
        let host = raw.host.as_ref().map_or(Ok(None), |host| route::host(self.at, host))?;
        let origins = route::origins(self.at, raw)?;
        Ok(HttpRoute { host, origins, on: selector(self.at, &raw.on)?, ..route })
    }
}

pub(super) fn listed<'a>(names: impl Iterator<Item = &'a LocalName>) -> String {
    let names: Vec<String> = names.map(|name| format!("`{name}`")).collect();
    if names.is_empty() { "none".into() } else { names.join(", ") }
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
