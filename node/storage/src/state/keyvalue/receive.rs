//! Receives stores from other nodes, and persists the state of each move.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use redb::{ReadableTable as _, WriteTransaction};
use wattle_contracts::id::ComponentId;
use wattle_node_local::store_report::StoreSize;

use super::expiry::{self, EXPIRIES};
use super::guard::HANDOFFS;
use super::handoff::{Handoff, HandoffError, Sender};
use super::transfer::Row;
use super::{KeyValueTables, VALUES, spacer};
use crate::state::{FilePiece, ProviderFiles};

impl KeyValueTables {
    /// Prepares to receive a copy of `store`, of about `size`, from its home.
    pub async fn receive(
        &self,
        store: &str,
        from: Sender,
        size: StoreSize,
        is_home: bool,
    ) -> Result<()> {
        self.database.losses().get().check(store)?;
        let _one = self.copies.lock().await;
        let has_files =
            self.files_of(store).is_some_and(|(files, store)| files.of(&store).exists());
        let begin = move |this: Option<&Handoff>, has_values: bool| {
            Handoff::begin(this, has_values || has_files, is_home, from).map(Some)
        };
        self.change_handoff(store, begin).await?;
        self.clear(store).await?;
        self.database.write_with_room(size.bytes, |_| Ok(())).await
    }

    /// Writes a part of the copy.
    pub async fn receive_rows(&self, store: &str, from: Sender, rows: Vec<Row>) -> Result<()> {
        rows.iter().for_each(|row| self.guard.imports.note_write(&row.bucket));
        let bytes = rows.iter().map(|row| row.bytes() as u64).sum();
        let store = store.to_owned();
        let write = move |transaction: &WriteTransaction| {
            Handoff::takes(handoff_in(transaction, &store)?.as_ref(), from)?;
            let mut table = transaction.open_table(VALUES)?;
            spacer::insert(&mut table, &store, rows.len())?;
            let mut expiries = transaction.open_table(EXPIRIES)?;
            for Row { bucket, key, value, expires_at_millis } in &rows {
                let name = (&*store, &**bucket, &**key);
                expiry::set(&mut expiries, name, *expires_at_millis)?;
                match value {
                    Some(value) => drop(table.insert(name, value.as_slice())?),
                    None => drop(table.remove(name)?),
                }
            }
            Ok(())
        };
        self.database.write_with_room(bytes, write).await
    }

    /// Writes a part of the copy's files.
    pub async fn receive_files(
        &self,
        store: &str,
        from: Sender,
        pieces: Vec<FilePiece>,
    ) -> Result<()> {
        self.change_files(store, from, move |files, store| files.write_arriving(store, &pieces))
            .await
    }

