//! The lookup of the backend that a manifest names, among those of this build.

use futures::future::BoxFuture;
use wattle_contracts::id::{LocalName, SubjectPattern};
use wattle_contracts::record::{Backend, ProviderKind, SiteInputs};
use wattle_node_providers::backends::{Kind, Setting, Settings, listed};
use wattle_node_providers::error::SettingsError;

use crate::catalog::{self, CatalogEntry};
use crate::{blobstore, inference, keyvalue, messaging, sql};

/// The contracts that backends serve.
pub(crate) const CONTRACTS: [&ContractEntry; 5] =
    [&blobstore::ENTRY, &inference::ENTRY, &keyvalue::ENTRY, &messaging::ENTRY, &sql::ENTRY];

/// The contract of key-value stores.
pub(crate) const KEY_VALUE: &str = "wasi:keyvalue";
/// The contract of models.
pub(crate) const INFERENCE: &str = "wattle:inference";
/// The contract of messages.
pub(crate) const MESSAGING: &str = "wattle:messaging";

/// The backends of a contract. Each contract's module has one.
pub(crate) struct ContractEntry {
    /// The contract as a manifest names it.
    pub(crate) name: &'static str,
    /// Its backends in this build.
    pub(crate) kinds: &'static [Kind],
    /// Its backends in any build.
    pub(crate) catalog: &'static [CatalogEntry],
}

impl ContractEntry {
    pub(crate) fn of(backend: &Backend) -> Option<&'static Self> {
        CONTRACTS.into_iter().find(|contract| contract.name == backend.contract)
    }
}

/// Fails only if a backend can never work with these settings, not if its server is unreachable.
pub type Preflight = fn(&Settings) -> BoxFuture<'_, Result<(), SettingsError>>;

/// The kind that `backend` names, if this build has it. Its settings are not checked.
pub fn kind_named(backend: &Backend) -> Option<&'static Kind> {
    catalog::find(kinds_serving(backend), backend).ok()
}

/// Looks up the kind that `backend` names, and validates its settings.
pub fn kind_of(backend: &Backend) -> Result<&'static Kind, SettingsError> {
    let kind = catalog::find(kinds_serving(backend), backend)?;
    let setting = |name: &str| setting_of(kind, name);

    backend.secrets.keys().try_for_each(|name| setting(name.as_str()).map(drop))?;
    for (name, value) in &backend.settings {
        (setting(name)?.check)(value).map_err(|why| SettingsError::invalid(name, why))?;
    }
    Ok(kind)
}

/// Checks the settings that `provider` takes from each site: that its backend has them, and accepts their defaults.
pub fn check_site_settings(
    site: &SiteInputs,
    provider: &LocalName,
    kind: &ProviderKind,
) -> Result<(), SettingsError> {
    let ProviderKind::Backend(backend) = kind else { return Ok(()) };
    for (name, value) in site.settings_of(provider) {
        check_setting(backend, name, site.default_of(value))?;
    }
    Ok(())
}

/// Checks that `backend` has the setting `name`, and accepts `value` for it. A process, and a backend that this build
/// lacks, accept any.
pub fn check_setting(
    backend: &Backend,
    name: &str,
    value: Option<&str>,
) -> Result<(), SettingsError> {
    let Some(kind) = kind_named(backend) else { return Ok(()) };
    let setting = setting_of(kind, name)?;
    value.map_or(Ok(()), |value| {
        (setting.check)(value).map_err(|why| SettingsError::invalid(name, why))
    })
}

fn setting_of(kind: &'static Kind, name: &str) -> Result<&'static Setting, SettingsError> {
    let setting = kind.settings.iter().find(|setting| setting.name == name);
    setting.ok_or_else(|| SettingsError::Unknown {
        backend: kind.name,
        name: name.into(),
        known: listed(kind.settings()),
    })
}

/// The check of a backend's server before an app is declared, if `kind` has one.
pub fn preflight(kind: &Kind) -> Option<Preflight> {
    let found = keyvalue::PREFLIGHTS.iter().find(|(name, _)| *name == kind.name);
    found.map(|(_, preflight)| *preflight)
}

/// Whether `backend` reads an escape in `pattern`, which Wattle 0.2 takes literally.
#[cfg_attr(not(feature = "mqtt"), allow(unused_variables, reason = "only MQTT has escapes"))]
pub fn has_escape(backend: &Backend, pattern: &SubjectPattern) -> bool {
    #[cfg(feature = "mqtt")]
    if backend.name == messaging::mqtt::KIND.name {
        return messaging::mqtt::has_escape(pattern);
    }
    false
}

/// Whether the URL of `backend` names a virtual host, which Wattle 0.3 refuses.
#[cfg_attr(not(feature = "amqp"), allow(unused_variables, reason = "only AMQP has virtual hosts"))]
pub fn has_vhost_in_url(backend: &Backend) -> bool {
    #[cfg(feature = "amqp")]
    if backend.name == messaging::amqp::KIND.name {
        let urls = backend.settings.get(crate::broker_settings::URL);
        return urls.is_some_and(|urls| messaging::amqp::names_vhost(urls));
    }
    false
}

/// The kinds in this build that serve the contract of `backend`.
fn kinds_serving(backend: &Backend) -> &'static [Kind] {
    ContractEntry::of(backend).map_or(&[], |contract| contract.kinds)
}

#[cfg(test)]
#[cfg(feature = "redis")]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn an_unknown_backend_is_reported_with_the_available_ones() {
        let backend = |name: &str, settings: &[(&str, &str)]| Backend {
            contract: "wasi:keyvalue".into(),
            name: name.into(),
            settings: settings
                .iter()
                .map(|(name, value)| ((*name).into(), (*value).into()))
                .collect(),
            secrets: BTreeMap::new(),
        };
        kind_of(&backend("redis", &[("url", "redis://cache.example:6380/2")])).unwrap();
        for (other, part) in [
            (backend("rediss", &[]), "no backend `rediss`; this build has `"),
            (backend("redis", &[("uri", "x")]), "no setting `uri`; it has `url`"),
            (backend("redis", &[("url", "cache.example")]), "the setting `url`: expected"),
            (backend("redis", &[("url", "redis://:secret@cache.example")]), "wattle secret put"),
            (
                Backend { contract: "wasi:blobstore".into(), ..backend("redis", &[]) },
                "`wasi:blobstore` has no",
            ),
        ] {
            let why = kind_of(&other).err().unwrap().to_string();
            assert!(why.contains(part), "{why}");
        }
    }
}
