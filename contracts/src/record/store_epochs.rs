//! A node's statements about the histories of stores. A node signs them, since a take-over must work without an operator's
//! key.

use serde::{Deserialize, Serialize};

use super::{Hlc, OtherKey, Record, RecordBody, RecordKey, ReportKind, StoreInstance};
use crate::consensus::Lineage;
use crate::id::{ComponentId, Digest, NodeId};
use crate::store_identity::Incarnation;
use crate::trust::UnixMillis;

const KIND: ReportKind = ReportKind::StoreEpochs;

/// The content of one record. A node spreads its stores over [`Self::SHARDS`] of them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreEpochs {
    /// The statements.
    pub events: Vec<StoreEvent>,
}

/// One statement about one store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreEvent {
    /// The store.
    #[serde(flatten)]
    pub instance: StoreInstance,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// The kind of event.
    #[serde(flatten)]
    pub kind: StoreEventKind,
}

/// The kind of a store's event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "kebab-case")]
pub enum StoreEventKind {
    /// A history has begun: the store was created, assigned or taken over, or comes from Wattle 0.3.
    Begun(Lineage),
    /// An operator has deleted the node's replica of this history.
    Ended(Lineage),
    /// An operator has restored a backup over the store.
    Restored {
        /// The time, by the node's clock.
        at: UnixMillis,
    },
    /// The node has set aside a history with writes that the serving one may lack.
    Forked {
        /// The undeclared store that has the data.
        kept_as: ComponentId,
        /// The time of its last write, by the node's clock.
        last_write: Option<UnixMillis>,
    },
    /// The node has led a shared store while its declaration selected all members.
    Placed {
        /// The version of the app's record at that time.
        declared: Hlc,
    },
    /// A kind of a later version.
    #[serde(other)]
    Unknown,
}

impl StoreEpochs {
    /// The maximum number of such records of one node. They count towards [`OtherKey::MAX_BY_MEMBER`].
    pub const SHARDS: u8 = 16;

    /// The size to which a record is filled, in bytes. The rest is for the mark of a leaf.
    const MAX_BYTES: usize = OtherKey::MAX_BYTES_BY_MEMBER - 256;

    /// The record that has the events of `instance`.
    pub fn shard_of(instance: &StoreInstance) -> u8 {
        let [first, ..] = *Digest::of(instance.to_string().as_bytes()).as_bytes();
        first % Self::SHARDS
    }

    /// The key of a record of `node`.
    pub fn key(node: NodeId, shard: u8) -> RecordKey {
        KIND.key_of_part(node, shard)
    }

    /// Whether records of `key` are of this kind.
    pub fn is_key(key: &RecordKey) -> bool {
        KIND.is_key(key)
    }

    /// Whether it fits into a record.
    pub fn fits(&self) -> bool {
        serde_json::to_vec(self).is_ok_and(|bytes| bytes.len() <= Self::MAX_BYTES)
    }

    /// The body of its record.
    pub fn to_body(&self) -> RecordBody {
        KIND.body(self)
    }

    /// The writer's statements, if `record` is of this kind and under one of the writer's own keys.
    pub fn of(record: &Record) -> Option<Self> {
        KIND.read(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_stable_and_tolerates_later_kinds() {
        let text = r#"{"events":[
            {"store":"a/b","incarnation":1,"is":"begun","generation":2,"began":3,"id":4611686018427387903,"parent":null},
            {"store":"a/b","incarnation":1,"is":"later","more":1}]}"#;
        let read: StoreEpochs = serde_json::from_str(text).unwrap();
        let lineage = Lineage { generation: 2, began: 3, id: (1 << 62) - 1, parent: None };
        assert_eq!(read.events[0].kind, StoreEventKind::Begun(lineage));
        assert_eq!(read.events[1].kind, StoreEventKind::Unknown);

        let again = serde_json::to_string(&read).unwrap();
        assert_eq!(serde_json::from_str::<StoreEpochs>(&again).unwrap(), read);
    }
}
