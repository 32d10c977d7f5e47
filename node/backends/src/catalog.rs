//! Backends beyond those of this build: the ones that other builds have, and the settings that Wattle 0.2 knows.

use wattle_contracts::manifest::{Process, ProcessContract};
use wattle_contracts::record::Backend;
use wattle_node_providers::backends::{Kind, listed};
use wattle_node_providers::error::SettingsError;

use crate::registry::{ContractEntry, KEY_VALUE};
use crate::shared_data::Locate;

/// A backend that a build may lack.
pub(crate) struct CatalogEntry {
    pub(crate) name: &'static str,
    /// The cargo feature that builds it.
    pub(crate) feature: &'static str,
    /// Its settings in Wattle 0.2, separated by spaces. Frozen: never add to them.
    pub(crate) settings_of_0_2: &'static str,
    /// Set if providers of different apps can name the same data.
    pub(crate) locate: Option<Locate>,
}

impl CatalogEntry {
    /// A backend whose feature has its name.
    pub(crate) const fn new(name: &'static str, settings_of_0_2: &'static str) -> Self {
        Self { name, feature: name, settings_of_0_2, locate: None }
    }

    /// An embedded backend, which has no settings.
    pub(crate) const fn embedded(feature: &'static str) -> Self {
        Self { feature, ..Self::new(Backend::EMBEDDED, "") }
    }

    pub(crate) const fn located_by(self, locate: Locate) -> Self {
        Self { locate: Some(locate), ..self }
    }

    pub(crate) fn of(backend: &Backend) -> Option<&'static Self> {
        ContractEntry::of(backend)?.catalog.iter().find(|entry| entry.name == backend.name)
    }
}

/// The kind among `built_in` that `backend` names.
pub(crate) fn find<'k>(built_in: &'k [Kind], backend: &Backend) -> Result<&'k Kind, SettingsError> {
    let serving = || built_in.iter().filter(|kind| kind.contract == backend.contract);
    if let Some(kind) = serving().find(|kind| kind.name == backend.name) {
        return Ok(kind);
    }
    if let Some(contract) = ContractEntry::of(backend)
        && let Some(&CatalogEntry { name, feature, .. }) = CatalogEntry::of(backend)
    {
        return Err(SettingsError::NotBuiltIn { contract: contract.name, name, feature });
    }
    // Every build has the embedded key-value store, which is not a `Kind`.
    let embedded = (backend.contract == KEY_VALUE).then_some(Backend::EMBEDDED);
    let process = ProcessContract::named(&backend.contract).map(|_| Process::BACKEND);
    Err(SettingsError::NoBackend {
        contract: backend.contract.clone(),
        name: backend.name.clone(),
        available: listed(serving().map(|kind| kind.name).chain(embedded).chain(process)),
    })
}

/// Whether a node of Wattle 0.2 reads `setting` of `backend`. It ignores any other as a secret, and fails on it in a
/// manifest.
pub fn is_known_to_0_2(backend: &Backend, setting: &str) -> bool {
    let known = CatalogEntry::of(backend).map(|entry| entry.settings_of_0_2.split_whitespace());
    backend.name == Process::BACKEND || known.into_iter().flatten().any(|name| name == setting)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registry::CONTRACTS;

    fn backend(contract: &str, name: &str) -> Backend {
        let (settings, secrets) = Default::default();
        Backend { contract: contract.into(), name: name.into(), settings, secrets }
    }

    #[test]
    fn a_backend_of_another_build_is_distinguished_from_a_mistake() {
        let why = |contract, name| find(&[], &backend(contract, name)).err().unwrap().to_string();
        assert!(why("wattle:messaging", "amqp").ends_with("--features amqp"));
        assert!(why("wasi:blobstore", "embedded").ends_with("--features files"));
        assert!(why("wattle:messaging", "qpma").contains("has no backend `qpma`"));
        assert!(why("wasi:keyvalue", "amqp").ends_with("this build has `embedded`, `process`"));
    }

    #[test]
    fn every_backend_names_its_feature_and_keeps_its_released_settings() {
        for kind in CONTRACTS.iter().flat_map(|contract| contract.kinds) {
            let backend = backend(kind.contract, kind.name);
            let CatalogEntry { feature, settings_of_0_2, .. } =
                CatalogEntry::of(&backend).expect(kind.name);
            assert!(include_str!("../../cli/Cargo.toml").contains(&format!("\n{feature} = [")));
            for name in settings_of_0_2.split_whitespace() {
                assert!(kind.settings().any(|known| known == name), "{}: {name}", kind.name);
            }
        }
    }

    #[test]
    fn a_setting_is_new_for_each_backend_that_lacked_it() {
        assert!(is_known_to_0_2(&backend("wasi:keyvalue", "nats"), "authority"));
        assert!(!is_known_to_0_2(&backend("wasi:keyvalue", "redis"), "authority"));
        assert!(is_known_to_0_2(&backend("wasi:keyvalue", "process"), "anything"));
    }
}
