//! Keeps the rows of different stores in different pages, so that a damaged page belongs to one store.
//!
//! All stores share one table. redb neither merges nor shares a leaf whose single value fills a page, so one such row
//! after each store separates it from the next. Its name is not that of any store, so earlier versions ignore it.

use anyhow::Result;
use redb::{ReadableTable as _, Value as _};

use super::{KeyValueTables, VALUES, WritableValues};
use crate::state::catch_damage;

/// Appended to a store's name, this gives the name that sorts directly after it.
pub(in crate::state) const SPACER_MARK: char = '\0';

const PAGE_BYTES: usize = 4096;

/// The keys and values of a spacer. The empty row sorts first and ends the store's last leaf. Without it, a key above all
/// others of the store would be routed to the large row's leaf, and get a page of its own.
static SPACER: [(&str, &[u8]); 2] = [("page", &[0; PAGE_BYTES]), ("", &[])];

pub(in crate::state) fn is_spacer(store: &str) -> bool {
    store.ends_with(SPACER_MARK)
}

/// The store of an encoded key.
pub(in crate::state) fn store_of(key: &[u8]) -> &str {
    <(&str, &str, &str)>::from_bytes(key).0
}

/// Adds the missing rows of the spacer of `store`, before `incoming` keys are written to it.
pub(super) fn insert(table: &mut WritableValues<'_>, store: &str, incoming: usize) -> Result<()> {
    let name = format!("{store}{SPACER_MARK}");
    for (key, value) in SPACER {
        let is_due = || -> Result<bool> {
            if table.get((&*name, "", key))?.is_some() {
                return Ok(false);
            }
            // A store with a single key has nothing to pack, and keeps that key alone in its leaf.
            let mut rows = table.range((store, "", "")..(&*name, "", ""))?;
            Ok(!value.is_empty() || incoming > 1 || rows.nth(1).is_some())
        };
        // A damaged page here must not fail a write to another one.
        if catch_damage(is_due).unwrap_or(false) {
            table.insert((&*name, "", key), value)?;
        }
    }
    Ok(())
}

pub(super) fn remove(table: &mut WritableValues<'_>, store: &str) -> Result<()> {
    let name = format!("{store}{SPACER_MARK}");
    for (key, _) in SPACER {
        table.remove((&*name, "", key))?;
    }
    Ok(())
}

impl KeyValueTables {
    /// Adds the spacers of stores that an earlier version has written.
    pub async fn separate_stores(&self) -> Result<()> {
        let stores = self.bulk_read(Self::stores_with_rows).await?;
        if stores.is_empty() {
            return Ok(());
        }
        let bytes = (stores.len() * 2 * PAGE_BYTES) as u64;
        self.database
            .write_with_room(bytes, move |transaction| {
                let mut table = transaction.open_table(VALUES)?;
                stores.iter().try_for_each(|store| insert(&mut table, store, 0))
            })
            .await
    }
}
