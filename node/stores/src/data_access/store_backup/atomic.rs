//! Imports a backup as a whole or not at all.
//!
//! One [database] and the replica of an [`each_side`] store take it in one transaction. Other keys and objects are written
//! through their contracts, which have no transactions, while requests are paused. The earlier data first goes into a
//! [journal](Journal) within the store, so it is wherever the half-written data is. No node serves a store that has a
//! journal: it rolls that back first.

mod database;
mod each_side;
mod journal;

use std::fs::File;
use std::io::Write as _;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use futures::future::{BoxFuture, OptionFuture, join_all};
use futures::{FutureExt as _, TryStreamExt as _};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::{ProviderKind, ProviderSpec, ReplicationMode};
use wattle_mesh_core::desired_state::Target;
use wattle_node_providers::pauses::LocalData;
use wattle_node_providers::replication::Tenure;

use self::journal::Journal;
pub(crate) use self::journal::is_journal_entry;
use super::format::Section;
use super::{Access, Contents, ServedStore, Uploads, bytes_of, load};
use crate::data_access::DataAccess;
use crate::each_side::LocalReplica;
use crate::replicas::DataPlace;

/// The bounds on the time between two searches for interrupted imports. A waiting request asks for one.
const MIN_SEARCH_INTERVAL: Duration = Duration::from_secs(1);
const MAX_SEARCH_INTERVAL: Duration = Duration::from_secs(15);

const STORE_CHANGED: &str =
    "the store has changed during the upload, so nothing was imported: try again";

/// The means by which an import is atomic.
pub(super) enum Method {
    Database,
    EachSide(Arc<LocalReplica>),
    Journal,
}

impl DataAccess {
    /// The method for an import into `store`; `None` if it can't be atomic.
    pub(super) fn import_method(&self, store: &ServedStore) -> Option<Method> {
        let desired = self.state.published();
        let Ok(Target::Provider(spec)) = desired.target(&store.id) else { return None };
        if !matches!(store.access, Access::Provider(_))
            || !spec.kind.is_stateful()
            || self.providers.switched_to(&store.id).is_some()
        {
            return None;
        }

        if spec.kind.is_sql() {
            return Some(Method::Database);
        }
        if spec.replication_mode() == Some(ReplicationMode::EachSide) {
            return self.providers.each_side().replica(&store.id).map(Method::EachSide);
        }
        let all_know_journals = self.state.reads_0_4(self.state.id())
            && store.tenure().is_none_or(|tenure| tenure.all_read_0_4());
        all_know_journals.then_some(Method::Journal)
    }

    /// Rolls back the interrupted imports into the stores that this node serves, until `stop`.
    pub fn roll_back_imports(self, stop: CancellationToken) -> BoxFuture<'static, ()> {
        let search = async move {
            loop {
                _ = timeout(MAX_SEARCH_INTERVAL, self.providers.pauses().rollback_wanted()).await;
                let mut stores = Vec::new();
                for app in self.state.published().apps() {
                    for (name, spec) in &app.providers {
                        let id = ComponentId::new(app.name.clone(), name.clone());
                        stores.extend(
                            self.half_imported(&id, spec).map(|it| self.roll_back_import(it)),
                        );
                    }
                }
                join_all(stores).await;
                sleep(MIN_SEARCH_INTERVAL).await;
            }
        };
        Box::pin(async move { stop.run_until_cancelled(search).await.unwrap_or(()) })
    }

    /// The store `id`, if it has a journal that this node is to roll back.
    fn half_imported(&self, id: &ComponentId, spec: &ProviderSpec) -> Option<ServedStore> {
        // Not through its provider: a store that counts as used has all its files checked.
        let local = self.store(id, spec.kind.contract(), Access::Homeless);
        if !spec.kind.is_stateful() || spec.kind.is_sql() || !local.has_journal() {
            return None;
        }

        // It has become `each-side` during the import, and gets its replica only after the rollback.
        let awaits_replica = spec.replication_mode() == Some(ReplicationMode::EachSide)
            && self.providers.each_side().replica(id).is_none()
            && !self.providers.replicas().has(id);
        if awaits_replica { Some(local) } else { self.served_store(id).ok() }
    }

    async fn roll_back_import(&self, store: ServedStore) {
        let id = &store.id;
        // An import that is still running has the pause.
        let Ok(_pause) = store.pause().await else { return };

        let work = async { roll_back(&store, &store.open().await?, &self.uploads).await };
        match store.in_one_tenure(work.boxed()).await {
            Ok(true) => tracing::warn!(store = %id, "rolled back an interrupted import"),
            Ok(false) => {}
            Err(error) => {
                tracing::error!(store = %id, "can't roll back an interrupted import: {error:#}")
            }
        }
    }
}

impl ServedStore {
    /// Waits for the end of any import or rollback.
    pub(super) async fn await_import(&self) -> Result<()> {
        let place = self.place();
        let admitted = self.providers.pauses().admit(&self.id, self.data_in(&place), false).await;
        admitted.map(drop).map_err(|error| anyhow!(error.message))
    }

    /// Drops any journal before all data is replaced. This is the way out if it can't be rolled back.
    pub(super) async fn abandon_import(&self, contents: &Contents) -> Result<()> {
        if self.has_journal() {
            let _pause = self.pause().await?;
            Journal::of(self, contents).remove().await?;
        }
        Ok(())
    }

    pub(super) fn has_journal(&self) -> bool {
        self.data_in(&self.place()).has_import_journal(&self.id)
    }

