//! What a node has of a store that moves, or has moved, between nodes, or to another provider; for a store that just
//! lives here, nothing.
//!
//! These rules alone decide who serves a store. They hold whatever the two nodes and the records know of each other at
//! a moment: at most one node answers for a store, and it has every write that was acknowledged.

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{ComponentId, NodeId};

/// One attempt of a node to send a store to another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sender {
    /// The node that sends the store.
    pub node: NodeId,
    /// Drawn at random: what is late of an earlier attempt is not taken.
    pub attempt: u64,
}

/// How far a store has come from one node to another, as one of them has it on its disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "kebab-case")]
pub enum Handoff {
    /// Some of the values are here. They are no store.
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
    /// The store has left. Values that are still here are old.
    Moved {
        /// The store's new home.
        to: NodeId,
        /// The [attempt](Sender) that ended so.
        attempt: u64,
        /// The record that makes the other node the home, until it was published.
        record: Option<String>,
    },
    /// Another provider has the data. Values that are still here are old.
    Switched {
        /// The provider that now has the data.
        to: ComponentId,
    },
}

/// What the home of a store does with a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Access {
    /// It answers.
    Serve,
    /// It answers, once it is on its disk that the copy is the store.
    Adopt,
    /// It does not.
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
    /// Another provider answers in its place.
    #[error("its data is in `{0}`, to which it was switched")]
    Switched(ComponentId),
    /// No move ends like this: the record is another one's.
    #[error(
        "only part of its data has arrived from node {0}; make that node its home: wattle store \
         mv APP/STORE --to {0}"
    )]
    Unfinished(NodeId),
}

/// Why a node does not take a copy, or does not give it back.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HandoffError {
    #[error("it is the store's home already")]
    IsHome,
    #[error(
        "it has other data of this store, perhaps from an earlier time; if that is not needed, \
         delete it first: wattle store rm APP/STORE --copies"
    )]
    HasData,
    #[error("no such transfer of this store is in progress")]
    NotReceiving,
    #[error("it has served the store already")]
    Adopted,
}

impl Handoff {
    /// What the home of a store does with a request, where it has `this` of the store.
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

    /// This node is the home of the store by the records: a whole copy is the store from now on.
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

    /// Whether values from `from` belong to the copy.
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

    /// The sender goes on as the home. A record that names this node may come all the same, and must find no store where
    /// the copy was whole.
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
