//! Helpers for the tests of all formats.

use std::fs;
use std::path::PathBuf;

use tempfile::TempDir;
use wattle_contracts::manifest::ManifestError;

use super::{ImportOptions, Imported, import};

/// The temporary folder of an app called `shop`.
pub(super) struct AppFolder(TempDir);

impl AppFolder {
    pub(super) fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join("shop").join(name)
    }

    pub(super) fn write(&self, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let path = self.path(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, content).unwrap();
        path
    }

    pub(super) fn import(&self, name: &str, text: &str) -> Imported {
        self.import_with(name, text, &ImportOptions::default()).unwrap()
    }

    pub(super) fn import_with(
        &self,
        name: &str,
        text: &str,
        options: &ImportOptions,
    ) -> Result<Imported, ManifestError> {
        let imported = import(self.write(name, text).to_str().unwrap(), text.as_bytes(), options)?;
        imported.copy_files().unwrap();
        Ok(imported)
    }

    /// The files below a folder, in order.
    pub(super) fn files(&self, name: &str) -> Vec<String> {
        let root = self.path(name);
        let all = walkdir::WalkDir::new(&root).sort_by_file_name().into_iter().flatten();
        let files = all.filter(|entry| !entry.file_type().is_dir());
        files.map(|entry| entry.path().strip_prefix(&root).unwrap().display().to_string()).collect()
    }
}

/// The error for a manifest.
pub(super) fn refusal(name: &str, text: &str) -> String {
    import(name, text.as_bytes(), &ImportOptions::default()).unwrap_err().to_string()
}

impl Imported {
    /// Asserts that the manifest has each part, in which `'` stands for `"`.
    #[track_caller]
    pub(super) fn assert_has(&self, parts: &[&str]) {
        let manifest = self.manifest.to_string();
        for part in parts {
            assert!(manifest.contains(&part.replace('\'', "\"")), "{part}\n{manifest}");
        }
    }

    /// Asserts that there is one note for each part, and no other.
    #[track_caller]
    pub(super) fn assert_notes(&self, parts: &[&str]) {
        for part in parts {
            assert!(self.notes.iter().any(|note| note.contains(part)), "{part}: {:#?}", self.notes);
        }
        assert_eq!(self.notes.len(), parts.len(), "{:#?}", self.notes);
    }

    /// The links, each as `FROM>TO`.
    pub(super) fn links(&self) -> Vec<String> {
        self.manifest.links.iter().map(|link| format!("{}>{}", link.from, link.to)).collect()
    }
}
