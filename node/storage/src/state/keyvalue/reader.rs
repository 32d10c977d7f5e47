//! Reads the rows of one store at one moment, with the [deferred](super::deferred) changes of a replica.

use std::ops::Bound;
use std::sync::Arc;

use anyhow::Result;
use redb::{AccessGuard, ReadOnlyTable};
use wattle_contracts::provider::StoredValue;

use super::deferred::{Changes, merged};
use super::expiry::{self, EXPIRIES};
use super::rows::{Name, now_millis, open_if_exists};
use super::spacer::SPACER_MARK;
use super::transfer::following;
use super::{KeyGap, KeyOf, KeyValueTables, VALUES, Values};

/// Rows in the order of their keys, even those that have expired.
pub(super) trait Rows: Iterator<Item = Result<(KeyOf, StoredValue)>> {}

impl<T: Iterator<Item = Result<(KeyOf, StoredValue)>>> Rows for T {}

pub(super) struct RowReader {
    store: String,
    /// A table is missing until something is written to it.
    values: Option<Values>,
    expiries: Option<ReadOnlyTable<&'static str, &'static [u8]>>,
    deferred: Option<Arc<Changes>>,
    read_at_millis: Option<u64>,
}

impl RowReader {
    /// Refused if `store` has lost data.
    pub(super) fn open(tables: &KeyValueTables, store: &str) -> Result<Self> {
        Self::open_range(tables, store, &KeyGap::ALL)
    }

    /// The same for reading only `range`. Refused unless the store's losses are known to be elsewhere.
    pub(super) fn open_range(tables: &KeyValueTables, store: &str, range: &KeyGap) -> Result<Self> {
        let check = || {
            let losses = tables.database.losses().get();
            let gaps = losses.gaps(store);
            let may_overlap = gaps.is_empty() || gaps.iter().any(|gap| gap.overlaps(range));
            if may_overlap { losses.check(store) } else { Ok(()) }
        };

        // The snapshot lacks the rows of a gap that closes later, and opening the database again may find new losses.
        check()?;
        let (transaction, deferred) = tables.deferred.beside(store, || tables.database.read())?;
        check()?;

        Ok(Self {
            store: store.to_owned(),
            values: open_if_exists(&transaction, VALUES)?,
            expiries: open_if_exists(&transaction, EXPIRIES)?,
            deferred,
            read_at_millis: tables.read_at_millis,
        })
    }

    /// The value of a key, even if it has expired.
    pub(super) fn get(&self, bucket: &str, key: &str) -> Result<Option<StoredValue>> {
        let change = self.deferred.as_ref().and_then(|all| all.get(&(bucket.into(), key.into())));
        if let Some(change) = change {
            return Ok(change.clone());
        }

        let name = (&*self.store, bucket, key);
        let Some(values) = &self.values else { return Ok(None) };
        values.get(name)?.map(|value| self.stored(name, &value)).transpose()
    }

    /// The rows that follow a key, or all rows.
    pub(super) fn after<'a>(&'a self, key: Option<&KeyOf>) -> Result<impl Rows + use<'a>> {
        self.rows(&following(key), None)
    }

    /// The rows from `first` through `last`. No page beyond them is read.
    pub(super) fn rows<'a>(
        &'a self,
        first @ (bucket, key): &KeyOf,
        last: Option<&'a KeyOf>,
    ) -> Result<impl Rows + use<'a>> {
        let start = Bound::Included((&*self.store, &**bucket, &**key));
        let next_store = format!("{}{SPACER_MARK}", self.store);
        let end = match last {
            Some((bucket, key)) => Bound::Included((&*self.store, &**bucket, &**key)),
            None => Bound::Excluded((&*next_store, "", "")),
        };

        let found = self.values.as_ref().map(|values| values.range::<Name<'_>>((start, end)));
        let stored = found.transpose()?.into_iter().flatten().map(|row| {
            let (name, value) = row?;
            let name @ (_, bucket, key) = name.value();
            Ok(((bucket.into(), key.into()), self.stored(name, &value)?))
        });
        let deferred = self.deferred.as_ref().map(|all| all.range(first.clone()..));
        let deferred = deferred.into_iter().flatten();
        let deferred = deferred.take_while(move |(key, _)| last.is_none_or(|last| *key <= last));
        Ok(merged(stored, deferred))
    }

    /// Whether a value has not expired.
    pub(super) fn is_live(&self, stored: &StoredValue) -> bool {
        stored.expires_at_millis.is_none()
            || stored.is_live(self.read_at_millis.unwrap_or_else(now_millis))
    }

    /// Reads the pages in which a change of the key would be written.
    pub(super) fn check_pages(&self, bucket: &str, key: &str) -> Result<()> {
        let name = (&*self.store, bucket, key);
        self.values.as_ref().map(|values| values.get(name)).transpose()?;
        self.deadline(name).map(drop)
    }

    fn stored(&self, name: Name<'_>, value: &AccessGuard<'_, &[u8]>) -> Result<StoredValue> {
        Ok(StoredValue { value: value.value().to_vec(), expires_at_millis: self.deadline(name)? })
    }

    fn deadline(&self, name: Name<'_>) -> Result<Option<u64>> {
        self.expiries.as_ref().map_or(Ok(None), |table| expiry::get(table, name))
    }
}
