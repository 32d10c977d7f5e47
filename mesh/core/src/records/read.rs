//! Read access to the records.

use std::sync::Arc;

use wattle_contracts::id::NodeId;
use wattle_contracts::record::{Record, RecordKey, Version};

use super::Records;

impl Records {
    /// The node that holds them.
    pub fn id(&self) -> NodeId {
        self.me
    }

    /// The current record of a key; perhaps a tombstone.
    pub fn get(&self, key: &RecordKey) -> Option<&Arc<Record>> {
        self.set.get(key)
    }

    /// The version of the current record of a key.
    pub fn version(&self, key: &RecordKey) -> Option<Version> {
        self.set.version(key)
    }

    /// The current record of every key, tombstones included, in the order of the keys.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Record>> {
        self.set.iter()
    }

    /// The superseded writes of a key, oldest first.
    pub fn lost_of(&self, key: &RecordKey) -> impl Iterator<Item = &Arc<Record>> + use<'_> {
        let current = self.set.version(key);
        self.set.lost_of(key).filter(move |record| Some(record.version) != current)
    }

    /// All superseded writes that are kept.
    pub fn lost(&self) -> impl Iterator<Item = &Arc<Record>> {
        self.set.lost()
    }

    /// The number of records, and their total size in bytes.
    pub fn size(&self) -> (usize, usize) {
        (self.set.len(), self.set.bytes())
    }

    /// Records from the future that wait for this node's clock.
    pub fn held_back(&self) -> impl Iterator<Item = &Record> {
        self.held_back.values()
    }

    /// A hash of all records and superseded writes. It is equal on two nodes exactly when they hold
    /// the same.
    pub fn root(&mut self) -> [u8; 32] {
        self.set.root()
    }
}
