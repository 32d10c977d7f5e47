//! The data of a replica as the office's copy of a site's store.

use std::path::PathBuf;

use wattle_contracts::id::{CellName, ComponentId, Digest};
use wattle_node_api::OfficeCopy;
use wattle_node_local::store_report::StoreSize;
use wattle_node_storage::state::KeyValueTables;

use super::{LocalReplica, ReplicaHost};

/// The start of such a copy's name within its app.
const PREFIX: &str = "replica-copy-";

impl LocalReplica {
    /// The description of its data as a copy; `None` if that is incomplete, or its store has no sites.
    pub(crate) fn as_copy(&self) -> Option<OfficeCopy> {
        let Self { instance, status, last_write, .. } = self;
        let site = instance.site.as_ref().filter(|_| status.has_data)?;
        let digest = Digest::of(instance.to_string().as_bytes()).hex();
        let name = format!("{PREFIX}{}", digest.get(..24)?).parse().ok()?;
        Some(OfficeCopy {
            name: ComponentId::new(instance.store.app.clone(), name),
            instance: instance.clone(),
            cell: site.value.parse().unwrap_or_else(|_| CellName::default()),
            // A replica that got all its data by a copy knows no write. It must not pass for newer than it is.
            taken_ms: last_write.map_or(status.lineage.began, |at| at.0),
            size: StoreSize::default(),
            log: Some((status.lineage.epoch().0, status.last.term, status.last.index)),
            is_replica: true,
        })
    }
}

impl ReplicaHost {
    /// The replicas of other sites' stores that have complete data, each with its description as a copy.
    pub(crate) fn copies(&self) -> Vec<(LocalReplica, OfficeCopy)> {
        let desired = self.state.published();
        let mut all = self.statuses();
        all.retain(|one| {
            !one.instance.is_used_by(desired.labels()) && !self.is_deleted(&one.instance)
        });
        all.into_iter().filter_map(|one| one.as_copy().map(|copy| (one, copy))).collect()
    }

    /// The one of [`Self::copies`] that has this `name`.
    pub(crate) fn copy_named(&self, name: &ComponentId) -> Option<(LocalReplica, OfficeCopy)> {
        if !name.name.as_str().starts_with(PREFIX) {
            return None;
        }
        self.copies().into_iter().find(|(_, copy)| copy.name == *name)
    }

    /// The contract of the data of `replica`.
    pub(crate) fn contract_of(&self, replica: &LocalReplica) -> Option<String> {
        self.group(&replica.instance).map(|group| group.name.contract.clone())
    }

    /// The tables and the folder that have the data under the name `storage`.
    pub(crate) fn data_of(&self, storage: &ComponentId) -> (KeyValueTables, PathBuf) {
        (self.tables.clone(), self.files.of(storage))
    }
}
