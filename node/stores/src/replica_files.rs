//! The facts about replicas' files that checks and backups need, whether the node runs or not. Everything here blocks.

use anyhow::Result;
use wattle_contracts::id::ComponentId;
use wattle_node_local::data_dir::DataDir;
use wattle_node_storage::state::{
    Database, ProviderFiles, ReplicaLogs, ReplicaName, StampMismatch,
};

/// The replicas whose files don't belong to their logs.
pub(crate) fn mismatched_replicas(
    data_dir: &DataDir,
    database: &Database,
) -> Result<Vec<(ReplicaName, StampMismatch)>> {
    let logs = ReplicaLogs::new(database.clone());
    let files = ProviderFiles::new(data_dir.providers());
    let mut found = Vec::new();
    for (name, meta) in logs.list_unrepaired()? {
        if let Some(stamp) = logs.stamp(&name.storage, &meta)?
            && let Some(why) = stamp.mismatch(&files.of(&name.storage))?
        {
            found.push((name, why));
        }
    }
    Ok(found)
}

/// The names of the data that was damaged or incomplete when it was set aside, and that no app has used since.
pub(crate) fn unsound_copies(database: &Database) -> Vec<ComponentId> {
    // Without its note, a copy is treated like any store.
    let mut copies = ReplicaLogs::new(database.clone()).kept_copies().unwrap_or_default();
    copies.retain(|(_, copy)| !copy.aside.is_whole && !copy.was_declared);
    copies.into_iter().map(|(name, _)| name).collect()
}
