//! Stores in `each-side` mode: every replica accepts writes, and replicas merge afterwards. See `docs/internals/decisions/0050`.
//!
//! Each write has a [`Dot`], and each replica a [`Vector`] of the writes that it has seen. A key keeps the writes that no
//! other write has replaced. In a merge, a write that the other side has seen and does not hold was replaced or deleted, and
//! one that it has not seen is new. A tombstone therefore only keeps a [`Difference`] small, and may be dropped at any time.
//!
//! [`Replica`] holds the data, [`Layout`] chooses the nodes and the links between them, and [`Peers`] drives those links.

mod admission;
mod difference;
mod expiry;
mod frames;
mod layout;
mod peers;
mod replica;
mod row;
mod unmerged;
mod vector;

pub use admission::{Admission, Selection, deleted_before};
pub use difference::{Difference, Part};
pub use expiry::ExpiryClock;
pub use layout::{Eligible, Layout};
pub use peers::{Exchange, Peers, Summary};
pub use replica::{Changes, Head, Replica, Stage, Table, name_of, split_name};
pub use row::{Conflict, Written};
pub use unmerged::Unmerged;
pub use vector::{Dot, Vector};
use wattle_contracts::wire::WireError;

/// A refusal of a [`Replica`]. It has changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MergeError {
    /// Its [`Stage`] does not allow the operation, or it is in the middle of a merge.
    #[error("the replica is being copied, merged or removed: try again")]
    NotReady,
    /// The difference leaves out writes that it has not seen.
    #[error("the changes were collected for a replica that has more data")]
    WrongBase,
    /// The part does not continue the difference that it is receiving.
    #[error("a part of the changes is missing")]
    OutOfOrder,
    /// Stored or received bytes are invalid.
    #[error("the data of a replica is malformed: {0}")]
    Malformed(String),
}

impl From<WireError> for MergeError {
    fn from(error: WireError) -> Self {
        Self::Malformed(error.to_string())
    }
}

fn malformed(why: &str) -> MergeError {
    MergeError::Malformed(why.into())
}
