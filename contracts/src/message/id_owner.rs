//! The owner of a message's id.
//!
//! A receiver discards a message whose id it has seen, or that is below the floor of its publisher. So no node may use the ids
//! of another. The publisher in an id of a log therefore names its owner: a fixed prefix, the owner's tag, and a hash.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::id::{Digest, NodeId};

/// The prefix of the publisher of a row on a node's disk.
pub(super) const ON_NODE: &[u8] = b"node log";

/// The prefix of the publisher of bookmarks.
const BOOKMARK: &[u8] = b"bookmark";

/// The prefix of a writer of a database's outbox in a hardened mesh.
const IN_STORE: &[u8] = b"rows";

/// The only sender of the ids of one publisher.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IdOwner {
    /// The log of a provider on this node.
    NodeLog(OwnerTag),
    /// The [bookmarks](super::FromLog::bookmark) of this node.
    Bookmarks(OwnerTag),
    /// The nodes that may serve one instance of a database.
    Store(OutboxTag),
}

/// The short form of one instance of a store with an outbox. A failover, a move or a rebuild does not change it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OutboxTag {
    /// The store, as `app/name`.
    pub store: OwnerTag,
    /// The value of the label in its `per`, or the empty text.
    pub site: OwnerTag,
}

/// The short form of a node, a store or a site within an id.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OwnerTag([u8; 8]);

impl IdOwner {
    /// The owner that `publisher` names. A node's own id names none, nor does a writer in a mesh that is not hardened.
    pub fn of(publisher: NodeId) -> Option<Self> {
        let after = |prefix: &[u8]| publisher.as_bytes().strip_prefix(prefix);
        if let Some(rest) = after(ON_NODE) {
            return Some(Self::NodeLog(OwnerTag::first_of(rest)));
        }
        if let Some(rest) = after(BOOKMARK) {
            return Some(Self::Bookmarks(OwnerTag::first_of(rest)));
        }

        let (store, rest) = after(IN_STORE)?.split_first_chunk()?;
        Some(Self::Store(OutboxTag { store: OwnerTag(*store), site: OwnerTag::first_of(rest) }))
    }

    /// A publisher of this owner. The end of `unique` tells it from the owner's others.
    pub fn publisher(self, mut unique: [u8; 32]) -> NodeId {
        let head = match self {
            Self::NodeLog(node) => [ON_NODE, &node.0].concat(),
            Self::Bookmarks(node) => [BOOKMARK, &node.0].concat(),
            Self::Store(OutboxTag { store, site }) => [IN_STORE, &store.0, &site.0].concat(),
        };
        unique.iter_mut().zip(head).for_each(|(byte, fixed)| *byte = fixed);
        NodeId::from_bytes(unique)
    }
}

impl OutboxTag {
    /// The tag of the instance of `store` at `site`.
    pub fn new(store: &str, site: &str) -> Self {
        Self { store: OwnerTag::of_name(store), site: OwnerTag::of_name(site) }
    }
}

/// The form that an inbox stores.
impl fmt::Display for OutboxTag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [store, site] = [self.store.0, self.site.0].map(u64::from_be_bytes);
        write!(f, "@{store:016x}@{site:016x}")
    }
}

impl OwnerTag {
    /// The tag of a node.
    pub fn of_node(node: NodeId) -> Self {
        Self::first_of(node.as_bytes())
    }

    /// The tag of a store or a site.
    pub fn of_name(name: &str) -> Self {
        Self::first_of(Digest::of(name.as_bytes()).as_bytes())
    }

    fn first_of(bytes: &[u8]) -> Self {
        Self(bytes.first_chunk().copied().unwrap_or_default())
    }
}
