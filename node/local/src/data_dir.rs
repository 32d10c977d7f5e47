//! The data folder of a node: its key, its certificate, and all other state that must survive a restart.

mod default_root;
mod formats;
mod lines;
mod lock;

use std::fs::{self, File, OpenOptions};
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use wattle_contracts::credential::Credential;
use wattle_contracts::id::{CellName, MeshId, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::trust::{Authority, NodeCertificate};
use zeroize::Zeroizing;

use crate::input;

pub use lines::{pairs, read_lines, text_of_pairs};
pub use lock::{
    DataDirLock, NEEDS_TAIL, Release, await_release, lock_soon, may_roll_back_before, release,
};

/// This release, as far as on-disk formats depend on it.
pub const RELEASE: Release = (0, 4);

/// The file beside the node's database with the newest writes to the logs of its replicas.
pub const DATABASE_TAIL: &str = "state.redb.tail";

/// The data folder of the node that runs as a system service.
pub const SERVICE_DATA: &str = "/var/lib/wattle";
/// The API socket of the node that runs as a system service.
pub const SERVICE_SOCKET: &str = "/run/wattle/api.sock";

/// A node's data folder. Only its owner may access it.
#[derive(Debug, Clone)]
pub struct DataDir {
    root: PathBuf,
}

impl DataDir {
    /// Opens the folder at `root`, and creates it if it is missing.
    pub fn open(root: &Path) -> Result<Self> {
        make_private_folder(root).with_context(|| {
            format!("can't create the data folder {} (--data names another)", root.display())
        })?;
        let root = root
            .canonicalize()
            .with_context(|| format!("can't open the data folder {}", root.display()))?;
        Ok(Self { root })
    }

    /// The default data folder.
    pub fn default_root() -> PathBuf {
        default_root::default_root()
    }

    /// Locks the folder against other nodes until the lock is dropped. Also fails if it needs a later version.
    pub fn lock(&self) -> Result<DataDirLock> {
        self.lock_on_trial(None)
    }

    /// Like [`Self::lock`], for a program that may be rolled back to `fallback`. Until [`DataDirLock::end_trial`], the
    /// folder gets no format that would keep that release out.
    pub fn lock_on_trial(&self, fallback: Option<Release>) -> Result<DataDirLock> {
        let root = self.root.display();
        if self.root.join(BACKUP).exists() {
            bail!(
                "{root} is a backup, or a part of one, so a node can't run on it; to restore it: \
                 wattle node restore {root} --data FOLDER"
            );
        }
        let lock = DataDirLock::take(&self.root, RELEASE)?;
        match fallback {
            Some(fallback) => lock.begin_trial(fallback)?,
            None => formats::check(&self.root)?,
        }
        Ok(lock)
    }

    /// The node's key, generated if it is missing.
    pub fn node_key(&self) -> Result<SigningKey> {
        if self.root.join(NEXT_NODE_KEY).exists() {
            bail!(
                "a key rotation in {} was not finished; to finish it: wattle node rotate-key",
                self.root.display()
            );
        }
        key_or_new(&self.root.join(NODE_KEY))
    }

    /// The node's key, even during a key rotation.
    pub fn known_node_key(&self) -> Result<SigningKey> {
        read_key(&self.root.join(NODE_KEY))
    }

    /// The node's next key, generated if it is missing.
    pub fn next_node_key(&self) -> Result<SigningKey> {
        key_or_new(&self.root.join(NEXT_NODE_KEY))
    }

    /// Replaces the node's key with the next one.
    pub fn take_next_node_key(&self) -> Result<()> {
        let (from, to) = (self.root.join(NEXT_NODE_KEY), self.root.join(NODE_KEY));
        fs::rename(&from, &to)
            .and_then(|()| File::open(&self.root)?.sync_all())
            .with_context(|| format!("can't rename {} to {}", from.display(), to.display()))
    }

    /// Moves the files that only the previous key can open or verify into a folder of their own.
    pub fn put_former_aside(&self, former: NodeId) -> Result<()> {
        let folder = self.root.join(FORMER).join(former.to_string());
        make_private_folder(&folder)
            .with_context(|| format!("can't create the folder {}", folder.display()))?;
        let key = fs::read(self.root.join(NODE_KEY))?;
        replace_file(&folder.join(NODE_KEY), &key)?;
        let (from, to) = (Self::audit_of(&self.root), Self::audit_of(&folder));
        if from.exists() && !to.exists() {
            fs::rename(&from, &to)
                .and_then(|()| File::open(&folder)?.sync_all())
                .with_context(|| format!("can't move {} to {}", from.display(), to.display()))
        } else {
            Ok(())
        }
    }

    /// The node's previous keys.
    pub fn former_node_keys(&self) -> Result<Vec<SigningKey>> {
        let folder = self.root.join(FORMER);
        let entries = match fs::read_dir(&folder) {
            Ok(entries) => entries,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => {
                return Err(error).with_context(|| format!("can't read {}", folder.display()));
            }
        };
        entries.map(|entry| read_key(&entry?.path().join(NODE_KEY))).collect()
    }

    /// Whether the node has joined with an invitation to an offline site.
    pub fn has_invitation_key(&self) -> bool {
        self.root().join(INVITATION_KEY).exists()
    }

    /// Keeps the key of the invitation to an offline site, to which the site's first bundles and secrets are sealed.
    pub fn keep_invitation_key(&self, key: &SigningKey) -> Result<()> {
        replace_file(&self.root.join(INVITATION_KEY), key.to_text().as_bytes())
    }

    /// The keys beside its current one to which data for this node may be sealed: its previous keys, and that of its
    /// invitation to an offline site.
    pub fn other_opening_keys(&self) -> Result<Vec<SigningKey>> {
        let mut keys = self.former_node_keys()?;
        match read_key(&self.root.join(INVITATION_KEY)) {
            Err(error) if is_missing(&error) => {}
            key => keys.push(key?),
        }
        Ok(keys)
    }

    /// The node's certificate, if one was kept.
    pub fn certificate(&self) -> Result<Option<NodeCertificate>> {
        let path = self.root.join(CERTIFICATE);
        match input::credential_file(&path) {
            Ok(text) => certificate_in(&text)
                .map(Some)
                .with_context(|| format!("can't use the certificate in {}", path.display())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| format!("can't read {}", path.display())),
        }
    }

    /// Whether `mesh` was created for development.
    pub fn is_dev(&self, mesh: MeshId) -> bool {
        fs::read_to_string(self.root.join(DEV)).is_ok_and(|text| text.trim() == mesh.to_string())
    }

    /// Records that `mesh` was created for development.
    pub fn mark_dev(&self, mesh: MeshId) -> Result<()> {
        replace_file(&self.root.join(DEV), format!("{mesh}\n").as_bytes())
    }

    /// Keeps `certificate` for the next start.
    pub fn keep_certificate(&self, certificate: &NodeCertificate) -> Result<()> {
        replace_file(&self.root.join(CERTIFICATE), certificate.to_text()?.as_bytes())
    }

    /// The path of the operator key in this folder, which may not exist. Only the command line reads it, never the
    /// node.
    pub fn operator_key_path(&self) -> PathBuf {
        self.root.join(OPERATOR_KEY)
    }

    /// The operator key in this folder, generated if it is missing.
    pub fn operator_key_or_new(&self) -> Result<SigningKey> {
        key_or_new(&self.operator_key_path())
    }

    /// The path of the data folder.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The path of the node's database.
    pub fn database(&self) -> PathBuf {
        self.root.join("state.redb")
    }

    /// The folder of the signed artifacts.
    pub fn artifacts(&self) -> PathBuf {
        self.root.join("artifacts")
    }

    /// The folder in which backends keep the files of providers whose home is this node.
    pub fn providers(&self) -> PathBuf {
        self.root.join(PROVIDERS)
    }

    /// The folder for the programs and files of process providers. Those that run as their own users can't access the
    /// data folder, and use one beside it.
    pub fn processes(&self, as_own_users: bool) -> PathBuf {
        if as_own_users {
            let mut beside = self.root.clone().into_os_string();
            beside.push("-processes");
            beside.into()
        } else {
            self.root.join(PROCESSES)
        }
    }

    /// The folder that caches compiled components.
    pub fn code_cache(&self) -> PathBuf {
        self.root.join("code")
    }

    /// The path of the ledger of deleted and restored stores.
    pub fn store_ledger(&self) -> PathBuf {
        self.root.join(STORE_LEDGER)
    }

    /// The path of the list of each store's home.
    pub fn homes(&self) -> PathBuf {
        self.root.join("homes")
    }

    /// The folder with the versions that the sites of each app run.
    pub fn rollouts(&self) -> PathBuf {
        self.root.join("rollouts")
    }

    /// The folder for the ledgers of webhooks.
    pub fn alerts(&self) -> PathBuf {
        self.root.join("alerts")
    }

    /// The folder for the state and the cargo of bundles.
    pub fn bundles(&self) -> PathBuf {
        self.root.join("bundles")
    }

    /// The folder of the components' logs.
    pub fn logs(&self) -> PathBuf {
        self.root.join("logs")
    }

    /// The path of the audit log in the data folder `root`.
    pub fn audit_of(root: &Path) -> PathBuf {
        root.join("audit")
    }

    /// The folder with the copies of the audit logs of the offline site `cell`, in the data folder `root`.
    pub fn audit_copies_of(root: &Path, cell: &CellName) -> PathBuf {
        root.join("bundles/audit").join(cell.as_str())
    }

    /// The node's previous ids, each with the path of its audit log.
    pub fn former_audit_logs(&self) -> Result<Vec<(NodeId, PathBuf)>> {
        let nodes = self.former_node_keys()?.into_iter().map(|key| node_id(&key));
        let log =
            |node: NodeId| (node, Self::audit_of(&self.root.join(FORMER).join(node.to_string())));
        Ok(nodes.map(log).filter(|(_, path)| path.exists()).collect())
    }

    /// The path of the node's API socket.
    pub fn socket(&self) -> PathBuf {
        self.root.join("api.sock")
    }
}

/// The names of the node's key, its next key, and the folder with its previous keys.
pub const NODE_KEY: &str = "node.key";
const NEXT_NODE_KEY: &str = "node.key.next";
const FORMER: &str = "former";

/// The file with the key of the invitation to an offline site.
const INVITATION_KEY: &str = "invitation.key";

/// The folder in a data folder for the files of backends.
pub const PROVIDERS: &str = "providers";
/// The ledger of deleted and restored stores.
pub const STORE_LEDGER: &str = "store-ledger";

/// The folder in a data folder for process providers. They write there at any time, so it can't be copied
/// consistently.
pub const PROCESSES: &str = "processes";
/// The folder of the artifacts that are still arriving.
pub const DOWNLOADS: &str = "downloads";

/// The folder in a data folder for the releases of Wattle that an upgrade has brought.
pub const PROGRAM: &str = "program";

/// The file in a data folder with the node's certificate.
pub const CERTIFICATE: &str = "node.paper";

/// The file in a data folder that names a mesh which was made there by `wattle up --dev`.
const DEV: &str = "dev";

/// The file in a folder that makes it a backup.
pub const BACKUP: &str = "wattle-backup";

/// The file in a data folder with the key of an operator.
pub const OPERATOR_KEY: &str = "operator.key";

/// Reads the key in a file, or generates it if the file is missing.
pub fn key_or_new(path: &Path) -> Result<SigningKey> {
    match read_key(path) {
        Ok(key) => Ok(key),
        Err(error) if is_missing(&error) => {
            let key = SigningKey::generate()?;
            write_private(path, key.to_text().as_bytes())?;
            Ok(key)
        }
        Err(error) => Err(error),
    }
}

/// The id of the node with this key.
pub fn node_id(key: &SigningKey) -> NodeId {
    NodeId::from_bytes(key.public())
}

fn is_missing(error: &anyhow::Error) -> bool {
    error.downcast_ref::<std::io::Error>().is_some_and(|error| error.kind() == ErrorKind::NotFound)
}

/// Creates a folder and its missing parents, accessible only to their owner.
pub fn make_private_folder(path: &Path) -> std::io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Parses the node's certificate in the text of a file.
pub fn certificate_in(text: &str) -> Result<NodeCertificate> {
    Ok(NodeCertificate::from_text(&Credential::Certificate.find(text)?)?)
}

/// Reads a private key, and refuses one that others on this machine can read.
pub fn read_key(path: &Path) -> Result<SigningKey> {
    key_in(path, &private_text(path)?)
}

fn key_in(path: &Path, text: &str) -> Result<SigningKey> {
    SigningKey::from_text(text).with_context(|| format!("can't use the key {}", path.display()))
}

fn private_text(path: &Path) -> Result<Zeroizing<String>> {
    let text = input::credential_file(path)
        .with_context(|| format!("can't read the key {}", path.display()))?;
    let mode = fs::metadata(path)?.permissions().mode();
    // Service managers and orchestrators mount a key read-only, and readable by the service's group.
    if mode & 0o077 == 0o040 {
        tracing::warn!(file = %path.display(), "the group of this key's file can read the key");
    } else if mode & 0o077 != 0 {
        bail!(
            "the key {} can be read by others (mode {:o}); make it private: chmod 600 {}",
            path.display(),
            mode & 0o777,
            path.display()
        );
    }
    Ok(text)
}

/// Reads the key of a mesh's authority, with its chain of rotations.
pub fn read_authority(path: &Path) -> Result<Authority> {
    let text = private_text(path).map_err(|error| {
        if is_missing(&error) {
            error.context(
                "the mesh's key is not here: it is on the machine where `wattle up -d` created the \
             mesh, in ~/.config/wattle/mesh.key, unless it was moved",
            )
        } else {
            error
        }
    })?;
    Authority::from_text(key_in(path, &text)?, &text)
        .with_context(|| format!("can't use the key {}", path.display()))
}

/// Opens or creates a file for reading and writing. Only its owner can read it, even in an existing folder that
/// others can access.
pub fn open_private(path: &Path) -> std::io::Result<File> {
    let mut options = OpenOptions::new();
    let options = options.read(true).write(true).create(true).truncate(false).mode(0o600);
    let file = options.open(path)?;
    if file.metadata()?.permissions().mode() & 0o077 != 0 {
        file.set_permissions(fs::Permissions::from_mode(0o600))?;
    }
    Ok(file)
}

/// Writes a new file that only its owner can read. An existing one is never overwritten.
pub fn write_private(path: &Path, content: &[u8]) -> Result<()> {
    let folder = folder_of(path);
    let write = || -> std::io::Result<()> {
        // Name the file last, so that a full disk leaves no empty key behind. The library makes temporary files
        // private.
        let mut file = tempfile::NamedTempFile::new_in(folder)?;
        file.write_all(content)?;
        file.as_file().sync_all()?;
        file.persist_noclobber(path).map_err(|error| error.error)?;
        File::open(folder)?.sync_all()
    };
    write().with_context(|| format!("can't create {}", path.display()))
}

fn folder_of(path: &Path) -> &Path {
    match path.parent() {
        Some(folder) if !folder.as_os_str().is_empty() => folder,
        _ => Path::new("."),
    }
}

/// Replaces a file so that a crash leaves the old content or the new, never a part.
pub fn replace_file(path: &Path, content: &[u8]) -> Result<()> {
    let folder = folder_of(path);
    let write = || -> std::io::Result<()> {
        let mut file = tempfile::NamedTempFile::new_in(folder)?;
        file.write_all(content)?;
        file.as_file().sync_all()?;
        file.persist(path).map_err(|error| error.error)?;
        File::open(folder)?.sync_all()
    };
    write().with_context(|| format!("can't write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_is_generated_once_and_is_private() {
        let folder = tempfile::tempdir().unwrap();
        let data_dir = DataDir::open(&folder.path().join("data")).unwrap();
        let first = data_dir.node_key().unwrap().public();
        assert_eq!(data_dir.node_key().unwrap().public(), first);
        let mode =
            |name| fs::metadata(data_dir.root.join(name)).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode("node.key"), 0o600);
        assert_eq!(mode(""), 0o700);
    }

    #[test]
    fn a_key_that_others_can_read_or_that_is_damaged_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let data_dir = DataDir::open(folder.path()).unwrap();
        data_dir.node_key().unwrap();
        let path = data_dir.root.join("node.key");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        assert!(data_dir.node_key().unwrap_err().to_string().contains("chmod 600"));
        fs::set_permissions(&path, fs::Permissions::from_mode(0o440)).unwrap();
        data_dir.node_key().unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        fs::write(&path, "wattle-private-key:xyz").unwrap();
        let error = format!("{:#}", data_dir.node_key().unwrap_err());
        assert!(error.contains("node.key") && error.contains("not a key"), "{error}");
    }

    #[test]
    fn opening_a_file_as_private_fixes_its_permissions() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state");
        let mode = || fs::metadata(&path).unwrap().permissions().mode() & 0o777;
        open_private(&path).unwrap();
        assert_eq!(mode(), 0o600);
        fs::write(&path, "kept").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        open_private(&path).unwrap();
        assert_eq!((mode(), fs::read_to_string(&path).unwrap().as_str()), (0o600, "kept"));
    }

    #[test]
    fn the_release_is_that_of_the_package() {
        assert_eq!(release(env!("CARGO_PKG_VERSION")), Some(RELEASE));
    }
}
