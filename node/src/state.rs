//! What a node keeps on its disk besides its identity.

mod artifacts;
mod checking;
mod copy;
mod damage;
mod database;
mod keyvalue;
mod messages;
mod provider_files;
mod records;
mod reserve;
mod snapshot;

pub(crate) use artifacts::{ArtifactStore, StoreArtifactError};
pub(crate) use copy::{DatabaseSnapshot, check_database_copy};
pub(crate) use damage::{
    ARTIFACTS, DATABASE, Damage, IsCancelled, KnownDamage, damage_seen, note_damage,
};
pub(crate) use database::{DamagedPage, Database, catch_damage};
#[cfg(test)]
pub(crate) use keyvalue::Access;
pub(crate) use keyvalue::{
    Departure, Handoff, KeyOf, KeyValueTables, Outside, Row, Sender, StoreAway, StoreSize,
};
pub(crate) use messages::MessageTables;
pub(crate) use provider_files::{PLAIN_FILES, ProviderFiles};
pub(crate) use records::RecordTable;
#[cfg(any(feature = "files", feature = "sqlite"))]
pub(crate) use reserve::Reserve;
pub(crate) use snapshot::{BlobSnapshot, StoreWrite};
