//! Lets checks, counts and backups open a database, whether it belongs to a running replica or not.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::Store;
use super::file::{UNFLUSHED, unsettled};
use super::view::View;
use crate::sql::sqlite::checksums::PAGE_BYTES;

/// The time for which a replica that starts waits for direct readers, before it fails and is started again.
const READER_TIMEOUT: Duration = Duration::from_secs(2);

/// The users of providers' folders in this process. Its lock on the data folder excludes other processes.
static USERS: Mutex<Users> = Mutex::new(Users { replicas: BTreeMap::new(), readers: Vec::new() });

static READER_LEFT: Condvar = Condvar::new();

/// Folders have their canonical paths.
struct Users {
    replicas: BTreeMap<PathBuf, Weak<Store>>,
    /// The folder of each direct reader.
    readers: Vec<PathBuf>,
}

/// A database to read. Drop it after its connection.
pub(in crate::sql::sqlite) enum Source {
    /// No replica writes the file meanwhile.
    Direct { file: PathBuf, folder: PathBuf },
    /// The applied state of a running replica, which goes on meanwhile.
    Replica(Arc<View>),
}

/// A replica's right to write its folder.
pub(super) struct Claim {
    folder: PathBuf,
    store: Weak<Store>,
}

impl Source {
    /// The source of the database in `file`.
    pub(in crate::sql::sqlite) fn of(file: &Path) -> io::Result<Self> {
        let database = file.parent().unwrap_or(file);
        let folder = database.parent().unwrap_or(database).canonicalize()?;
        let mut users = USERS.lock();
        let Some(store) = users.replicas.get(&folder).and_then(Weak::upgrade) else {
            users.readers.push(folder.clone());
            return Ok(Self::Direct { file: file.to_owned(), folder });
        };
        drop(users);
        let (state, name) =
            (store.state.lock(), database.file_name().and_then(|name| name.to_str()));
        let database = name.and_then(|name| state.databases.get(name)).ok_or_else(unsettled)?;
        View::new(Arc::clone(database), None).map(Self::Replica)
    }

    /// The path for SQLite.
    pub(in crate::sql::sqlite) fn path(&self) -> &Path {
        match self {
            Self::Direct { file, .. } => file,
            Self::Replica(view) => view.path(),
        }
    }

    /// Whether a replica is stopped at the commit of a damaged transaction.
    pub(in crate::sql::sqlite) fn has_damaged_transaction(&self) -> bool {
        matches!(self, Self::Replica(view) if view.database.state.read().has_damaged_transaction)
    }

    /// Fails unless the source has been a whole database so far. Otherwise a failed read does not prove damage.
    pub(in crate::sql::sqlite) fn check_settled(&self) -> io::Result<()> {
        let is_settled = match self {
            Self::Direct { file, .. } => !file.with_file_name(UNFLUSHED).exists(),
            Self::Replica(view) => view.is_settled(),
        };
        if is_settled { Ok(()) } else { Err(unsettled()) }
    }
}

impl Drop for Source {
    fn drop(&mut self) {
        let Self::Direct { folder, .. } = self else { return };
        let mut users = USERS.lock();
        if let Some(at) = users.readers.iter().position(|reader| reader == folder) {
            users.readers.swap_remove(at);
        }
        READER_LEFT.notify_all();
    }
}

impl View {
    /// Verifies every page, also the free ones: a copy to another replica includes them.
    pub(in crate::sql::sqlite) fn verify(&self, is_cancelled: &dyn Fn() -> bool) -> io::Result<()> {
        let mut pages = (0..self.size()?).step_by(PAGE_BYTES).take_while(|_| !is_cancelled());
        pages.try_for_each(|at| self.read(at, &mut []))
    }
}

impl Claim {
    /// Sends new readers of the existing folder of `store` to it, and waits for the direct ones. Blocks.
    pub(super) fn new(store: &Arc<Store>) -> io::Result<Self> {
        let claim = Self { folder: store.folder.canonicalize()?, store: Arc::downgrade(store) };
        let (mut users, until) = (USERS.lock(), Instant::now() + READER_TIMEOUT);
        users.replicas.insert(claim.folder.clone(), claim.store.clone());
        let is_read = |users: &mut Users| users.readers.contains(&claim.folder);
        let is_late = READER_LEFT.wait_while_until(&mut users, is_read, until).timed_out();
        drop(users);
        if is_late {
            Err(io::Error::other("a backup or a check is reading its databases"))
        } else {
            Ok(claim)
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut users = USERS.lock();
        if users.replicas.get(&self.folder).is_some_and(|store| store.ptr_eq(&self.store)) {
            users.replicas.remove(&self.folder);
        }
    }
}
