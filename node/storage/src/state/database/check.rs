//! The integrity check of the database, and its repair.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Result, ensure};
use redb::{ReadableDatabase as _, TableHandle as _};
use wattle_node_local::store_report::Damage;

use super::Database;
use super::losses::{LOSSES, Losses};
use super::pages::PageRef;
use super::rebuild::damaged_copy;
use super::walk::{CATALOG, Fault, SYSTEM, Walk};
use crate::state::damage::{DATABASE, MESSAGES, RECORDS};
use crate::state::{KeyGap, keyvalue};

/// The result of reading every page of a database.
pub struct Inspection {
    faults: Vec<Fault>,
    losses: Losses,
    /// The key-value stores that have readable rows.
    pub stores: BTreeSet<String>,
}

impl Inspection {
    /// Inspects a file that no process has open, and that was closed in good order.
    #[cfg(test)]
    pub(crate) fn of_file(path: &Path) -> Result<Self> {
        let mut walk = Walk::new(path, &|| false)?;
        let tables = walk.system()?;
        Self::of(walk, tables)
    }

    fn of(mut walk: Walk<'_>, tables: Option<PageRef>) -> Result<Self> {
        let (mut stores, mut losses) = (BTreeSet::<String>::new(), Losses::default());
        for (table, root) in walk.catalog(CATALOG, tables)? {
            walk.rows(&table, root, &mut |key, value| {
                if table == keyvalue::VALUES.name() {
                    let store = keyvalue::store_of(key).trim_end_matches(keyvalue::SPACER_MARK);
                    if !stores.contains(store) {
                        stores.insert(store.into());
                    }
                } else if table == LOSSES.name() {
                    losses = Losses::decode(value)?;
                }
                Ok(())
            })?;
        }
        Ok(Self { faults: walk.faults, losses, stores })
    }

    /// The keys that `store` lacks after a rebuild. Empty also if they are unknown.
    pub(crate) fn gaps(&self, store: &str) -> Vec<KeyGap> {
        let mut losses = self.losses.clone();
        self.faults.iter().filter(|fault| !fault.is_corrected).for_each(|fault| losses.add(fault));
        losses.gaps(store).to_vec()
    }

    /// The damage by store. `known` names further stores, whose rows may all be unreadable.
    pub fn damage(&self, known: &BTreeSet<String>) -> Vec<Damage> {
        let known = &self.stores | known;
        let mut damage: BTreeSet<Damage> =
            self.losses.names(&known).into_iter().map(lost).collect();
        for fault in &self.faults {
            let mut owners = Losses::default();
            owners.add(fault);
            let is_shared = [CATALOG, LOSSES.name()].contains(&fault.table.as_str());
            let mut owners = owners.names(&known);
            if owners.is_empty() || (is_shared && fault.is_corrected) {
                owners = [DATABASE].into();
            }
            damage.extend(owners.into_iter().map(|store| {
                if fault.is_corrected {
                    Damage::repairable(
                        store,
                        "a bit has flipped in state.redb, and is corrected when it is read",
                    )
                } else if fault.table == SYSTEM {
                    Damage::repairable(
                        store,
                        "redb's own bookkeeping in state.redb differs from its checksum",
                    )
                } else {
                    Damage::lost(store, "a page of state.redb differs from its checksum")
                }
            }));
        }
        damage.into_iter().collect()
    }
}

fn lost(store: &str) -> Damage {
    let problem = match store {
        RECORDS => {
            "some declarations were lost; other nodes send them again, and on a single node apps must be applied again"
        }
        MESSAGES => "some waiting messages were lost, or some handled ones may be delivered again",
        _ => "some of its keys are lost, so it refuses all requests",
    };
    Damage::lost(store, problem)
}

impl Database {
    /// Verifies every page on the disk, while reads and writes go on. Blocks.
    pub fn inspect(&self, is_cancelled: &dyn Fn() -> bool) -> Result<Inspection> {
        let file = &self.inner.file;
        let writing = file.lock_writes();
        let database = file.ensure_open()?;
        // Keeps the pages of the last commit from being reused. That does not hold for redb's own tables.
        let _pinned = database.begin_read()?;
        let opened = Arc::downgrade(&database);
        drop(database);
        let mut walk = Walk::new(file.path(), is_cancelled)?;
        let tables = walk.system()?;
        drop(writing);
        let inspection = Inspection::of(walk, tables)?;
        ensure!(file.is_open_as(&opened), "the database was reopened during the check: try again");
        Ok(inspection)
    }

    /// Limits the recorded losses to the stores that are `known`.
    pub fn narrow_losses(&self, known: &BTreeSet<String>) -> Result<()> {
        self.inner.file.change_losses(|losses| losses.narrow(known))
    }

    /// Removes all damaged pages, and lets `store` go on without the data in them. Writes wait meanwhile. Blocks.
    pub fn repair(&self, store: &str, is_cancelled: &dyn Fn() -> bool) -> Result<()> {
        self.drop_damaged_pages(is_cancelled)?;
        let has_lost_keys = self.losses().get().check(store).is_err();
        if has_lost_keys {
            keyvalue::mark_incomplete(self, store)?;
        }
        self.inner.file.change_losses(|losses| losses.remove(store))
    }

    /// Rebuilds the file if it is damaged, and records the losses. Blocks.
    pub(crate) fn drop_damaged_pages(&self, is_cancelled: &dyn Fn() -> bool) -> Result<()> {
        let file = &self.inner.file;
        if !self.inspect(is_cancelled)?.faults.is_empty() {
            file.rebuild(&file.lock_writes(), is_cancelled)?;
        }
        Ok(())
    }

    /// Records that `store` has the keys in `gap` again. Blocks.
    pub(crate) fn close_gap(&self, store: &str, gap: &KeyGap) -> Result<()> {
        self.inner.file.change_losses(|losses| losses.close(store, gap))
    }

    /// Deletes the file that a rebuild has kept, once no store needs it.
    pub fn delete_damaged_copy(&self) -> Result<()> {
        if *self.losses().get() != Losses::default() {
            return Ok(());
        }
        match std::fs::remove_file(damaged_copy(self.inner.file.path())) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }
}

/// Whether a table that a node reads whole at its start has a page that can't be read.
pub(super) fn is_startup_data_damaged(path: &Path) -> Result<bool> {
    let mut walk = Walk::new(path, &|| false)?;
    let tables = walk.system()?;
    for (table, root) in walk.catalog(CATALOG, tables)? {
        if ![
            keyvalue::VALUES.name(),
            keyvalue::EXPIRIES.name(),
            keyvalue::MERGING.name(),
            crate::state::messages::BODIES.name(),
        ]
        .contains(&table.as_str())
        {
            walk.rows(&table, root, &mut |_, _| Ok(()))?;
        }
    }
    Ok(walk.faults.iter().any(|fault| !fault.is_corrected))
}
