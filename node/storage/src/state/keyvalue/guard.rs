//! Which stores of this node may be written to, and what is written to one that is leaving.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use parking_lot::Mutex;
use redb::{ReadableTable as _, TableDefinition, TableError};
use tokio::sync::{RwLock, watch};

use super::handoff::{Access, Handoff, StoreAway};
use crate::state::Database;

/// What this node has of stores that move: by the store's name, a [`Handoff`] as JSON.
pub(in crate::state) const HANDOFFS: TableDefinition<'_, &str, &[u8]> =
    TableDefinition::new("handoffs");

/// The names of changed keys that are remembered while a store is copied, in bytes.
const MAX_CHANGED: usize = 64 << 20;

/// A bucket and a key in it.
pub type KeyOf = (String, String);

/// Writes wait until the last of a store that leaves is copied.
#[derive(Debug, thiserror::Error)]
#[error("the store is moving to another node")]
pub(super) struct Held;

/// Asked on the database's writer thread, so its answers are in the order of the writes.
pub(super) struct Guard {
    state: Mutex<State>,
    /// Changes whenever a store may be written to again, or has left.
    released: watch::Sender<()>,
}

#[derive(Default)]
struct State {
    /// Read from the disk when it is first needed.
    handoffs: Option<BTreeMap<String, Handoff>>,
    leaving: BTreeMap<String, Changes>,
    /// Of each store outside of the mesh: shared by its writes that are under way.
    outside: BTreeMap<String, Arc<RwLock<()>>>,
}

/// What was written to a store since it was last asked.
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
        Self { state: Mutex::default(), released: watch::Sender::new(()) }
    }

    /// Reads once what is on the disk.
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

    /// Has it read again.
    pub(super) fn unload(&self) {
        self.state.lock().handoffs = None;
    }

    pub(super) fn handoff(&self, store: &str) -> Option<Handoff> {
        self.state.lock().handoffs.as_ref()?.get(store).cloned()
    }

    pub(super) fn handoffs(&self) -> BTreeMap<String, Handoff> {
        self.state.lock().handoffs.clone().unwrap_or_default()
    }

    /// What is on the disk now.
    pub(super) fn set(&self, store: &str, handoff: Option<Handoff>) {
        let mut state = self.state.lock();
        let handoffs = state.handoffs.get_or_insert_default();
        match handoff {
            Some(handoff) => _ = handoffs.insert(store.into(), handoff),
            None => _ = handoffs.remove(store),
        }
    }

    /// Whether keys of `store` may be written now. Takes note of them where it is being copied.
    pub(super) fn write<'k>(
        &self,
        store: &str,
        bucket: &str,
        keys: impl IntoIterator<Item = &'k String>,
    ) -> Result<()> {
        let mut state = self.state.lock();
        let handoffs = state.handoffs.as_ref().context("the state of store moves is not loaded yet")?;
        if let Access::Refuse(away) = Handoff::access(handoffs.get(store)) {
            return Err(away.into());
        }
        Ok(state.note(store, bucket, keys)?)
    }

    /// The same of a store outside of the mesh, which does not move from node to node.
    pub(super) fn note<'k>(
        &self,
        store: &str,
        bucket: &str,
        keys: impl IntoIterator<Item = &'k String>,
    ) -> Result<(), Held> {
        self.state.lock().note(store, bucket, keys)
    }

    /// What the writes to a store outside of the mesh share while they are under way.
    pub(super) fn writes_outside(&self, store: &str) -> Arc<RwLock<()>> {
        Arc::clone(self.state.lock().outside.entry(store.into()).or_default())
    }

    pub(super) fn is_leaving(&self, store: &str) -> bool {
        self.state.lock().leaving.contains_key(store)
    }

    /// Begins to take note of what is written; false if that is done already.
    pub(super) fn leave(&self, store: &str) -> bool {
        let mut state = self.state.lock();
        let is_new = !state.leaving.contains_key(store);
        if is_new {
            state.leaving.insert(store.into(), Changes::default());
        }
        is_new
    }

    /// What was written since this was asked last. From now on nothing is, if `hold`.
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
