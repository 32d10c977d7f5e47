//! A node's persistent state, other than its identity.

mod artifacts;
mod checking;
mod copy;
mod damage;
mod database;
mod gate;
mod kept_copies;
mod keyvalue;
mod messages;
mod notes;
mod provider_files;
mod records;
mod replica_logs;
mod reserve;
mod snapshot;
mod stamp;

pub use artifacts::{ArtifactStore, StoreArtifactError};
pub use copy::{DatabaseSnapshot, check_database_copy};
pub use damage::{ARTIFACTS, DATABASE, IsCancelled, KnownDamage, damage_seen, note_damage};
pub(crate) use database::{DamagedPage, catch_damage};
pub use database::{Database, UncertainCommit};
pub use gate::{GatePass, GateSeal, StoreGate, StoreSealed};
pub use kept_copies::KeptCopy;
pub use keyvalue::{Access, Change, IMPORT_JOURNAL, KeyGap, KeySnapshot, ReplicaRows, RowRange};
pub use keyvalue::{
    Departure, Handoff, KeyOf, KeyValueTables, MergeRows, MergeSnapshot, MergeStep, MergeTables,
    Outside, Row, Sender, StoreAway, StoreReadError,
};
pub use messages::MessageTables;
pub use provider_files::{
    CHECKSUM_ATTRIBUTE, FilePiece, FileProbe, PLAIN_FILES, ProviderFiles, RemovalObserver,
};
pub use records::RecordTable;
pub use replica_logs::{LogNotes, LogWrite, ReplicaLogs, ReplicaName};
pub use reserve::{Reserve, Room};
pub use snapshot::{BlobSnapshot, FileChanges, StoreWrite};
pub use stamp::{Stamp, StampMismatch};