    /// Changes the files that `from` is sending. No other attempt begins meanwhile, even if the caller is gone.
    pub(super) async fn change_files<T: Send + 'static>(
        &self,
        store: &str,
        from: Sender,
        change: impl FnOnce(&ProviderFiles, &ComponentId) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let one = Arc::clone(&self.copies).lock_owned().await;
        Handoff::takes(self.handoff(store)?.as_ref(), from)?;
        let (files, store) = self.files_of(store).context("this node keeps no files of stores")?;
        let change = move || {
            let _one = one;
            change(&files, &store)
        };
        tokio::task::spawn_blocking(change).await?
    }

    /// The folders with the files of `store`, and its id.
    pub(super) fn files_of(&self, store: &str) -> Option<(ProviderFiles, ComponentId)> {
        self.files.clone().zip(store.parse().ok())
    }

    /// Whether any store of this node may be moving, or has moved. If not, every request is admitted.
    pub fn has_moves(&self) -> bool {
        self.guard.has_moves()
    }

    /// Records that the copy is complete.
    pub async fn received(&self, store: &str, from: Sender) -> Result<()> {
        if self.files.is_some() {
            self.change_files(store, from, |files, store| Ok(files.complete_arrival(store)?))
                .await?;
        }
        let finish = move |this: Option<&Handoff>, _| Handoff::finish(this, from).map(Some);
        self.change_handoff(store, finish).await.map(drop)
    }

    /// Leaves the store to the sender, which goes on as its home.
    pub async fn give_back(&self, store: &str, from: Sender) -> Result<()> {
        let _one = self.copies.lock().await;
        let next =
            self.change_handoff(store, move |this, _| Handoff::give_back(this, from)).await?;
        self.clear(store).await?;
        self.discarded(store, next).await
    }

    /// Deletes a copy of which its sender knows nothing (any more).
    pub async fn discard(&self, store: &str, from: Sender) -> Result<()> {
        let _one = self.copies.lock().await;
        let discard = move |this: Option<&Handoff>, _| Ok(Handoff::discard(this, from));
        let next = self.change_handoff(store, discard).await?;
        if matches!(next, Some(Handoff::Discarding { .. })) {
            self.clear(store).await?;
        }
        self.discarded(store, next).await
    }

    async fn discarded(&self, store: &str, next: Option<Handoff>) -> Result<()> {
        match next {
            Some(Handoff::Discarding { .. }) => {
                self.change_handoff(store, |_, _| Ok(None)).await.map(drop)
            }
            _ => Ok(()),
        }
    }

    /// The record of a move was published.
    pub async fn published(&self, store: &str) -> Result<()> {
        self.change_handoff(store, |this, _| Ok(Handoff::published(this))).await.map(drop)
    }

    /// Records that a move was aborted, and the store stays here.
    pub async fn stay(&self, store: &str) -> Result<()> {
        self.change_handoff(store, |_, _| Ok(None)).await.map(drop)
    }

    /// Deletes the values of a store, and forgets that it has moved.
    pub async fn forget(&self, store: &str) -> Result<()> {
        let _one = self.copies.lock().await;
        self.clear_values(store).await?;
        self.change_handoff(store, |_, _| Ok(None)).await.map(drop)
    }

    /// The handoff state of a store.
    pub fn handoff(&self, store: &str) -> Result<Option<Handoff>> {
        self.guard.load(&self.database)?;
        Ok(self.guard.handoff(store))
    }

    /// The handoff states of all stores.
    pub fn handoffs(&self) -> Result<BTreeMap<String, Handoff>> {
        self.guard.load(&self.database)?;
        Ok(self.guard.handoffs())
    }

    /// Whether a store is being copied to another node.
    pub fn is_leaving(&self, store: &str) -> bool {
        self.guard.is_leaving(store)
    }

    /// Turns a complete copy into the store.
    pub async fn adopt(&self, store: &str) -> Result<()> {
        self.change_handoff(store, |this, _| Ok(Handoff::adopt(this))).await.map(drop)
    }

    /// Changes the handoff state of a store on disk. `decide` gets the current state, and whether the store has
    /// values.
    pub(super) async fn change_handoff(
        &self,
        store: &str,
        decide: impl FnOnce(Option<&Handoff>, bool) -> Result<Option<Handoff>, HandoffError>
        + Send
        + 'static,
    ) -> Result<Option<Handoff>> {
        // In the same order in memory as on the disk.
        let _one = self.handoffs.lock().await;
        self.guard.load(&self.database)?;
        let of = store.to_owned();
        let change = move |transaction: &WriteTransaction| {
            let has_values = match transaction.open_table(VALUES)?.range((&*of, "", "")..)?.next() {
                Some(row) => row?.0.value().0 == of,
                None => false,
            };
            let next = decide(handoff_in(transaction, &of)?.as_ref(), has_values)?;
            let mut table = transaction.open_table(HANDOFFS)?;
            match &next {
                Some(next) => drop(table.insert(&*of, serde_json::to_vec(next)?.as_slice())?),
                None => drop(table.remove(&*of)?),
            }
            Ok(next)
        };
        let next = self.database.write(change).await;
        match next {
            Ok(next) => {
                self.guard.set(store, next.clone());
                Ok(next)
            }
            Err(error) => {
                // A write that failed may be on the disk all the same.
                self.guard.unload();
                self.guard.load(&self.database)?;
                Err(error)
            }
        }
    }
}

fn handoff_in(transaction: &WriteTransaction, store: &str) -> Result<Option<Handoff>> {
    let table = transaction.open_table(HANDOFFS)?;
    let row = table.get(store)?;
    row.map(|row| Ok(serde_json::from_slice(row.value())?)).transpose()
}
