//! The encrypted form of a node's backup: its folder as a tar archive, in the format of `age`.
//!
//! Databases are verified as files, so the folder must exist for a moment. It is on the disk of the data folder, which has
//! the same data anyway, and never beside the encrypted file.

use std::fs::{self, File};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::{self, Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result};
use wattle_node_stores::backup::BEFORE_ENCRYPTION;

use crate::age::{Decryption, EncryptedFile, OutputClosed, Program};
use crate::store::scratch::Scratch;

/// The temporary folder of a backup that is to be encrypted.
pub(super) struct Unencrypted {
    folder: Scratch,
    /// Declared last, so that it is released after the folder is deleted.
    _lock: File,
}

/// The temporary folder of a backup that is to be restored.
pub(super) struct Decrypted(Scratch);

impl Unencrypted {
    /// Creates it in the data folder `data`.
    pub(super) fn new_in(data: &Path) -> Result<Self> {
        let shown = data.display();
        let lock =
            File::open(data).with_context(|| format!("can't open the data folder {shown}"))?;
        lock.try_lock().with_context(|| format!("another backup or a restore is using {shown}"))?;

        let folder = Scratch::replacing(&data.canonicalize()?, BEFORE_ENCRYPTION)?;
        // The node writes it, also if root runs this command.
        if rustix::process::geteuid().is_root() {
            let owner = lock.metadata()?;
            lchown(folder.path(), Some(owner.uid()), Some(owner.gid()))?;
        }
        Ok(Self { folder, _lock: lock })
    }

    pub(super) fn path(&self) -> &Path {
        self.folder.path()
    }

    pub(super) fn encrypt(self, mut file: EncryptedFile) -> Result<()> {
        let pipe = file.input().as_fd().try_clone_to_owned()?;
        let tar = Program::start(tar("-cf", self.path()).arg(".").stdout(pipe))?;
        file.finish(tar.finish()).context("no backup was written")
    }
}

impl Decrypted {
    /// Unpacks `file` on the disk of the future data folder `data`.
    pub(super) fn new(file: &Path, decryption: &Decryption, data: &Path) -> Result<Self> {
        let data = path::absolute(data)?;
        let existing = data.ancestors().find(|folder| folder.exists()).unwrap_or(&data);
        let decrypted = Self(Scratch::ignored_in(existing)?);
        fs::create_dir(decrypted.path())?;

        let mut tar = Program::start(tar("-xf", &decrypted.path()).stdin(Stdio::piped()))?;
        let outcome = match decryption.decrypt(file, None, tar.input()?.into()) {
            Err(error) if !error.is::<OutputClosed>() => return Err(error),
            outcome => outcome,
        };
        tar.finish().with_context(|| {
            format!(
                "{} is not the backup of a node, or {} has no room for it",
                file.display(),
                existing.display()
            )
        })?;
        outcome.map(|()| decrypted)
    }

    /// The backup. It is below the private folder, since the archive sets its permissions.
    pub(super) fn path(&self) -> PathBuf {
        self.0.file("backup")
    }
}

/// The command that creates or extracts the archive of `folder`, through a pipe.
fn tar(operation: &str, folder: &Path) -> Command {
    let mut tar = Command::new("tar");
    tar.env_remove("TAR_OPTIONS").args([operation, "-", "-C"]).arg(folder);
    tar
}
