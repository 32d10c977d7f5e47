//! Discovery of nodes on the same machine, through a folder with one file per running node.
//!
//! A node holds a lock on its file while it runs. An unlocked file was left by a crashed node, and
//! is ignored.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use libp2p::Multiaddr;
use serde::{Deserialize, Serialize};
use wattle_contracts::id::{MeshId, NodeId};

use super::canonical;
use crate::config::HostDirectory;
use crate::error::MeshError;

/// Maximum size of an entry, in bytes.
const MAX_FILE: u64 = 16 * 1024;

/// Maximum number of files read per scan.
const MAX_FILES: usize = 1024;

/// Age after which a crashed node's file is removed.
const STALE_AFTER: Duration = Duration::from_secs(24 * 3600);

/// Interval between full scans while the folder is unchanged.
const RESCAN_INTERVAL: Duration = Duration::from_secs(10);

/// Changes at least this far apart have different timestamps.
const TIMESTAMP_GRANULARITY: Duration = Duration::from_secs(2);

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    node: NodeId,
    addresses: Vec<Multiaddr>,
}

/// The folder, and this node's file in it.
#[derive(Debug)]
pub(crate) struct HostFiles {
    folder: PathBuf,
    node: NodeId,
    /// This node's file, which holds the lock.
    own: Option<File>,
    /// The time of the last full scan, and the folder's modification time then.
    looked: Option<(Instant, SystemTime)>,
}

impl HostFiles {
    /// Opens this user's folder for `mesh`, creating it if necessary.
    pub(crate) fn open(
        place: &HostDirectory,
        mesh: MeshId,
        node: NodeId,
    ) -> Result<Option<Self>, MeshError> {
        let root = match place {
            HostDirectory::Off => return Ok(None),
            HostDirectory::At(root) => root.clone(),
            HostDirectory::Default => default_root(),
        };
        // A mesh id contains a `:`, which some tools treat as a separator.
        let folder = root.join(mesh.to_string().replace(':', "-"));
        private_folder(&root).and_then(|()| private_folder(&folder)).map_err(|source| {
            let path = folder.display().to_string();
            MeshError::File { what: "the host-local directory", path, source }
        })?;
        Ok(Some(Self { folder, node, own: None, looked: None }))
    }

    pub(crate) fn node(&self) -> NodeId {
        self.node
    }

    /// Publishes this node's addresses.
    pub(crate) fn announce(&mut self, addresses: &[Multiaddr]) -> io::Result<()> {
        let entry = Entry { node: self.node, addresses: addresses.to_vec() };
        let text = serde_json::to_vec(&entry)?;
        // Lock before renaming, so that the file is never visible unlocked.
        let draft = self.folder.join(format!(".{}.{}", self.node, std::process::id()));
        let mut file =
            OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&draft)?;
        file.lock()?;
        file.write_all(&text)?;
        fs::rename(&draft, self.own_path())?;
        self.own = Some(file);
        Ok(())
    }

    /// The addresses of another running node that claims this node's id.
    pub(crate) fn duplicate(&self) -> Option<Vec<Multiaddr>> {
        if self.is_announced() {
            return None;
        }
        let entry = read(&self.own_path()).ok().flatten()?;
        Some(entry.addresses.iter().filter_map(canonical).collect())
    }

    /// Whether this node's file is still the one that it wrote.
    pub(crate) fn is_announced(&self) -> bool {
        let same = |own: &File| -> io::Result<bool> {
            Ok(own.metadata()?.ino() == fs::metadata(self.own_path())?.ino())
        };
        self.own.as_ref().is_some_and(|own| same(own).unwrap_or(false))
    }

    /// Returns [`HostFiles::others`] if the folder may have changed since the last call or a rescan
    /// is due, and otherwise nothing. With many nodes, opening every file each second would
    /// dominate an idle node's work. A node that starts or restarts creates a file, which changes
    /// the folder.
    pub(crate) fn news(&mut self) -> io::Result<Vec<(NodeId, Vec<Multiaddr>)>> {
        let changed = fs::metadata(&self.folder)?.modified()?;
        // File times are only as precise as the kernel's clock, so a folder that just changed may
        // change again without a new timestamp.
        let is_settled = changed.elapsed().is_ok_and(|age| age > TIMESTAMP_GRANULARITY);
        let is_known =
            |(at, then): &(Instant, SystemTime)| at.elapsed() < RESCAN_INTERVAL && *then == changed;
        if is_settled && self.looked.as_ref().is_some_and(is_known) {
            return Ok(Vec::new());
        }
        let others = self.others()?;
        self.looked = is_settled.then(|| (Instant::now(), changed));
        Ok(others)
    }

    /// The other running nodes.
    fn others(&self) -> io::Result<Vec<(NodeId, Vec<Multiaddr>)>> {
        let mut found = Vec::new();
        for file in fs::read_dir(&self.folder)?.take(MAX_FILES) {
            let path = file?.path();
            let is_entry = path.extension().is_some_and(|ending| ending == "json");
            if !is_entry || path == self.own_path() {
                continue;
            }
            // One file that can't be read must not hide the others.
            if let Ok(Some(entry)) = read(&path) {
                found.push((entry.node, entry.addresses.iter().filter_map(canonical).collect()));
            }
        }
        Ok(found)
    }

    /// Removes this node's file.
    pub(crate) fn withdraw(&mut self) {
        if self.is_announced() {
            let _ = fs::remove_file(self.own_path());
        }
        self.own = None;
    }

    fn own_path(&self) -> PathBuf {
        self.folder.join(format!("{}.json", self.node))
    }
}

impl Drop for HostFiles {
    fn drop(&mut self) {
        self.withdraw();
    }
}

