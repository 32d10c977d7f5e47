//! Hands files that root has created to the user who runs the node.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::Path;

/// A user other than root, with a group.
#[derive(Debug, Clone, Copy)]
pub(super) struct Owner {
    user: u32,
    group: u32,
}

impl Owner {
    /// The owner of `path`, if this process runs as root and the owner is someone else.
    pub(super) fn of(path: &Path) -> Option<Self> {
        let metadata = fs::metadata(path).ok()?;
        let differs = rustix::process::geteuid().is_root() && metadata.uid() != 0;
        differs.then(|| Self { user: metadata.uid(), group: metadata.gid() })
    }

    /// Makes this user the owner of `path`, if root owns it.
    pub(super) fn adopt(self, path: &Path) -> io::Result<()> {
        if fs::symlink_metadata(path)?.uid() != 0 {
            return Ok(());
        }
        lchown(path, Some(self.user), Some(self.group))
    }

    /// The same for `path` and everything below it, without following symbolic links.
    pub(super) fn adopt_tree(self, path: &Path) -> io::Result<()> {
        if fs::symlink_metadata(path)?.is_dir() {
            fs::read_dir(path)?.try_for_each(|entry| self.adopt_tree(&entry?.path()))?;
        }
        self.adopt(path)
    }
}
