//! The temporary files of commands that carry a whole store.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use tempfile::TempDir;

/// The exit status after Ctrl-C.
const INTERRUPTED: i32 = 130;

/// A folder for temporary files, which is deleted when the command ends, also after Ctrl-C.
pub(crate) struct Scratch(TempDir);

impl Scratch {
    pub(super) fn new_in(parent: &Path) -> Result<Self> {
        Self::create(parent, tempfile::Builder::new().prefix(".wattle-"))
    }

    /// The folder `name`, in place of one that a killed command has left. The caller must hold a lock on `parent`.
    pub(crate) fn replacing(parent: &Path, name: &str) -> Result<Self> {
        _ = fs::remove_dir_all(parent.join(name));
        Self::create(parent, tempfile::Builder::new().prefix(name).rand_bytes(0))
    }

    /// A new folder that does not count as content of a data folder.
    pub(crate) fn ignored_in(parent: &Path) -> Result<Self> {
        Self::create(parent, tempfile::Builder::new().prefix(".tmp-wattle-"))
    }

    fn create(parent: &Path, builder: &mut tempfile::Builder<'_, '_>) -> Result<Self> {
        builder.permissions(fs::Permissions::from_mode(0o700));
        let folder = builder
            .tempdir_in(parent)
            .with_context(|| format!("can't write to {}", parent.display()))?;

        let path = folder.path().to_owned();
        tokio::spawn(async move {
            if tokio::signal::ctrl_c().await.is_ok() {
                _ = fs::remove_dir_all(path);
                std::process::exit(INTERRUPTED);
            }
        });
        Ok(Self(folder))
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }
}