/// Reads an entry, if its node is running.
fn read(path: &Path) -> io::Result<Option<Entry>> {
    let file = File::open(path)?;
    match file.try_lock_shared() {
        // The file is unlocked, so its node is gone.
        Ok(()) => {
            let age = file.metadata()?.modified()?.elapsed().unwrap_or_default();
            if age > STALE_AFTER {
                fs::remove_file(path)?;
            }
            return Ok(None);
        }
        Err(TryLockError::WouldBlock) => {}
        Err(TryLockError::Error(error)) => return Err(error),
    }
    let mut text = Vec::new();
    file.take(MAX_FILE).read_to_end(&mut text)?;
    Ok(Some(serde_json::from_slice(&text)?))
}

fn default_root() -> PathBuf {
    match std::env::var_os("XDG_RUNTIME_DIR").filter(|path| !path.is_empty()) {
        Some(runtime) => PathBuf::from(runtime).join("wattle"),
        None => std::env::temp_dir().join(format!("wattle-{}", rustix::process::getuid().as_raw())),
    }
}

/// Creates a folder private to this user, or checks that this user owns the existing one. In a
/// temporary directory, anybody could have created it.
fn private_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    let metadata = fs::symlink_metadata(path)?;
    let own = metadata.uid() == rustix::process::getuid().as_raw();
    if metadata.is_dir() && own {
        Ok(())
    } else {
        Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            "it belongs to another user or is not a folder",
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(root: &Path, node: u8) -> HostFiles {
        let place = HostDirectory::At(root.to_owned());
        let mesh = MeshId::from_bytes([1; 32]);
        HostFiles::open(&place, mesh, NodeId::from_bytes([node; 32])).unwrap().unwrap()
    }

    fn address(port: u16) -> Multiaddr {
        format!("/ip4/127.0.0.1/udp/{port}/quic-v1").parse().unwrap()
    }

    #[test]
    fn living_nodes_see_each_other_and_not_the_dead() {
        let root = tempfile::tempdir().unwrap();
        let (mut one, mut two) = (files(root.path(), 1), files(root.path(), 2));
        one.announce(&[address(1)]).unwrap();
        two.announce(&[address(2)]).unwrap();
        assert_eq!(one.others().unwrap(), [(two.node, vec![address(2)])]);
        assert_eq!(two.others().unwrap(), [(one.node, vec![address(1)])]);

        // A new address replaces the old one atomically.
        two.announce(&[address(3)]).unwrap();
        assert_eq!(one.others().unwrap(), [(two.node, vec![address(3)])]);

        // A crash leaves the file, but not the lock.
        two.own = None;
        assert!(two.own_path().exists());
        assert!(one.others().unwrap().is_empty());
    }

    #[test]
    fn new_nodes_are_reported_immediately_and_known_ones_periodically() {
        let root = tempfile::tempdir().unwrap();
        let (mut one, mut two) = (files(root.path(), 1), files(root.path(), 2));
        two.announce(&[address(2)]).unwrap();
        let there = [(two.node, vec![address(2)])];
        // While the folder could change unnoticed, every call scans it.
        assert_eq!(one.news().unwrap(), there);
        assert_eq!(one.news().unwrap(), there);
        let long_ago = SystemTime::now() - Duration::from_secs(60);
        let settle = || File::open(&one.folder).unwrap().set_modified(long_ago).unwrap();
        settle();
        assert_eq!(one.news().unwrap(), there);
        assert_eq!(one.news().unwrap(), []);
        let mut three = files(root.path(), 3);
        three.announce(&[address(3)]).unwrap();
        assert_eq!(one.news().unwrap().len(), 2);
        File::open(&one.folder).unwrap().set_modified(long_ago).unwrap();
        one.news().unwrap();
        one.looked = one.looked.map(|(at, changed)| (at - RESCAN_INTERVAL, changed));
        assert_eq!(one.news().unwrap().len(), 2);
    }

    #[test]
    fn two_living_nodes_with_one_key_notice_each_other() {
        let root = tempfile::tempdir().unwrap();
        let [mut one, mut copy] = [(); 2].map(|()| files(root.path(), 1));
        assert_eq!(one.duplicate(), None);
        one.announce(&[address(1)]).unwrap();
        assert_eq!((one.duplicate(), copy.duplicate()), (None, Some(vec![address(1)])));
        copy.announce(&[address(2)]).unwrap();
        assert_eq!((one.duplicate(), copy.duplicate()), (Some(vec![address(2)]), None));
        // It was killed.
        copy.own = None;
        assert_eq!(one.duplicate(), None);
    }

    #[test]
    fn a_node_notices_that_its_file_is_gone() {
        let root = tempfile::tempdir().unwrap();
        let mut one = files(root.path(), 1);
        one.announce(&[address(1)]).unwrap();
        assert!(one.is_announced());
        fs::remove_file(one.own_path()).unwrap();
        assert!(!one.is_announced());
    }

    #[test]
    fn invalid_files_in_the_folder_are_ignored() {
        let root = tempfile::tempdir().unwrap();
        let (one, mut two) = (files(root.path(), 1), files(root.path(), 2));
        two.announce(&[address(2)]).unwrap();
        let rubbish = File::create(one.folder.join("x.json")).unwrap();
        rubbish.lock().unwrap();
        (&rubbish).write_all(b"{]").unwrap();
        assert_eq!(one.others().unwrap().len(), 1);
    }

    #[test]
    fn the_folder_is_private() {
        let root = tempfile::tempdir().unwrap();
        let one = files(root.path(), 1);
        assert_eq!(fs::metadata(&one.folder).unwrap().mode() & 0o777, 0o700);
    }
}
