//! Reads the rows of one store at one moment, with the [deferred](super::deferred) changes of a replica.

use std::ops::Bound;
use std::sync::Arc;

use anyhow::Result;
use redb::{AccessGuard, ReadOnlyTable, ReadableTable as _};
use wattle_contracts::provider::StoredValue;

use super::deferred::{Changes, merged};
use super::expiry::{self, EXPIRIES};
use super::rows::{Name, now_millis, open_if_exists};
use super::spacer::SPACER_MARK;
use super::transfer::following;
use super::{KeyGap, KeyOf, KeyValueTables, VALUES, Values};

/// Rows in the order of their keys, even those that have expired.
pub(super) trait Rows<'a>: Iterator<Item = Result<(KeyOf, Found<'a>)>> {}

impl<'a, T: Iterator<Item = Result<(KeyOf, Found<'a>)>>> Rows<'a> for T {}

/// A value that is not copied yet.
pub(super) enum Found<'a> {
    InPage(AccessGuard<'a, &'static [u8]>),
    Deferred(&'a StoredValue),
}

impl Found<'_> {
    pub(super) fn bytes(&self) -> &[u8] {
        match self {
            Self::InPage(value) => value.value(),
            Self::Deferred(stored) => &stored.value,
        }
    }
}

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
    pub(super) fn find(&self, key: &KeyOf) -> Result<Option<Found<'_>>> {
        if let Some(change) = self.deferred.as_ref().and_then(|all| all.get(key)) {
            return Ok(change.as_ref().map(Found::Deferred));
        }
        let Some(values) = &self.values else { return Ok(None) };
        Ok(values.get(self.name(key))?.map(Found::InPage))
    }

    /// A copy of that.
    pub(super) fn get(&self, key: &KeyOf) -> Result<Option<StoredValue>> {
        self.find(key)?.map(|found| self.stored(key, &found)).transpose()
    }

    /// The rows that follow a key, or all rows.
    pub(super) fn after<'a>(&'a self, key: Option<&KeyOf>) -> Result<impl Rows<'a> + use<'a>> {
        self.rows(&following(key), None)
    }

    /// The rows from `first` through `last`. No page beyond them is read.
    pub(super) fn rows<'a>(
        &'a self,
        first: &KeyOf,
        last: Option<&'a KeyOf>,
    ) -> Result<impl Rows<'a> + use<'a>> {
        let start = Bound::Included(self.name(first));
        let next_store = format!("{}{SPACER_MARK}", self.store);
        let after_store = Bound::Excluded((&*next_store, "", ""));
        let end = last.map_or(after_store, |last| Bound::Included(self.name(last)));

        let found = self.values.as_ref().map(|values| values.range((start, end)));
        let stored = found.transpose()?.into_iter().flatten().map(|row| {
            let (name, value) = row?;
            let (_, bucket, key) = name.value();
            Ok(((bucket.into(), key.into()), Found::InPage(value)))
        });
        let deferred = self.deferred.as_ref().map(|all| all.range(first.clone()..));
        let deferred = deferred.into_iter().flatten();
        let deferred = deferred.take_while(move |(key, _)| last.is_none_or(|last| *key <= last));
        Ok(merged(stored, deferred))
    }

    /// A copy of the value that was `found` under `key`, with its deadline.
    pub(super) fn stored(&self, key: &KeyOf, found: &Found<'_>) -> Result<StoredValue> {
        let expires_at_millis = self.deadline(key, found)?;
        Ok(StoredValue { value: found.bytes().to_vec(), expires_at_millis })
    }

    pub(super) fn deadline(&self, key: &KeyOf, found: &Found<'_>) -> Result<Option<u64>> {
        match found {
            Found::InPage(_) => self.written_deadline(key),
            Found::Deferred(stored) => Ok(stored.expires_at_millis),
        }
    }

    pub(super) fn has_expired(&self, key: &KeyOf, found: &Found<'_>) -> Result<bool> {
        let deadline = self.deadline(key, found)?;
        Ok(deadline.is_some_and(|at| at <= self.read_at_millis.unwrap_or_else(now_millis)))
    }

    /// Reads the pages in which a change of `key` would be written.
    pub(super) fn check_pages(&self, key: &KeyOf) -> Result<()> {
        self.values.as_ref().map(|values| values.get(self.name(key))).transpose()?;
        self.written_deadline(key).map(drop)
    }

    fn written_deadline(&self, key: &KeyOf) -> Result<Option<u64>> {
        self.expiries.as_ref().map_or(Ok(None), |table| expiry::get(table, self.name(key)))
    }

    fn name<'a>(&'a self, (bucket, key): &'a KeyOf) -> Name<'a> {
        (&self.store, bucket, key)
    }
}
