//! A store of this node while it is copied to another node, or to another provider.

use anyhow::{Result, ensure};
use wattle_contracts::id::{ComponentId, NodeId};

use super::KeyValueTables;
use super::guard::KeyOf;
use super::handoff::Handoff;

/// Tracks the writes to a store. After it is dropped, the store is either unchanged or has left.
pub struct Departure {
    tables: KeyValueTables,
    store: String,
}

impl KeyValueTables {
    /// Starts tracking the writes to `store`.
    pub fn depart(&self, store: &str) -> Result<Departure> {
        self.guard.load(&self.database)?;
        ensure!(self.guard.leave(store), "it is being moved or copied already");
        Ok(Departure { tables: self.clone(), store: store.into() })
    }
}

impl Departure {
    /// The keys that were written since the last call. Later reads include those writes.
    pub async fn changes(&self) -> Result<Vec<KeyOf>> {
        self.drain(false).await
    }

    /// The same, and pauses further writes.
    pub async fn hold(&self) -> Result<Vec<KeyOf>> {
        self.drain(true).await
    }

    async fn drain(&self, hold: bool) -> Result<Vec<KeyOf>> {
        let (tables, store) = (self.tables.clone(), self.store.clone());
        // Wait for the writes in flight to an external server.
        let _alone = tables.guard.writes_outside(&store).write_owned().await;
        // On the writer's thread: all writes before this one are on the disk when it is.
        let take = move |_: &redb::WriteTransaction| tables.guard.changes(&store, hold);
        Ok(self.tables.database.write(take).await?.into_iter().collect())
    }

    /// Ends this node's role as the home: its data is stale from now on. `record` makes `to` the home.
    pub async fn leave(&self, to: NodeId, attempt: u64, record: String) -> Result<()> {
        self.end(Handoff::Moved { to, attempt, record: Some(record) }).await
    }

    /// Switches this store to `to`, which has all of its data.
    pub async fn switch(&self, to: ComponentId) -> Result<()> {
        self.end(Handoff::Switched { to }).await
    }

    async fn end(&self, end: Handoff) -> Result<()> {
        let next = end.clone();
        let written = self.tables.change_handoff(&self.store, |_, _| Ok(Some(next))).await;
        // The state on disk decides, even if the write reported a failure.
        match self.tables.guard.handoff(&self.store) {
            Some(now) if now == end => Ok(()),
            _ => written.map(drop),
        }
    }
}

impl Drop for Departure {
    fn drop(&mut self) {
        self.tables.guard.release(&self.store);
    }
}
