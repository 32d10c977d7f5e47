//! The temporary files of commands that carry a whole store.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use tempfile::TempDir;
use tokio::signal::unix::{SignalKind, signal};
use wattle_node_local::data_dir::make_private_folder;

use crate::NodeArgs;
use crate::user_keys::cache_folder;

/// The exit status after a signal, less its number.
const SIGNALLED: i32 = 128;

/// A folder for temporary files, which is deleted when the command ends, also after Ctrl-C or SIGTERM.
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

        for kind in [SignalKind::interrupt(), SignalKind::terminate()] {
            let mut signals = signal(kind)?;
            let path = folder.path().to_owned();
            tokio::spawn(async move {
                if signals.recv().await.is_some() {
                    _ = fs::remove_dir_all(path);
                    std::process::exit(SIGNALLED + kind.as_raw_value());
                }
            });
        }
        Ok(Self(folder))
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }
}

/// The place for the content of an encrypted file: the node's data folder, whose disk is meant for such data, or else the
/// user's cache.
pub(super) fn private_place(node: &NodeArgs) -> Result<PathBuf> {
    if let Some(data) = node.data_folder().filter(|data| tempfile::tempfile_in(data).is_ok()) {
        return Ok(data);
    }

    let folder = cache_folder()?.join("unencrypted");
    make_private_folder(&folder).with_context(|| {
        format!("can't create {} ($XDG_CACHE_HOME selects another folder)", folder.display())
    })?;
    Ok(folder)
}