    fn data_in<'a>(&self, place: &'a DataPlace) -> LocalData<'a> {
        if ProviderKind::embedded(&self.contract).is_some_and(|kind| kind.is_key_value()) {
            LocalData::Keys(&place.tables)
        } else {
            LocalData::Blobs(&place.folder)
        }
    }

    async fn pause(&self) -> Result<impl Send> {
        let pause = self.providers.pauses().pause(&self.id).await;
        pause.context(
            "a long write or another import is in progress, so nothing was changed: try again",
        )
    }

    fn tenure(&self) -> Option<Tenure> {
        self.providers.replicas().tenure(&self.id).map(|(_, tenure)| tenure)
    }

    /// Ends `work` with the leadership. If this node led again, another might have rolled back and served in between.
    async fn in_one_tenure<T>(&self, work: BoxFuture<'_, Result<T>>) -> Result<T> {
        let tenure = self.tenure();
        tokio::select! {
            biased;
            Some(()) = OptionFuture::from(tenure.as_ref().map(Tenure::ended)) => {
                Err(in_doubt(&anyhow!("the store's leader has changed")))
            }
            outcome = work => outcome,
        }
    }
}

/// Imports `backup`, and returns the number of its keys, databases or objects.
pub(super) async fn import(
    node: &DataAccess,
    store: &ServedStore,
    mut backup: Section,
    replace: bool,
) -> Result<u64> {
    let contents = store.open().await?;
    let parts = load::check_backup(store, &contents, &mut backup).await?;
    match (node.import_method(store), &contents) {
        (Some(Method::Database), Contents::Databases(all)) => {
            if !replace {
                load::ensure_empty(store, &contents).await?;
            }
            database::import(node, store, &**all, backup, parts.source, replace).await?;
            Ok(parts.names.len() as u64)
        }
        (Some(Method::EachSide(replica)), _) => {
            each_side::import(node, store, &replica, backup, replace).await
        }
        (Some(Method::Journal), _) => {
            import_with_journal(node, store, &parts, backup, replace).await
        }
        _ => bail!(STORE_CHANGED),
    }
}

async fn import_with_journal(
    node: &DataAccess,
    store: &ServedStore,
    parts: &load::Parts,
    backup: Section,
    replace: bool,
) -> Result<u64> {
    let uploads = &node.uploads;
    store.await_import().await?;
    let _pause = store.pause().await?;
    // Only the pause keeps the store from getting an `each-side` replica.
    ensure!(matches!(node.import_method(store), Some(Method::Journal)), STORE_CHANGED);

    let work = async {
        let contents = store.open().await?;
        roll_back(store, &contents, uploads).await?;
        if !replace {
            load::ensure_empty(store, &contents).await?;
        }

        // Until the end, this file holds the room that a rollback needs for its own.
        let earlier = spool(node, store)
            .await
            .context("the present data can't be kept for a rollback, so nothing was imported")?;
        uploads.check_room(earlier.size() + backup.size()).context("nothing was imported")?;

        let journal = Journal::of(store, &contents);
        let written = async {
            journal.write(earlier.clone()).await?;
            tracing::info!("an import is replacing the data of {}", store.id);
            load::overwrite(store, &contents, parts, None, uploads, backup).await
        };
        let written = written.await;
        drop(earlier);

        match written {
            // The restore point must stay even if this fails, since the import may be committed.
            Ok(count) => Ok(journal.remove().await.map(|()| count)),
            Err(error) => Err(match roll_back(store, &contents, uploads).await {
                Ok(_) => not_imported(&error),
                Err(why) => anyhow!(
                    "{error:#}; nothing was imported, but the store serves only once it has its earlier data back: {why:#}"
                ),
            }),
        }
    };

    let work = store.in_one_tenure(work.boxed()).boxed();
    let committed = if replace { node.undoably(&store.id, None, work).await? } else { work.await? };
    committed.map_err(|error| in_doubt(&error))
}

/// Restores the data in the journal, if that is complete, and removes it. Returns whether it was. The store is paused.
async fn roll_back(store: &ServedStore, contents: &Contents, uploads: &Uploads) -> Result<bool> {
    let journal = Journal::of(store, contents);
    let Some(records) = earlier_records(store, contents, uploads).await? else {
        return journal.remove().await.map(|()| false);
    };

    let parts = load::check(records.clone(), contents).await?;
    load::overwrite(store, contents, &parts, None, uploads, records).await?;
    journal.remove().await.map(|()| true)
}

/// The records in the journal, in a temporary file; `None` unless the store has half an import.
pub(super) async fn earlier_records(
    store: &ServedStore,
    contents: &Contents,
    uploads: &Uploads,
) -> Result<Option<Section>> {
    let journal = Journal::of(store, contents);
    let Some(count) = journal.parts().await? else { return Ok(None) };

    let mut file = uploads.temporary_file()?;
    for number in 0..count {
        file = append(uploads, file, journal.part(number).await?).await?;
    }
    Ok(Some(Section::of(file)?))
}

/// The records of the store, in a temporary file.
async fn spool(node: &DataAccess, store: &ServedStore) -> Result<Section> {
    let uploads = &node.uploads;
    let mut file = uploads.temporary_file()?;
    let mut records = bytes_of(node.records(store.clone()));
    while let Some(bytes) = records.try_next().await.map_err(anyhow::Error::msg)? {
        file = append(uploads, file, bytes.into()).await?;
    }
    Ok(Section::of(file)?)
}

async fn append(uploads: &Uploads, mut file: File, bytes: Vec<u8>) -> Result<File> {
    uploads.check_room(bytes.len() as u64)?;
    Ok(spawn_blocking(move || file.write_all(&bytes).map(|()| file)).await??)
}

fn not_imported(error: &anyhow::Error) -> anyhow::Error {
    anyhow!("{error:#}; nothing was imported")
}

fn in_doubt(error: &anyhow::Error) -> anyhow::Error {
    anyhow!("{error:#}; the store has either all of the file or none of it: run the command again")
}
