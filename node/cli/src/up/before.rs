//! A snapshot of a data folder before `wattle up -d`, which is restored if that fails.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use wattle_node_daemon::OtelVariables;
use wattle_node_local::data_dir::CERTIFICATE;

use super::background::LOG;
use super::proxy::ProxyVariables;
use crate::settings::{self, FILE};

/// A data folder as it was.
#[derive(Debug)]
pub(super) struct Before {
    data: PathBuf,
    settings: Option<Vec<u8>>,
    otel_variables: Option<Vec<u8>>,
    proxy_variables: Option<Vec<u8>>,
    certificate: Option<Vec<u8>>,
    /// The names of the entries that existed.
    entries: BTreeSet<OsString>,
}

impl Before {
    pub(super) fn of(data: &Path) -> Result<Self> {
        let read = |name: &str| {
            let path = data.join(name);
            match fs::read(&path) {
                Ok(text) => Ok(Some(text)),
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
                Err(error) => Err(error).with_context(|| format!("can't read {}", path.display())),
            }
        };
        let entries = fs::read_dir(data).into_iter().flatten().flatten();
        Ok(Self {
            data: data.into(),
            settings: read(FILE)?,
            otel_variables: read(OtelVariables::FILE)?,
            proxy_variables: read(ProxyVariables::FILE)?,
            certificate: read(CERTIFICATE)?,
            entries: entries.map(|entry| entry.file_name()).collect(),
        })
    }

    /// Whether the node has settings already.
    pub(super) fn has_settings(&self) -> bool {
        self.settings.is_some()
    }

    /// Whether the node belongs to a mesh already.
    pub(super) fn is_member(&self) -> bool {
        self.certificate.is_some()
    }

    /// Restores the previous settings.
    pub(super) fn put_back_settings(&self) {
        self.put_back_file(FILE, self.settings.as_deref());
        self.put_back_file(OtelVariables::FILE, self.otel_variables.as_deref());
        self.put_back_file(ProxyVariables::FILE, self.proxy_variables.as_deref());
    }

    /// Restores everything after a mesh has refused the node, which must have stopped. A folder that belonged to no
    /// mesh can then join any mesh again.
    pub(super) fn put_back(&self) {
        self.put_back_settings();
        self.put_back_file(CERTIFICATE, self.certificate.as_deref());
        if self.is_member() {
            return;
        }
        for entry in fs::read_dir(&self.data).into_iter().flatten().flatten() {
            let (name, path) = (entry.file_name(), entry.path());
            if self.entries.contains(&name) || name == LOG {
                continue;
            }
            let is_folder = entry.file_type().is_ok_and(|kind| kind.is_dir());
            warn_on_failure(
                &path,
                if is_folder { fs::remove_dir_all(&path) } else { fs::remove_file(&path) },
            );
        }
    }

    fn put_back_file(&self, name: &str, text: Option<&[u8]>) {
        let path = self.data.join(name);
        match text {
            Some(text) => warn_on_failure(&path, settings::replace(&path, text)),
            None => warn_on_failure(&path, fs::remove_file(&path)),
        }
    }
}

/// Warns if a file could not be restored.
fn warn_on_failure<E: Into<anyhow::Error>>(path: &Path, put_back: Result<(), E>) {
    let Err(error) = put_back else { return };
    let error: anyhow::Error = error.into();
    let missing = error.downcast_ref::<std::io::Error>().map(std::io::Error::kind);
    if missing != Some(ErrorKind::NotFound) {
        eprintln!("wattle: failed to restore {} after this attempt: {error:#}", path.display());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(folder: &Path) -> Vec<String> {
        let entries = fs::read_dir(folder).unwrap();
        let mut names: Vec<_> =
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn a_failed_start_restores_the_folder_of_a_non_member() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        fs::write(at("notes"), "mine").unwrap();
        fs::write(at(FILE), "drain = 5\n").unwrap();
        let before = Before::of(folder.path()).unwrap();
        for name in [FILE, CERTIFICATE, LOG, "node.key"] {
            fs::write(at(name), "new").unwrap();
        }
        fs::create_dir_all(at("audit/one")).unwrap();
        before.put_back();
        assert_eq!(names(folder.path()), [LOG, "notes", FILE]);
        assert_eq!(fs::read_to_string(at(FILE)).unwrap(), "drain = 5\n");
    }

    #[test]
    fn a_failed_start_leaves_the_folder_of_a_member_intact() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        fs::write(at(CERTIFICATE), "old").unwrap();
        let before = Before::of(folder.path()).unwrap();
        for name in [FILE, CERTIFICATE, "state.redb"] {
            fs::write(at(name), "new").unwrap();
        }
        before.put_back();
        assert_eq!(names(folder.path()), [CERTIFICATE, "state.redb"]);
        assert_eq!(fs::read_to_string(at(CERTIFICATE)).unwrap(), "old");
    }
}
