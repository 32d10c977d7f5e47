//! The inventory in a bundle, which states what its sender holds, and the frames of its records.

use serde::{Deserialize, Serialize};

use super::CargoKind;
use crate::id::{Digest, NodeId};
use crate::record::Record;

/// What the nodes of a cell hold. The next bundle for that cell has everything else.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    /// The records and files.
    pub tags: TagDelta,
    /// The positions in queues, stores and logs.
    pub holdings: Vec<Holding>,
    /// The nodes that did not respond. Their holdings are the last known ones.
    pub away: Vec<NodeId>,
}

/// The first bytes of the digest of a record or file, or of a set of tags.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Tag(pub [u8; 8]);

/// A set of tags, as its difference from a set that the receiver has sent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TagDelta {
    /// The hash of that set; `None` for the empty set.
    pub base: Option<Tag>,
    /// The tags that the base lacks.
    pub added: Vec<Tag>,
    /// The tags that only the base has.
    pub removed: Vec<Tag>,
}

/// How much of one queue, store or log a node holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holding {
    /// The kind of cargo, which defines `name` and `position`.
    pub kind: CargoKind,
    /// The node.
    pub node: NodeId,
    /// The queue, store or log.
    pub name: String,
    /// The encoded position.
    pub position: Vec<u8>,
}

/// A frame of records.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordBatch {
    /// Records that are current for their keys.
    pub current: Vec<Record>,
    /// Writes that concurrent ones have superseded.
    pub lost: Vec<Record>,
}

impl Tag {
    /// The tag of the record or file with this digest.
    pub fn of(digest: &Digest) -> Self {
        Self(digest.as_bytes().first_chunk().copied().unwrap_or_default())
    }
}

impl RecordBatch {
    /// All records.
    pub fn iter(&self) -> impl Iterator<Item = &Record> + Clone {
        self.current.iter().chain(&self.lost)
    }

    /// Moves the records of `other` to the end of this batch.
    pub fn append(&mut self, mut other: Self) {
        self.current.append(&mut other.current);
        self.lost.append(&mut other.lost);
    }
}
