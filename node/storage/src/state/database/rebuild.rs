//! Replaces a damaged database file by one with its readable rows. redb can't drop a page that it can't read.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use redb::{Key, TableDefinition, TableHandle as _, Value, WriteTransaction};
use tempfile::TempPath;

use super::losses::{LOSSES, Losses};
use super::pages::PageRef;
use super::walk::{CATALOG, Tables, Walk};
use crate::state::{keyvalue, messages};

/// The page cache of the new file while it is written.
const CACHE_BYTES: usize = 32 << 20;

/// A complete new file that is not in place yet.
pub(super) struct Rebuilt {
    new: TempPath,
    is_lossy: bool,
}

/// The path at which the old file is kept while a loss has not been accepted.
pub(super) fn damaged_copy(path: &Path) -> PathBuf {
    path.with_added_extension("damaged")
}

impl Rebuilt {
    /// Copies the readable rows of the file at `path`, which nobody may write to meanwhile.
    pub(super) fn new(path: &Path, is_cancelled: &dyn Fn() -> bool) -> Result<Self> {
        let mut walk = Walk::new(path, is_cancelled)?;
        let (tables, is_outdated) = newest_tables(&mut walk)?;
        // A fixed name, so that the leftover of a crash is replaced.
        let new = TempPath::try_from_path(path.with_file_name(".tmp-rebuilt"))?;
        wattle_node_local::data_dir::open_private(&new)?.set_len(0)?;
        let needed = fs::metadata(path)?.blocks() * 512;
        let disk = rustix::fs::statvfs(path)?;
        ensure!(
            disk.f_bavail.saturating_mul(disk.f_frsize) >= needed,
            "rebuilding the database needs {} MiB of free disk space",
            needed.div_ceil(1 << 20)
        );
        tracing::warn!(file = %path.display(), "the database is damaged: rebuilding it from its readable pages");
        let database = redb::Builder::new().set_cache_size(CACHE_BYTES).create(&new)?;
        let transaction = database.begin_write()?;
        let mut losses = Losses::default();
        for (name, root) in &tables {
            if name == LOSSES.name() {
                walk.rows(name, *root, &mut |_, row| Losses::decode(row).map(|row| losses = row))?;
            } else {
                Table { walk: &mut walk, root: *root, to: &transaction }.copy(name)?;
            }
        }
        let lost: Vec<_> = walk.faults.iter().filter(|fault| !fault.is_corrected).collect();
        lost.iter().for_each(|fault| losses.add(fault));
        if is_outdated {
            losses.add_everything();
        }
        if is_outdated || lost.iter().any(|fault| fault.table == messages::NEXT.name()) {
            messages::skip_sequences(&transaction)?;
        }
        losses.write(&transaction)?;
        transaction.commit()?;
        database.close()?;
        Ok(Self { new, is_lossy: is_outdated || !lost.is_empty() })
    }

    /// Puts the new file in the place of the old one, which must be closed.
    pub(super) fn install(self, path: &Path) -> Result<()> {
        // A disk that failed to read a page may succeed later. The first copy has the most data, so it stays.
        if self.is_lossy
            && let Err(error) = fs::hard_link(path, damaged_copy(path))
        {
            tracing::warn!(%error, "the damaged database file is not kept");
        }
        // An operator may have run this as root, on the folder of a service.
        let old = fs::metadata(path)?;
        std::os::unix::fs::chown(&self.new, Some(old.uid()), None)?;
        self.new.persist(path)?;
        Ok(File::open(path.parent().context("the database has no folder")?)?.sync_all()?)
    }
}

/// The tables of the last commit whose list of tables is readable, and whether a later commit is lost.
fn newest_tables(walk: &mut Walk<'_>) -> Result<(Tables, bool)> {
    for (age, commit) in walk.commits().into_iter().enumerate() {
        let Some(commit) = commit else { continue };
        let tables = walk.catalog(CATALOG, commit.tables)?;
        if walk.faults.drain(..).all(|fault| fault.is_corrected) {
            return Ok((tables, age > 0));
        }
    }
    bail!("its header or its list of tables is destroyed")
}

struct Table<'a, 'w> {
    walk: &'a mut Walk<'w>,
    root: Option<PageRef>,
    to: &'a WriteTransaction,
}

impl Table<'_, '_> {
    fn copy(self, name: &str) -> Result<()> {
        match name {
            name if name == keyvalue::VALUES.name() => self.rows(keyvalue::VALUES),
            name if name == messages::HEADS.name() => self.rows(messages::HEADS),
            name if name == messages::BODIES.name() => self.rows(messages::BODIES),
            name if name == messages::NEXT.name() => self.rows(messages::NEXT),
            name if name == messages::CLOCK.name() => self.rows(messages::CLOCK),
            name if name == messages::FLOORS.name() => self.rows(messages::FLOORS),
            name if name == messages::HANDLED.name() => self.rows(messages::HANDLED),
            name => self.rows(TableDefinition::<&str, &[u8]>::new(name)),
        }
    }

    fn rows<K: Key + 'static, V: Value + 'static>(
        self,
        table: TableDefinition<'_, K, V>,
    ) -> Result<()> {
        let mut to = self.to.open_table(table)?;
        self.walk.rows(table.name(), self.root, &mut |key, value| {
            to.insert(K::from_bytes(key), V::from_bytes(value))?;
            Ok(())
        })
    }
}
