//! Node values for components, from a folder with one file per value, a file with one line per value, or the
//! environment.
//!
//! They are read on each use, since mounted values are replaced while the node runs. Errors never contain any part of
//! a value.

mod env_file;
mod error;
mod file;
mod readers;

use std::collections::BTreeMap;
use std::env;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};

use wattle_contracts::id::{AppName, ComponentId, ConfigName, Digest, NodeValueName};
use wattle_contracts::record::ComponentSpec;
use zeroize::Zeroizing;

use error::NodeValueError;
pub use readers::Readers;

/// Prefix of the environment variables that hold values.
const VARIABLE: &str = "WATTLE_VALUE_";

/// The sources of node values, and the apps that may read them, as configured by the node's operator.
#[derive(Debug, Clone, Default)]
pub struct ValueSources {
    /// A folder with one file per value.
    pub folder: Option<PathBuf>,
    /// A file with one line per value.
    pub file: Option<PathBuf>,
    /// The apps that may read each value.
    pub readers: Vec<Readers>,
}

/// The node values, and the configurations that were built from them.
pub(crate) struct NodeValues {
    sources: ValueSources,
    /// The components that run with values of this node as their configuration.
    given: Mutex<BTreeMap<ComponentId, Given>>,
}

/// The configuration that a component was started with.
struct Given {
    digest: Digest,
    /// Whether a value has changed since.
    is_replaced: bool,
}

/// A component's whole configuration, with the values of this node in it.
pub(crate) type ComponentConfig = BTreeMap<String, String>;

impl NodeValues {
    pub(crate) fn new(sources: ValueSources) -> Self {
        Self { sources, given: Mutex::default() }
    }

    /// The current configuration of `id`. The error names the missing value and how to set it. Reads files.
    pub(crate) fn config(
        &self,
        id: &ComponentId,
        spec: &ComponentSpec,
    ) -> Result<ComponentConfig, NodeValueError> {
        let mut config = spec.config.clone();
        for (name, of) in &spec.from_node.config {
            let value = self.sources.read(&id.app, of).and_then(|value| Ok(file::text(&value)?));
            let value = value.map_err(|why| NodeValueError::Config(name.clone(), Box::new(why)))?;
            config.insert(name.to_string(), value);
        }
        Ok(config)
    }

    /// The value `name` as it is now, as a secret of a component of `app`. It reads files.
    pub(crate) fn secret(
        &self,
        app: &AppName,
        name: &NodeValueName,
    ) -> Result<Zeroizing<Vec<u8>>, NodeValueError> {
        self.sources.read(app, name)
    }

    /// The secrets of a provider of `app`, as settings of its backend. Reads files.
    pub(crate) fn settings(
        &self,
        app: &AppName,
        secrets: &BTreeMap<ConfigName, NodeValueName>,
    ) -> Result<BTreeMap<String, String>, NodeValueError> {
        let read = |(name, of): (&ConfigName, &NodeValueName)| {
            let value = self.sources.read(app, of).and_then(|value| Ok(file::text(&value)?));
            let value = value.map_err(|why| NodeValueError::Secret(name.clone(), Box::new(why)))?;
            Ok((name.to_string(), value))
        };
        secrets.iter().map(read).collect()
    }

    /// Records the configuration with which `id` was started.
    pub(crate) fn give(&self, id: &ComponentId, spec: &ComponentSpec, config: &ComponentConfig) {
        let mut all = self.locked();
        if spec.from_node.config.is_empty() {
            all.remove(id);
        } else {
            let given = Given { digest: values_digest(config), is_replaced: false };
            all.insert(id.clone(), given);
        }
    }

    /// Compares the configuration that `id` runs with to the current one, which is `None` if it can't be read. Returns
    /// whether the result has changed.
    pub(crate) fn compare(&self, id: &ComponentId, now: Option<&ComponentConfig>) -> bool {
        let mut all = self.locked();
        let Some(given) = all.get_mut(id) else { return false };
        let is_replaced = now.is_none_or(|now| values_digest(now) != given.digest);
        std::mem::replace(&mut given.is_replaced, is_replaced) != is_replaced
    }

    /// Whether `id` runs with values that were replaced since.
    pub(crate) fn are_replaced(&self, id: &ComponentId) -> bool {
        self.locked().get(id).is_some_and(|given| given.is_replaced)
    }

    /// Forgets all other components.
    pub(crate) fn retain(&self, runs: impl Fn(&ComponentId) -> bool) {
        self.locked().retain(|id, _| runs(id));
    }

