//! The notes about data that was set aside. They are in the table of the replicas' logs, where Wattle 0.3 ignores them.

use anyhow::Result;
use redb::{ReadableTable as _, TableError, WriteTransaction};
use serde::{Deserialize, Serialize};
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::StoreInstance;
use wattle_contracts::store_identity::Incarnation;
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::consensus::Aside;

use super::replica_logs::REPLICAS;
use super::{Database, ReplicaLogs};

/// The range of their keys. No store has this name, since it lacks an app.
const FIRST_KEY: &str = "aside\0";
const END_KEY: &str = "aside\x01";

/// Data of a store that is kept as an undeclared store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptCopy {
    /// The store that it comes from.
    pub instance: StoreInstance,
    /// That store's incarnation.
    pub incarnation: Incarnation,
    /// That store's contract.
    pub contract: String,
    /// Its place in that store's histories.
    pub aside: Aside,
    /// The time of its last write, by this node's clock.
    pub last_write: Option<UnixMillis>,
    /// Whether it is being copied or deleted.
    pub is_partial: bool,
    /// Whether an app has declared it, and so may have written to it.
    pub was_declared: bool,
}

impl ReplicaLogs {
    /// All notes, each with the name of its data. Data whose note can't be read counts as any undeclared store. Blocks.
    pub fn kept_copies(&self) -> Result<Vec<(ComponentId, KeptCopy)>> {
        Database::read_again(|| {
            let table = match self.database.read()?.open_table(REPLICAS) {
                Err(TableError::TableDoesNotExist(_)) => return Ok(Vec::new()),
                table => table?,
            };
            let mut found = Vec::new();
            for row in table.range(FIRST_KEY..END_KEY)? {
                let (key, value) = row?;
                let name = key.value().strip_prefix(FIRST_KEY).and_then(|name| name.parse().ok());
                found.extend(name.zip(serde_json::from_slice(value.value()).ok()));
            }
            Ok(found)
        })
    }

    /// Replaces or deletes the note about the data under `name`.
    pub async fn note_kept(&self, name: &ComponentId, copy: Option<&KeptCopy>) -> Result<()> {
        let key = format!("{FIRST_KEY}{name}");
        let value = copy.map(serde_json::to_vec).transpose()?;
        let change = move |transaction: &WriteTransaction| {
            let mut table = transaction.open_table(REPLICAS)?;
            match value {
                Some(value) => table.insert(&*key, value.as_slice())?,
                None => table.remove(&*key)?,
            };
            Ok(())
        };
        self.database.write(change).await
    }
}
