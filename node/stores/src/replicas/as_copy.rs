//! The data of a replica, or data that one has set aside, as the office's copy of a site's store.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result};
use tokio::task::spawn_blocking;
use wattle_contracts::id::{CellName, ComponentId, Digest};
use wattle_contracts::record::ProviderKind;
use wattle_mesh_core::roster::closing::ReportDates;
use wattle_node_api::{KeptCopyInfo, OfficeCopy};
use wattle_node_local::store_report::StoreSize;
use wattle_node_providers::error::BackendError;
use wattle_node_providers::replication::Machine;
use wattle_node_providers::{blobstore, keyvalue, sql};
use wattle_node_storage::state::{Database, KeyValueTables, Reserve};

use super::mend::open_machine;
use super::{LocalReplica, ReplicaHost};
use crate::asides::copy_and_apply;

/// The start of such a copy's name within its app.
const PREFIX: &str = "replica-copy-";

/// The place of a store's data.
#[derive(Clone)]
pub(crate) struct DataPlace {
    /// The tables with its keys.
    pub(crate) tables: KeyValueTables,
    /// The folder with its databases or blobs.
    pub(crate) folder: PathBuf,
}

impl DataPlace {
    /// A new place in the temporary folder `scratch`.
    pub(crate) async fn temporary(scratch: &Path) -> Result<Self> {
        let file = scratch.join("keys");
        let database = spawn_blocking(move || Database::open(&file)).await??;
        Ok(Self { tables: KeyValueTables::new(database), folder: scratch.join("files") })
    }

    /// The data under the name `storage`, of a store of `contract`.
    pub(crate) fn machine(
        &self,
        contract: &str,
        storage: &ComponentId,
    ) -> Result<Arc<dyn Machine>, BackendError> {
        let machine = match ProviderKind::embedded(contract) {
            Some(ProviderKind::KeyValue) => Some(keyvalue::replica(self.tables.clone(), storage)),
            Some(kind) if kind.is_sql() => sql::replica(&self.folder),
            Some(kind) if kind.is_blob_store() => blobstore::replica(&self.folder),
            _ => None,
        };
        let missing = || format!("this build of Wattle has no embedded backend for `{contract}`");
        machine.ok_or_else(|| BackendError::Unsupported(missing().into()))
    }
}

/// The data behind a copy.
pub(crate) enum ReplicaData {
    /// That of a replica.
    Current(Box<LocalReplica>),
    /// Data that a replica has set aside under the name `storage`.
    SetAside { storage: ComponentId, contract: String },
}

impl LocalReplica {
    /// The description of its data as a copy; `None` if that is incomplete, or its store has no sites.
    pub(crate) fn as_copy(&self) -> Option<OfficeCopy> {
        let Self { instance, status, last_write, .. } = self;
        let site = instance.site.as_ref().filter(|_| status.has_data)?;
        Some(OfficeCopy {
            name: copy_name(&instance.store, &instance.to_string())?,
            instance: instance.clone(),
            cell: site.value.parse().unwrap_or_else(|_| CellName::default()),
            // A replica that got all its data by a copy knows no write. It must not pass for newer than it is.
            taken_ms: last_write.map_or(status.lineage.began, |at| at.0),
            size: StoreSize::default(),
            log: Some((status.lineage.epoch().0, status.last.term, status.last.index)),
            is_replica: true,
            is_history: false,
            reports: ReportDates::default(),
        })
    }
}

impl ReplicaHost {
    /// The complete data that this node has of other sites' stores, each with its description as a copy.
    pub(crate) fn copies(&self) -> Vec<(ReplicaData, OfficeCopy)> {
        let desired = self.state.published();
        let mut all = self.statuses();
        all.retain(|one| {
            !one.instance.is_used_by(desired.labels()) && !self.is_deleted(&one.instance)
        });
        let current = all.into_iter().filter_map(|one| {
            one.as_copy().map(|copy| (ReplicaData::Current(Box::new(one)), copy))
        });
        current.chain(self.unreplaced_copies()).collect()
    }

    /// The data that was set aside for a new copy which will never come, because its site is closed.
    fn unreplaced_copies(&self) -> Vec<(ReplicaData, OfficeCopy)> {
        let desired = self.state.published();
        let mut kept = self.kept_copies(|instance| desired.closed_sites().owns(instance));
        kept.retain(|one| one.temporary);
        let Some(mesh) = self.state.mesh().filter(|_| !kept.is_empty()) else { return Vec::new() };

        // While a machine is left, its later writes must not be given up for this old data.
        let roster = mesh.roster();
        kept.retain(|one| roster.has_ended(&one.of));

        let notes = self.asides.all();
        let describe = |one: KeptCopyInfo| {
            let note = notes.get(&one.name).filter(|note| note.aside.is_whole)?;
            let copy = OfficeCopy {
                name: copy_name(&one.of.store, &one.name.to_string())?,
                cell: one.of.cell()?,
                instance: one.of,
                taken_ms: one.last_write.unwrap_or(note.aside.lineage?.began),
                size: StoreSize::default(),
                log: one.log,
                is_replica: true,
                is_history: false,
                reports: ReportDates::default(),
            };
            Some((
                ReplicaData::SetAside { storage: one.name, contract: note.contract.clone() },
                copy,
            ))
        };
        kept.into_iter().filter_map(describe).collect()
    }

    /// The one of [`Self::copies`] that has this `name`.
    pub(crate) fn copy_named(&self, name: &ComponentId) -> Option<(ReplicaData, OfficeCopy)> {
        if !name.name.as_str().starts_with(PREFIX) {
            return None;
        }
        self.copies().into_iter().find(|(_, copy)| copy.name == *name)
    }

    /// The contract of `replica`, and the data with which a take-over would continue.
    ///
    /// That includes the end of its log, which may have been acknowledged although this replica does not know it to be
    /// committed. A returning leader may still replace those entries, so they are applied to a copy in `scratch`.
    pub(crate) async fn with_whole_log(
        &self,
        replica: &LocalReplica,
        scratch: &Path,
    ) -> Result<(String, DataPlace)> {
        let group =
            self.group(&replica.instance).context("the replica has just ended: try again")?;
        let contract = group.name.contract.clone();
        let storage = &replica.storage;
        let applied = group.with(|shared| shared.applied);
        let saved = self.saved_log(&group).await?;
        let mut effects = saved.effects();
        effects.retain(|(index, _)| *index > applied.max(saved.meta.applied));
        // The log of a restored replica may not fit its data.
        if effects.is_empty() || !saved.meta.standing.relies_on_data() {
            return Ok((contract, self.data_of(storage)));
        }

        let from = open_machine(&group).await.context("the replica is starting: try again")?;
        Reserve::of(scratch).check(self.files.size(storage)?.bytes)?;
        let copy = DataPlace::temporary(scratch).await?;

        let to = copy.machine(&contract, storage)?;
        to.open(false).await?;
        to.clear().await?;
        copy_and_apply(&*from, &*to, effects).await?;
        to.release();
        Ok((contract, copy))
    }

    /// The place of the data under the name `storage`.
    pub(crate) fn data_of(&self, storage: &ComponentId) -> DataPlace {
        DataPlace { tables: self.tables.clone(), folder: self.files.of(storage) }
    }
}

/// The name for the copy of `store` that `source` tells apart from its other copies.
fn copy_name(store: &ComponentId, source: &str) -> Option<ComponentId> {
    let digest = Digest::of(source.as_bytes()).hex();
    let name = format!("{PREFIX}{}", digest.get(..24)?).parse().ok()?;
    Some(ComponentId::new(store.app.clone(), name))
}
