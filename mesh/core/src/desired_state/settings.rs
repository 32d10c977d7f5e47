//! Configuration overrides: values with records of their own, which take precedence over the apps'
//! values.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wattle_contracts::id::{AppName, ComponentId, ConfigName, Digest};
use wattle_contracts::record::{App, ConfigKey, ConfigRecord, Version};

use super::with_replaced;

/// The configuration overrides of all components.
#[derive(Debug, Default, Clone)]
pub struct ConfigOverrides {
    components: BTreeMap<ComponentId, Arc<Values>>,
}

/// The overrides of one component.
#[derive(Debug, Default, Clone)]
struct Values {
    by_name: BTreeMap<ConfigName, OverrideValue>,
    /// A hash of the names and versions; 0 while the component is not declared.
    hash: u64,
}

/// A configuration override.
#[derive(Debug, Clone)]
pub struct OverrideValue {
    /// The value.
    pub value: String,
    /// The version of its record.
    pub version: Version,
    /// The app's own value, which this one overrides.
    pub instead_of: Option<String>,
}

impl ConfigOverrides {
    pub(super) fn insert(&mut self, key: &ConfigKey, config: &ConfigRecord, version: Version) {
        let setting = OverrideValue { value: config.value.clone(), version, instead_of: None };
        let values = self.components.entry(key.component.clone()).or_default();
        Arc::make_mut(values).by_name.insert(key.name.clone(), setting);
    }

    /// A copy in which `others` replace the values of `apps`.
    pub(super) fn with_replaced(&self, apps: &BTreeSet<AppName>, others: Self) -> Self {
        let is_replaced = |id: &ComponentId| apps.contains(&id.app);
        Self { components: with_replaced(&self.components, is_replaced, others.components) }
    }

    /// Applies the overrides to the components of `app`.
    pub(super) fn lay_over(&mut self, app: &mut App) {
        let name = app.name.clone();
        for (local, spec) in &mut app.components {
            let id = ComponentId::new(name.clone(), local.clone());
            let Some(values) = self.components.get_mut(&id).map(Arc::make_mut) else { continue };
            for (name, setting) in &mut values.by_name {
                let said = spec.config.insert(name.to_string(), setting.value.clone());
                let of_node = spec.from_node.config.remove(name);
                spec.from_node.labels.remove(name);
                setting.instead_of = said.or(of_node.map(|of| format!("value `{of}` of its node")));
            }
            values.hash = values.hashed();
        }
    }

    /// A hash of the overrides of `id` and their versions; 0 if there are none.
    pub(super) fn hash(&self, id: &ComponentId) -> u64 {
        self.components.get(id).map_or(0, |values| values.hash)
    }

    /// The value of `id` under `name`.
    pub fn get(&self, id: &ComponentId, name: &str) -> Option<&OverrideValue> {
        let values = self.components.get(id)?;
        let name = name.parse::<ConfigName>().ok()?;
        values.by_name.get(&name)
    }

    /// Every value: by component, then name.
    pub fn iter(&self) -> impl Iterator<Item = (&ComponentId, &ConfigName, &OverrideValue)> {
        self.components.iter().flat_map(|(id, values)| {
            values.by_name.iter().map(move |(name, setting)| (id, name, setting))
        })
    }
}

impl Values {
    fn hashed(&self) -> u64 {
        let mut bytes = Vec::new();
        for (name, setting) in &self.by_name {
            // A name never contains a zero byte, and the fields after it have a fixed length.
            bytes.extend_from_slice(name.as_str().as_bytes());
            bytes.push(0);
            bytes.extend_from_slice(&setting.version.at.millis.to_le_bytes());
            bytes.extend_from_slice(&setting.version.at.counter.to_le_bytes());
            bytes.extend_from_slice(setting.version.writer.as_bytes());
        }
        let digest = Digest::of(&bytes);
        digest.as_bytes().first_chunk().map_or(0, |start| u64::from_le_bytes(*start)).max(1)
    }
}
