//! Caches the recorded histories of stores.

use std::sync::Arc;

use wattle_mesh_core::stores::EpochDirectory;

use crate::lock;
use crate::state::NodeState;

/// The directory, with the number of changes of the records that it includes.
pub(crate) struct KnownEpochs {
    directory: Arc<EpochDirectory>,
    changes: u64,
}

impl NodeState {
    /// The histories of all stores, by this node's records.
    pub fn epochs(&self) -> Arc<EpochDirectory> {
        let mut known = lock(&self.epochs);
        let Some(mesh) = self.mesh() else { return Arc::default() };
        let records = mesh.records();
        let current = known.take().filter(|known| {
            records
                .changed_since(known.changes)
                .is_some_and(|mut it| !it.any(EpochDirectory::depends_on))
        });
        let directory = match current {
            Some(known) => known.directory,
            None => Arc::new(
                EpochDirectory::read(records.iter())
                    .confined(&mesh.rights(), |key| records.get(key)),
            ),
        };
        *known =
            Some(KnownEpochs { directory: Arc::clone(&directory), changes: records.changes() });
        directory
    }
}
