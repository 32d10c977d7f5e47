//! Providers on a named backend. The nodes determine which backends and settings exist.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::BoundsError;
use crate::id::{ConfigName, NodeValueName};
use crate::manifest::{ModelFolder, Process};

/// The backend that serves a contract.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backend {
    /// The contract, without a version.
    pub contract: String,
    /// The name of the backend: `redis`.
    pub name: String,
    /// The settings, such as the server's address. They contain no secrets.
    pub settings: BTreeMap<String, String>,
    /// The secret settings, each mapped to a node value.
    pub secrets: BTreeMap<ConfigName, NodeValueName>,
}

impl Backend {
    /// The name of the backend that is built into every node.
    pub const EMBEDDED: &str = "embedded";

    /// The maximum number of settings.
    pub(super) const MAX_SETTINGS: usize = 64;
    /// The maximum lengths of a backend's or setting's name and of a value, in bytes.
    pub(super) const MAX_NAME: usize = 64;
    pub(super) const MAX_VALUE: usize = 4096;

    /// The embedded backend for `contract`.
    pub(super) fn embedded(contract: &str) -> Self {
        let (contract, name) = (contract.to_owned(), Self::EMBEDDED.to_owned());
        Self { contract, name, settings: BTreeMap::new(), secrets: BTreeMap::new() }
    }

    /// Whether the backend is built into the node, which then stores its data.
    pub fn is_embedded(&self) -> bool {
        self.name == Self::EMBEDDED
    }

    /// Whether it is a program or a model that the node runs, as opposed to a server or an embedded store.
    pub fn runs_on_node(&self) -> bool {
        [Process::BACKEND, ModelFolder::BACKEND].contains(&self.name.as_str())
    }

    /// Checks the limits on its name and settings.
    pub fn check(&self) -> Result<(), BoundsError> {
        if !(1..=Self::MAX_NAME).contains(&self.name.len()) {
            return Err(BoundsError::BackendName);
        }
        let count = self.settings.len() + self.secrets.len();
        if count > Self::MAX_SETTINGS {
            return Err(BoundsError::TooManySettings(count));
        }
        let is_name = |name: &String| (1..=Self::MAX_NAME).contains(&name.len());
        if let Some(name) = self.settings.keys().find(|name| !is_name(name)) {
            let name: String = name.chars().take(Self::MAX_NAME).collect();
            return Err(BoundsError::SettingName(name));
        }
        match self.settings.iter().find(|(_, value)| value.len() > Self::MAX_VALUE) {
            Some((name, _)) => Err(BoundsError::SettingTooLong(name.clone())),
            None => Ok(()),
        }
    }
}
