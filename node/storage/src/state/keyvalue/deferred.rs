//! The changes of `majority` replicas that are applied, and wait in memory for the next flush. Their logs have them.
//!
//! A commit of the database costs many pages, however little it changes. [Readers](super::reader) add these changes to the
//! rows, so they work on a full disk too.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::Result;
use parking_lot::Mutex;
use wattle_contracts::provider::StoredValue;

use super::reader::Found;
use super::{Change, KeyOf};

/// Maximum size of one store's changes, in bytes.
const MAX_BYTES: usize = 256 << 10;

/// The memory of a change besides its names and its value, in bytes.
const CHANGE_BYTES: usize = 128;

/// The newest change of each key.
pub(super) type Changes = BTreeMap<KeyOf, Option<StoredValue>>;

/// The changes of all stores, by name.
#[derive(Default)]
pub(super) struct DeferredStores(Mutex<BTreeMap<String, Arc<Deferred>>>);

/// The changes of one store.
#[derive(Default)]
pub(super) struct Deferred {
    /// Held while changes are added or written, so that an older value never overwrites a newer one.
    turn: tokio::sync::Mutex<()>,
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    /// Shared, so that a reader needs no copy.
    changes: Arc<Changes>,
    bytes: usize,
}

impl DeferredStores {
    /// `None` if `store` has never had any.
    pub(super) fn get(&self, store: &str) -> Option<Arc<Deferred>> {
        self.0.lock().get(store).cloned()
    }

    pub(super) fn get_or_insert(&self, store: &str) -> Arc<Deferred> {
        Arc::clone(self.0.lock().entry(store.to_owned()).or_default())
    }

    /// The changes of `store`, if it has any. Take them before reading its rows: they leave the memory only once those have them.
    pub(super) fn changes(&self, store: &str) -> Option<Arc<Changes>> {
        let changes = Arc::clone(&self.get(store)?.waiting.lock().changes);
        (!changes.is_empty()).then_some(changes)
    }

    /// A snapshot of the database from `read`, with the changes of `store` at that moment. Earlier ones would hide newer rows.
    pub(super) fn beside<T>(
        &self,
        store: &str,
        read: impl Fn() -> Result<T>,
    ) -> Result<(T, Option<Arc<Changes>>)> {
        loop {
            // Without any, the rows are a state of the store, whatever is deferred meanwhile.
            let Some(changes) = self.changes(store) else { return Ok((read()?, None)) };
            let snapshot = read()?;
            if self.changes(store).is_some_and(|now| Arc::ptr_eq(&now, &changes)) {
                return Ok((snapshot, Some(changes)));
            }
        }
    }

    /// The stores that have a value here, and so perhaps none in the database.
    pub(super) fn stores_with_values(&self) -> Vec<String> {
        let has_value =
            |deferred: &Deferred| deferred.waiting.lock().changes.values().any(Option::is_some);
        self.0.lock().iter().filter(|(_, it)| has_value(it)).map(|(name, _)| name.clone()).collect()
    }

    /// Forgets the changes of a store whose rows are about to be deleted.
    pub(super) async fn discard(&self, store: &str) {
        let Some(deferred) = self.get(store) else { return };
        let _turn = deferred.turn.lock().await;
        *deferred.waiting.lock() = Waiting::default();
        self.0.lock().remove(store);
    }
}

impl Deferred {
    /// Adds `changes`, or returns them if they don't fit.
    pub(super) async fn add(&self, changes: Vec<Change>) -> Result<(), Vec<Change>> {
        let _turn = self.turn.lock().await;
        let mut waiting = self.waiting.lock();
        let added: usize = changes.iter().map(|(key, stored)| size(key, stored.as_ref())).sum();
        if waiting.bytes + added > MAX_BYTES {
            return Err(changes);
        }

        waiting.bytes += added;
        for (key, stored) in changes {
            if let Some(replaced) = Arc::make_mut(&mut waiting.changes).insert(key.clone(), stored)
            {
                waiting.bytes -= size(&key, replaced.as_ref());
            }
        }
        Ok(())
    }

    /// Passes its changes, and then the `later` ones, to `write`. It keeps its own unless that succeeds.
    pub(super) async fn write_with<F: Future<Output = Result<()>>>(
        &self,
        later: Vec<Change>,
        write: impl FnOnce(Vec<Change>) -> F,
    ) -> Result<()> {
        let _turn = self.turn.lock().await;
        let own = Arc::clone(&self.waiting.lock().changes);
        if own.is_empty() {
            return if later.is_empty() { Ok(()) } else { write(later).await };
        }

        // A reader may see the written rows while it still gets these, so they must not be older.
        let all: Changes = Changes::clone(&own).into_iter().chain(later).collect();
        let rows = all.clone().into_iter().collect();
        self.waiting.lock().changes = Arc::new(all);
        let written = write(rows).await;

        let mut waiting = self.waiting.lock();
        match written {
            Ok(()) => *waiting = Waiting::default(),
            Err(_) => waiting.changes = own,
        }
        written
    }
}

/// The `stored` rows after the `deferred` changes. Both are in the order of their keys.
pub(super) fn merged<'a>(
    stored: impl Iterator<Item = Result<(KeyOf, Found<'a>)>>,
    deferred: impl Iterator<Item = (&'a KeyOf, &'a Option<StoredValue>)>,
) -> impl Iterator<Item = Result<(KeyOf, Found<'a>)>> {
    let mut stored = stored.peekable();
    let mut deferred = deferred.peekable();
    std::iter::from_fn(move || {
        loop {
            let is_next = |(key, _): &(&KeyOf, _)| match stored.peek() {
                Some(row) => row.as_ref().is_ok_and(|(next, _)| *key <= next),
                None => true,
            };
            let Some((key, change)) = deferred.next_if(is_next) else { return stored.next() };

            stored.next_if(|row| row.as_ref().is_ok_and(|(replaced, _)| replaced == key));
            if let Some(value) = change {
                return Some(Ok((key.clone(), Found::Deferred(value))));
            }
        }
    })
}

fn size((bucket, key): &KeyOf, stored: Option<&StoredValue>) -> usize {
    CHANGE_BYTES + bucket.len() + key.len() + stored.map_or(0, |stored| stored.value.len())
}
