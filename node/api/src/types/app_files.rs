//! The signed files of an app, as its operator sends them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{Digest, LocalName};
use wattle_contracts::record::App;

/// The digests of the signed files of an app.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppFiles {
    /// The digest of each component.
    pub artifacts: BTreeMap<LocalName, Digest>,
    /// The digests of each component's adapters, in the order of the manifest.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub adapters: BTreeMap<LocalName, Vec<Digest>>,
}

impl AppFiles {
    /// The files of a declared app, without the adapters that are built into nodes.
    pub fn of(app: &App) -> Self {
        let mut files = Self::default();
        for (name, component) in &app.components {
            files.artifacts.insert(name.clone(), component.digest);
            let adapters: Vec<_> =
                component.artifacts().skip(1).map(|(digest, _)| digest).collect();
            if !adapters.is_empty() {
                files.adapters.insert(name.clone(), adapters);
            }
        }
        files
    }

    /// A digest over all files of a component: its own digest, if it has no adapters.
    pub fn code(&self, component: &LocalName) -> Option<Digest> {
        let own = *self.artifacts.get(component)?;
        let Some(adapters) = self.adapters.get(component) else { return Some(own) };
        let all = std::iter::once(&own).chain(adapters).flat_map(Digest::as_bytes);
        Some(Digest::of(&all.copied().collect::<Vec<u8>>()))
    }

    /// The digests of a component's adapters.
    pub fn adapters_of(&self, component: &LocalName) -> &[Digest] {
        self.adapters.get(component).map_or(&[], Vec::as_slice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_without_adapters_is_that_of_version_0_1() {
        let name: LocalName = "web".parse().unwrap();
        let mut files = AppFiles::default();
        files.artifacts.insert(name.clone(), Digest::of(b"web"));
        let text = serde_json::to_string(&files).unwrap();
        assert!(!text.contains("adapters"), "{text}");
        assert_eq!(serde_json::from_str::<AppFiles>(&text).unwrap(), files);
        assert_eq!(files.code(&name), Some(Digest::of(b"web")));
        files.adapters.insert(name.clone(), vec![Digest::of(b"adapter")]);
        assert_ne!(files.code(&name), Some(Digest::of(b"web")));
    }
}
