//! Decides which stores of this node accept writes, and tracks the writes to a store that is leaving.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use parking_lot::Mutex;
use redb::{ReadableTable as _, TableDefinition, TableError};
use tokio::sync::{RwLock, watch};

use super::handoff::{Access, Handoff, StoreAway};
use super::import_mark::ImportMarks;
use crate::state::Database;

/// The handoff state of moving stores: a [`Handoff`] as JSON, by store name.
pub(in crate::state) const HANDOFFS: TableDefinition<'_, &str, &[u8]> =
    TableDefinition::new("handoffs");

/// Maximum total size of the changed keys that are tracked during a copy, in bytes.
const MAX_CHANGED: usize = 64 << 20;

/// A bucket and a key in it.
pub type KeyOf = (String, String);

/// Writes are paused during the last phase of a move.
#[derive(Debug, thiserror::Error)]
#[error("the store is moving to another node")]
pub(super) struct Held;

/// Consulted on the database's writer thread, so its decisions follow the order of the writes.
pub(super) struct Guard {
    state: Mutex<State>,
    /// Changes whenever a store may be written to again, or has left.
    released: watch::Sender<()>,
    pub(super) imports: ImportMarks,
}

#[derive(Default)]
struct State {
    /// Read from the disk when it is first needed.
    handoffs: Option<BTreeMap<String, Handoff>>,
    leaving: BTreeMap<String, Changes>,
    /// The stores that only the log of a replica may change.
    replicated: BTreeSet<String>,
    /// A lock for each external store, shared by its writes in flight.
    outside: BTreeMap<String, Arc<RwLock<()>>>,
}

/// The keys that were written to a store since they were last taken.
#[derive(Default)]
struct Changes {
    keys: BTreeSet<KeyOf>,
    bytes: usize,
    is_held: bool,
}

impl State {
    fn note<'k>(
        &mut self,
        store: &str,
        bucket: &str,
        keys: impl IntoIterator<Item = &'k String>,
    ) -> Result<(), Held> {
        let Some(changes) = self.leaving.get_mut(store) else { return Ok(()) };
        if changes.is_held {
            return Err(Held);
        }
        for key in keys {
            if changes.bytes < MAX_CHANGED && changes.keys.insert((bucket.into(), key.clone())) {
                changes.bytes += bucket.len() + key.len() + size_of::<KeyOf>();
            }
        }
        Ok(())
    }
}

impl Guard {
    pub(super) fn new() -> Self {
        Self {
            state: Mutex::default(),
            released: watch::Sender::new(()),
            imports: ImportMarks::default(),
        }
    }

    /// Loads the handoff states from disk, once.
    pub(super) fn load(&self, database: &Database) -> Result<()> {
        if self.state.lock().handoffs.is_some() {
            return Ok(());
        }
        let handoffs = Database::read_again(|| {
            let mut handoffs = BTreeMap::new();
            match database.read()?.open_table(HANDOFFS) {
                Ok(table) => {
                    for row in table.iter()? {
                        let (store, handoff) = row?;
                        handoffs
                            .insert(store.value().into(), serde_json::from_slice(handoff.value())?);
                    }
                }
                Err(TableError::TableDoesNotExist(_)) => {}
                Err(error) => return Err(error.into()),
            }
            Ok(handoffs)
        })?;
        self.state.lock().handoffs.get_or_insert(handoffs);
        Ok(())
    }

    /// Forces a reload.
    pub(super) fn unload(&self) {
        self.state.lock().handoffs = None;
    }

    pub(super) fn handoff(&self, store: &str) -> Option<Handoff> {
        self.state.lock().handoffs.as_ref()?.get(store).cloned()
    }

    pub(super) fn handoffs(&self) -> BTreeMap<String, Handoff> {
        self.state.lock().handoffs.clone().unwrap_or_default()
    }

    /// Updates the cached handoff state of `store` to match the disk.
    pub(super) fn set(&self, store: &str, handoff: Option<Handoff>) {
        let mut state = self.state.lock();
        let handoffs = state.handoffs.get_or_insert_default();
        match handoff {
            Some(handoff) => _ = handoffs.insert(store.into(), handoff),
            None => _ = handoffs.remove(store),
        }
    }

    /// Checks that keys of `store` may be written now, and tracks them if it is being copied.
    pub(super) fn write<'k>(
        &self,
        store: &str,
        bucket: &str,
        keys: impl IntoIterator<Item = &'k String>,
    ) -> Result<()> {
        let mut state = self.state.lock();
        let handoffs =
            state.handoffs.as_ref().context("the state of store moves is not loaded yet")?;
        if let Access::Refuse(away) = Handoff::access(handoffs.get(store)) {
            return Err(away.into());
        }
        if state.replicated.contains(store) {
            return Err(StoreAway::Moving.into());
        }
        Ok(state.note(store, bucket, keys)?)
    }

    /// The same for an external store, which does not move between nodes.
    pub(super) fn note<'k>(
        &self,
        store: &str,
        bucket: &str,
        keys: impl IntoIterator<Item = &'k String>,
    ) -> Result<(), Held> {
        self.state.lock().note(store, bucket, keys)
    }

    /// The lock that the writes in flight to an external store share.
    pub(super) fn writes_outside(&self, store: &str) -> Arc<RwLock<()>> {
        Arc::clone(self.state.lock().outside.entry(store.into()).or_default())
    }

    /// Whether any store is leaving or has a handoff state, or that is unknown.
    pub(super) fn has_moves(&self) -> bool {
        let state = self.state.lock();
        !state.leaving.is_empty() || state.handoffs.as_ref().is_none_or(|all| !all.is_empty())
    }

    pub(super) fn set_replicated(&self, store: &str, is_replicated: bool) {
        let replicated = &mut self.state.lock().replicated;
        _ = if is_replicated { replicated.insert(store.into()) } else { replicated.remove(store) };
    }

    pub(super) fn is_replicated(&self, store: &str) -> bool {
        self.state.lock().replicated.contains(store)
    }

    pub(super) fn is_leaving(&self, store: &str) -> bool {
        self.state.lock().leaving.contains_key(store)
    }

    /// Starts tracking writes. Returns false if they are tracked already.
    pub(super) fn leave(&self, store: &str) -> bool {
        let mut state = self.state.lock();
        let is_new = !state.leaving.contains_key(store);
        if is_new {
            state.leaving.insert(store.into(), Changes::default());
        }
        is_new
    }

    /// Takes the keys that were written since the last call. With `hold`, pauses further writes.
    pub(super) fn changes(&self, store: &str, hold: bool) -> Result<BTreeSet<KeyOf>> {
        let mut state = self.state.lock();
        let Some(changes) = state.leaving.get_mut(store) else { return Ok(BTreeSet::new()) };
        ensure!(
            changes.bytes < MAX_CHANGED,
            "it is written to faster than it can be copied; try again when the load is lower"
        );
        changes.is_held = hold;
        changes.bytes = 0;
        Ok(std::mem::take(&mut changes.keys))
    }

    /// The store stays, or has left: waiting callers go on.
    pub(super) fn release(&self, store: &str) {
        self.state.lock().leaving.remove(store);
        self.released.send_replace(());
    }

    pub(super) fn watch(&self) -> watch::Receiver<()> {
        self.released.subscribe()
    }
}

/// Whether a request was not answered because its store moves.
pub(super) fn is_refusal(error: &anyhow::Error) -> bool {
    error.is::<Held>() || error.is::<StoreAway>()
}
