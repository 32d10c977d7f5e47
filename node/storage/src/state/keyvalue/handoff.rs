//! The handoff state of a store that is moving or has moved to another node or provider. An ordinary local store has
//! none.
//!
//! These rules alone decide who serves a store. Whatever the two nodes and the records know of each other, at most one
//! node serves a store, and it has every acknowledged write.

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{ComponentId, NodeId};

/// One attempt of a node to send a store to another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sender {
    /// The node that sends the store.
    pub node: NodeId,
    /// A random id, so that late messages of an earlier attempt are rejected.
    pub attempt: u64,
}

/// The progress of a store's handoff, as one of the two nodes has it on disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "kebab-case")]
pub enum Handoff {
    /// Some of the values are here. They are not served.
    Receiving {
        /// The attempt that is sending the values.
        from: Sender,
    },
    /// All values are here. They are the store as soon as this node is its home.
    Received {
        /// The attempt that sent the values.
        from: Sender,
    },
    /// The copy is being deleted.
    Discarding {
        /// The attempt whose copy is deleted.
        from: Sender,
    },
    /// The store has left. Any remaining values are stale.
    Moved {
        /// The store's new home.
        to: NodeId,
        /// The [attempt](Sender) that ended so.
        attempt: u64,
        /// The record that makes the other node the home, until it was published. It is empty for an elected store,
        /// whose homes write claims instead.
        record: Option<String>,
    },
    /// Another provider has the data. Any remaining values are stale.
    Switched {
        /// The provider that now has the data.
        to: ComponentId,
    },
}

/// The home's decision on a request to a store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Access {
    /// Serve the request.
    Serve,
    /// Record on disk that the copy is now the store, then serve the request.
    Adopt,
    /// Refuse the request.
    Refuse(StoreAway),
}

/// Why the home of a store does not answer for it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreAway {
    /// The new home answers in a moment.
    #[error("it is moving to another node")]
    Moving,
    /// Two changes of the app were made at the same time, and the one that won names the former home.
    #[error(
        "its data was moved to node {0}, but a concurrent change of the app names this node as \
         its home again; make that node its home: wattle store mv APP/STORE --to {0}"
    )]
    Moved(NodeId),
    /// The store was switched to another provider.
    #[error("its data is in `{0}`, to which it was switched")]
    Switched(ComponentId),
    /// No move ends in this state: the record comes from another change.
    #[error(
        "only part of its data has arrived from node {0}; make that node its home: wattle store \
         mv APP/STORE --to {0}"
    )]
    Unfinished(NodeId),
}

/// Why a node does not take a copy, or does not give it back.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HandoffError {
    #[error("it is already the store's home")]
    IsHome,
    #[error(
        "it has other data of this store, perhaps from an earlier time; if that is not needed, \
         delete it first: wattle store rm APP/STORE --copies"
    )]
    HasData,
    #[error("no such transfer of this store is in progress")]
    NotReceiving,
    #[error("it has already served the store")]
    Adopted,
}

impl Handoff {
    /// The home's decision on a request, given the handoff state `this`.
    pub fn access(this: Option<&Self>) -> Access {
        match this {
            None => Access::Serve,
            Some(Self::Received { .. }) => Access::Adopt,
            Some(Self::Receiving { from } | Self::Discarding { from }) => {
                Access::Refuse(StoreAway::Unfinished(from.node))
            }
            Some(Self::Moved { record: Some(_), .. }) => Access::Refuse(StoreAway::Moving),
            Some(Self::Moved { to, record: None, .. }) => Access::Refuse(StoreAway::Moved(*to)),
            Some(Self::Switched { to }) => Access::Refuse(StoreAway::Switched(to.clone())),
        }
    }

    /// The records name this node as the home, so a complete copy becomes the store.
    pub fn adopt(this: Option<&Self>) -> Option<Self> {
        this.filter(|this| !matches!(this, Self::Received { .. })).cloned()
    }

    /// The record of a move was published.
    pub fn published(this: Option<&Self>) -> Option<Self> {
        match this {
            Some(Self::Moved { to, attempt, .. }) => {
                Some(Self::Moved { to: *to, attempt: *attempt, record: None })
            }
            _ => this.cloned(),
        }
    }

    /// A copy begins to come from the home of the store.
    pub fn begin(
        this: Option<&Self>,
        has_values: bool,
        is_home: bool,
        from: Sender,
    ) -> Result<Self, HandoffError> {
        match this {
            _ if is_home => Err(HandoffError::IsHome),
            None if has_values => Err(HandoffError::HasData),
            _ => Ok(Self::Receiving { from }),
        }
    }

    /// Checks that values from `from` belong to the copy.
    pub fn takes(this: Option<&Self>, from: Sender) -> Result<(), HandoffError> {
        match this {
            Some(Self::Receiving { from: sender }) if *sender == from => Ok(()),
            _ => Err(HandoffError::NotReceiving),
        }
    }

    /// `from` has sent everything.
    pub fn finish(this: Option<&Self>, from: Sender) -> Result<Self, HandoffError> {
        Self::takes(this, from).map(|()| Self::Received { from })
    }

    /// The sender remains the home. A record that names this node may still arrive, and must not turn the complete
    /// copy into a store.
    pub fn give_back(this: Option<&Self>, from: Sender) -> Result<Option<Self>, HandoffError> {
        match this {
            Some(Self::Received { from: sender }) if *sender == from => {
                Ok(Some(Self::Moved { to: from.node, attempt: from.attempt, record: None }))
            }
            Some(Self::Receiving { from: sender }) if *sender == from => {
                Ok(Some(Self::Discarding { from }))
            }
            // It was given back before.
            Some(Self::Moved { to, .. }) if *to == from.node => Ok(this.cloned()),
            Some(Self::Discarding { .. }) => Ok(this.cloned()),
            _ => Err(HandoffError::Adopted),
        }
    }

    /// The sender knows nothing of this copy (any more).
    pub fn discard(this: Option<&Self>, from: Sender) -> Option<Self> {
        match this {
            Some(Self::Receiving { from: sender } | Self::Received { from: sender })
                if *sender == from =>
            {
                Some(Self::Discarding { from })
            }
            _ => this.cloned(),
        }
    }
}
