//! The settings that a running node was started with, for noticing edits that need a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::Result;
use serde::{Deserialize, Serialize};
use wattle_node_local::data_dir::replace_file;

use super::{ResolvedSettings, Said, SettingSpec};

/// The file in the data folder, written at each start.
const FILE: &str = "settings-in-effect.json";

/// The values of all settings that are not off, with absolute paths.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct InEffect(BTreeMap<String, Said>);

impl InEffect {
    pub(crate) fn of(settings: &ResolvedSettings, known: &[SettingSpec]) -> Self {
        let values = known.iter().filter_map(|setting| {
            let (said, _) = settings.get(&setting.name).filter(|(said, _)| !said.is_empty())?;
            let value = |text: &String| match std::path::absolute(text) {
                Ok(path) if setting.is_path && text != super::OFF => {
                    path.to_string_lossy().into_owned()
                }
                _ => text.clone(),
            };
            Some((setting.name.clone(), said.iter().map(value).collect()))
        });
        Self(values.collect())
    }

    /// Records these as the settings of the node that runs on `data`.
    pub(crate) fn save(&self, data: &Path) -> Result<()> {
        replace_file(&data.join(FILE), &serde_json::to_vec(self)?)
    }

    /// The settings of the node that runs on `data`. Versions before 0.3 record none.
    pub(crate) fn load(data: &Path) -> Option<Self> {
        serde_json::from_slice(&std::fs::read(data.join(FILE)).ok()?).ok()
    }

    /// The names of the settings that differ in `other`.
    pub(crate) fn differences<'a>(&'a self, other: &'a Self) -> Vec<&'a str> {
        let names: BTreeSet<&String> = self.0.keys().chain(other.0.keys()).collect();
        let differs = |name: &&String| self.0.get(*name) != other.0.get(*name);
        names.into_iter().filter(differs).map(String::as_str).collect()
    }
}
