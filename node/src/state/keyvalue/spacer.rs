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

static SPACER: [u8; 4096] = [0; 4096];

pub(in crate::state) fn is_spacer(store: &str) -> bool {
    store.ends_with(SPACER_MARK)
}

/// The store of an encoded key.
pub(in crate::state) fn store_of(key: &[u8]) -> &str {
    <(&str, &str, &str)>::from_bytes(key).0
}

/// Adds the spacer of `store` if it is missing.
pub(super) fn insert(table: &mut WritableValues<'_>, store: &str) -> Result<()> {
    let name = format!("{store}{SPACER_MARK}");
    if catch_damage(|| Ok(table.get((&*name, "", ""))?.is_none()))? {
        table.insert((&*name, "", ""), SPACER.as_slice())?;
    }
    Ok(())
}

pub(super) fn remove(table: &mut WritableValues<'_>, store: &str) -> Result<()> {
    table.remove((&*format!("{store}{SPACER_MARK}"), "", ""))?;
    Ok(())
}

impl KeyValueTables {
    /// Adds the spacers of stores that an earlier version has written.
    pub(crate) async fn separate_stores(&self) -> Result<()> {
        let stores = self.read_much(Self::stores_with_rows).await?;
        if stores.is_empty() {
            return Ok(());
        }
        let bytes = (stores.len() * SPACER.len()) as u64;
        self.database
            .write_with_room(bytes, move |transaction| {
                let mut table = transaction.open_table(VALUES)?;
                stores.iter().try_for_each(|store| insert(&mut table, store))
            })
            .await
    }
}
