//! The unit in which replicas repair each other.

use serde::{Deserialize, Serialize};

/// A range of a replica's file that has a checksum of its own: an SQL page, or a part of a blob.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    /// The name of the database, or the path of the blob within its store.
    pub file: String,
    /// Its position in the file, in bytes.
    pub offset: u64,
    /// Its size, in bytes.
    pub size: u64,
    /// Identifies the content that it should have.
    pub checksum: u64,
}

impl Extent {
    /// Maximum number of damaged extents that one search returns.
    pub const MAX_FOUND: usize = 4096;

    /// Maximum size of an extent that is repaired, in bytes. It is verified in memory.
    pub const MAX_BYTES: u64 = 64 << 20;

    /// Maximum size of one read for another replica, in bytes.
    pub const CHUNK_BYTES: u64 = 32 << 10;
}
