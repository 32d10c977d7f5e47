//! The objects of an import. Their bytes are stored first, and are invisible until one transaction names them all.
//!
//! After a crash, the [audit](MergingBlobs::audit) deletes the bytes that have no name.

use wattle_contracts::provider::{KeyValueRequest, ObjectInfo, StoredValue};
use wattle_mesh_net::WallClock;
use wattle_runtime::BlobData;

use super::{BYTES, CONTAINERS, MergingBlobs, Outcome, Stored, encode, file_of};
use crate::each_side::ImportedEntry;

/// The objects of one import. The caller numbers them from zero, so no list of them is kept.
#[derive(Clone)]
pub struct ObjectImport {
    replica: MergingBlobs,
    first_id: (u64, u64),
    created_at: u64,
}

impl ObjectImport {
    /// Begins an import into `replica`.
    pub fn new(replica: &MergingBlobs) -> Self {
        Self {
            replica: replica.clone(),
            first_id: (replica.names.writer(), rand::random()),
            created_at: WallClock::default().now().0 / 1_000,
        }
    }

    /// Stores the bytes of an object.
    pub async fn keep(&self, number: u64, size: u64, data: BlobData) -> Outcome<()> {
        self.replica.keep_bytes(self.stored(number, size), data).await
    }

    /// The entry that creates a container.
    pub fn container(name: &str) -> ImportedEntry {
        ImportedEntry::key(CONTAINERS, name, StoredValue::permanent(Vec::new()))
    }

    /// The entry that names the bytes of an object.
    pub fn object(
        &self,
        number: u64,
        size: u64,
        container: &str,
        name: &str,
    ) -> Outcome<ImportedEntry> {
        let value = StoredValue::permanent(encode(self.stored(number, size))?);
        Ok(ImportedEntry::key(container, name, value))
    }

    /// Deletes the bytes of the first `count` objects, which must have no names.
    pub async fn discard(&self, count: u64) -> Outcome<()> {
        for first in (0..count).step_by(KeyValueRequest::MAX_KEYS) {
            let numbers = (first..count).take(KeyValueRequest::MAX_KEYS);
            let files: Vec<_> = numbers.map(|number| file_of(self.id(number))).collect();
            self.replica.files.delete(BYTES, &files).await?;
        }
        Ok(())
    }

    fn stored(&self, number: u64, size: u64) -> Stored {
        Stored { id: self.id(number), info: ObjectInfo { size, created_at: self.created_at } }
    }

    fn id(&self, number: u64) -> (u64, u64) {
        (self.first_id.0, self.first_id.1.wrapping_add(number))
    }
}