    fn locked(&self) -> MutexGuard<'_, BTreeMap<ComponentId, Given>> {
        self.given.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A digest that detects changed values without storing them.
pub(crate) fn values_digest(config: &BTreeMap<String, String>) -> Digest {
    let mut bytes = Zeroizing::new(Vec::new());
    // Length prefixes keep the encoding unambiguous.
    for text in config.iter().flat_map(|(name, value)| [name, value]) {
        bytes.extend_from_slice(&text.len().to_le_bytes());
        bytes.extend_from_slice(text.as_bytes());
    }
    Digest::of(&bytes)
}

impl ValueSources {
    /// The value `name` for a component of `app`, from the first source that has it.
    fn read(
        &self,
        app: &AppName,
        name: &NodeValueName,
    ) -> Result<Zeroizing<Vec<u8>>, NodeValueError> {
        if !self.readers.iter().any(|readers| readers.cover(app, name)) {
            return Err(NodeValueError::NotAllowed { app: app.clone(), name: name.clone() });
        }
        if let Some(folder) = &self.folder {
            let path = folder.join(name.as_str());
            match file::read(&path) {
                Ok(value) => return Ok(value),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(NodeValueError::Unreadable { path, why: error.into() }),
            }
        }
        if let Some(path) = &self.file
            && let Some(value) = env_file::read(path, name)
                .map_err(|why| NodeValueError::Unreadable { path: path.clone(), why })?
        {
            return Ok(value);
        }
        match env::var_os(format!("{VARIABLE}{}", name.as_variable())) {
            Some(value) => Ok(Zeroizing::new(value.into_vec())),
            None => Err(self.missing(name)),
        }
    }

    /// The error for a missing value, with instructions for setting it.
    fn missing(&self, name: &NodeValueName) -> NodeValueError {
        let variable = name.as_variable();
        let how = match (&self.folder, &self.file) {
            (Some(folder), _) => {
                format!("write it to the file {}", folder.join(name.as_str()).display())
            }
            (None, Some(file)) => format!("add a line {variable}=VALUE to {}", file.display()),
            (None, None) => format!(
                "start it with --values-dir FOLDER, where the file `{name}` contains the value, \
                 or with {VARIABLE}{variable} in its environment"
            ),
        };
        NodeValueError::Missing { name: name.clone(), how }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;
    use crate::apps::fixture;

    fn shop() -> ComponentId {
        "shop/till".parse().unwrap()
    }

    /// A component whose configuration `host` is the value `db-host`.
    fn component() -> ComponentSpec {
        let mut spec = fixture::component();
        spec.config.insert("currency".into(), "EUR".into());
        spec.from_node.config.insert("host".parse().unwrap(), "db-host".parse().unwrap());
        spec
    }

    fn values(folder: &std::path::Path, file: Option<PathBuf>, readers: &str) -> NodeValues {
        let readers = vec![readers.parse().unwrap()];
        NodeValues::new(ValueSources { folder: Some(folder.into()), file, readers })
    }

    #[test]
    fn a_folder_that_kubernetes_mounts_is_followed_when_its_links_change() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        for (version, host) in [("..1", "one.example\n"), ("..2", "two.example\n")] {
            fs::create_dir(at(version)).unwrap();
            fs::write(at(version).join("db-host"), host).unwrap();
        }
        symlink("..1", at("..data")).unwrap();
        symlink("..data/db-host", at("db-host")).unwrap();
        let (values, spec) = (values(folder.path(), None, "shop"), component());
        let first = values.config(&shop(), &spec).unwrap();
        assert_eq!((&*first["host"], &*first["currency"]), ("one.example", "EUR"));
        values.give(&shop(), &spec, &first);
        assert!(!values.compare(&shop(), Some(&first)) && !values.are_replaced(&shop()));

        symlink("..2", at("..data_tmp")).unwrap();
        fs::rename(at("..data_tmp"), at("..data")).unwrap();
        let second = values.config(&shop(), &spec).unwrap();
        assert_eq!(second["host"], "two.example");
        assert!(values.compare(&shop(), Some(&second)) && values.are_replaced(&shop()));
        assert!(!values.compare(&shop(), Some(&second)), "that is no news");
        // Restoring the value leaves nothing to do.
        assert!(values.compare(&shop(), Some(&first)) && !values.are_replaced(&shop()));
    }

    #[test]
    fn a_missing_or_forbidden_value_is_reported_with_a_remedy() {
        let folder = tempfile::tempdir().unwrap();
        let error = |readers: &str| {
            values(folder.path(), None, readers)
                .config(&shop(), &component())
                .unwrap_err()
                .to_string()
        };
        let missing = error("shop");
        let file = folder.path().join("db-host");
        assert!(
            missing.contains("`host`") && missing.contains(&*file.to_string_lossy()),
            "{missing}"
        );
        fs::write(&file, "one.example").unwrap();
        for other in ["bank", "shop=db-port"] {
            assert!(error(other).contains("--values-for shop"), "{}", error(other));
        }
        fs::remove_file(&file).unwrap();
        fs::create_dir(&file).unwrap();
        assert!(error("ALL").contains("it is not a file"), "{}", error("ALL"));
        let none =
            ValueSources { readers: vec!["ALL".parse().unwrap()], ..ValueSources::default() };
        let error = NodeValues::new(none).config(&shop(), &component()).unwrap_err().to_string();
        assert!(
            error.contains("--values-dir") && error.contains("WATTLE_VALUE_DB_HOST"),
            "{error}"
        );
    }

    #[test]
    fn a_dedicated_file_overrides_a_line_in_an_env_file() {
        let folder = tempfile::tempdir().unwrap();
        let lines = folder.path().join("values.env");
        fs::write(&lines, "DB_HOST=line.example\n").unwrap();
        let values = values(folder.path(), Some(lines), "shop=db-port,db-host");
        let host = || values.config(&shop(), &component()).unwrap().remove("host").unwrap();
        assert_eq!(host(), "line.example");
        fs::write(folder.path().join("db-host"), "file.example\r\n").unwrap();
        assert_eq!(host(), "file.example");
    }
}
