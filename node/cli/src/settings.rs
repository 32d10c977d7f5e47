//! A node's settings and their sources: flags, the file in its data folder, the machine's file, and defaults.
//!
//! Every setting is text here, as on the command line, whose parser reads it in the end.

mod file;
mod in_effect;
mod remember;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

pub(crate) use file::{SettingsFile, keeps_off};
pub(crate) use in_effect::InEffect;
pub(crate) use remember::{remember, replace, written};
pub(crate) use wattle_node_local::input::OFF;

/// The file with a node's settings in its data folder.
pub(crate) const FILE: &str = "wattle.toml";

/// The values of one setting; empty if it is off.
pub(crate) type Said = Vec<String>;

/// The definition of a setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SettingSpec {
    /// The name of its flag, without the dashes.
    pub(crate) name: String,
    pub(crate) kind: Arity,
    /// Whether it names a file or a folder.
    pub(crate) is_path: bool,
}

/// The number of values that a setting takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Arity {
    /// On or off.
    Switch,
    One,
    Many,
}

/// The source of a setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SettingSource {
    Flag,
    File(PathBuf),
}

impl SettingSource {
    /// Whether it is this file.
    pub(crate) fn is(&self, file: &Path) -> bool {
        matches!(self, SettingSource::File(path) if path == file)
    }
}

/// All settings of a node, each from the source that takes precedence.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ResolvedSettings(BTreeMap<String, (Said, SettingSource)>);

impl ResolvedSettings {
    /// The settings that flags give.
    pub(crate) fn of_flags(flags: impl IntoIterator<Item = (String, Said)>) -> Self {
        Self(flags.into_iter().map(|(name, said)| (name, (said, SettingSource::Flag))).collect())
    }

    /// Adds the settings of a file that are not set yet.
    pub(crate) fn add(&mut self, file: &SettingsFile) {
        for (name, said) in file.iter() {
            let origin = || SettingSource::File(file.path().into());
            self.0.entry(name.into()).or_insert_with(|| (said.clone(), origin()));
        }
    }

    /// Sets a value as if a flag had given it.
    pub(crate) fn say(&mut self, name: &str, said: Said) {
        self.0.insert(name.into(), (said, SettingSource::Flag));
    }

    /// The settings that flags gave, which are to be saved.
    pub(crate) fn told<'a>(
        &'a self,
        known: &'a [SettingSpec],
    ) -> impl Iterator<Item = (&'a SettingSpec, &'a Said)> {
        let is_told =
            |name: &str| self.0.get(name).filter(|(_, origin)| *origin == SettingSource::Flag);
        known.iter().filter_map(move |setting| Some((setting, &is_told(&setting.name)?.0)))
    }

    /// The settings that a file turns on, with that file.
    pub(crate) fn remembered(&self) -> impl Iterator<Item = (&str, &Said, &Path)> {
        self.0.iter().filter_map(|(name, (said, origin))| match origin {
            SettingSource::File(path) if !said.is_empty() => {
                Some((name.as_str(), said, path.as_path()))
            }
            _ => None,
        })
    }

    /// Removes the settings in `names` that come from files.
    pub(crate) fn drop_from_files(&mut self, names: &[&str]) {
        self.0.retain(|name, (_, origin)| {
            matches!(origin, SettingSource::Flag) || !names.contains(&name.as_str())
        });
    }

    pub(crate) fn get(&self, name: &str) -> Option<(&Said, &SettingSource)> {
        self.0.get(name).map(|(said, origin)| (said, origin))
    }

    pub(crate) fn is_off(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|(said, _)| said.is_empty())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &Said)> {
        self.0.iter().map(|(name, (said, _))| (name.as_str(), said))
    }
}

/// The settings files of the node with the data folder `data`, in order of precedence. The file in /etc applies only
/// to the system service, not to users' nodes.
pub(crate) fn files_of(data: &Path) -> Vec<PathBuf> {
    let own = data.join(FILE);
    if data == Path::new(wattle_node_local::data_dir::SERVICE_DATA) {
        vec![own, Path::new("/etc/wattle").join(FILE)]
    } else {
        vec![own]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_override_the_node_file_which_overrides_the_machine_file() {
        let known = ["http", "label", "name"].map(|name| SettingSpec {
            name: name.into(),
            kind: if name == "label" { Arity::Many } else { Arity::One },
            is_path: false,
        });
        let file = |name: &str, text: &str| {
            SettingsFile::parse(Path::new(name), text.as_bytes(), &known).unwrap()
        };
        let mut settings = ResolvedSettings::of_flags([("http".into(), vec!["1.1.1.1:1".into()])]);
        settings.add(&file("own", "http = 'off'\nlabel = ['a=b']"));
        settings.add(&file("etc", "label = ['c=d']\nname = 'kitchen'"));
        let said = |name: &str| {
            let (said, origin) = settings.get(name).unwrap();
            (said.join(","), origin.clone())
        };
        let from = |file: &str| SettingSource::File(file.into());
        assert_eq!(said("http"), ("1.1.1.1:1".into(), SettingSource::Flag));
        assert_eq!(said("label"), ("a=b".into(), from("own")));
        assert_eq!(said("name"), ("kitchen".into(), from("etc")));
        let told: Vec<&str> =
            settings.told(&known).map(|(setting, _)| setting.name.as_str()).collect();
        assert_eq!(told, ["http"]);
    }
}
