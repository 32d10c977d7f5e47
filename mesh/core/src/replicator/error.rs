//! The errors of inserting and storing records.

use wattle_contracts::id::NodeId;
use wattle_contracts::record::RecordError;
use wattle_contracts::wire::{RELEASE_0_3, RELEASE_0_4};

/// Why records could not be read from or written to the disk.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub struct StoreError(pub String);

/// Why a record was not put.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PutError {
    /// The record is invalid.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// It could not be made durable; nobody has seen it.
    #[error("the record could not be written to disk, so nothing was changed: {0}")]
    Store(#[from] StoreError),
    /// The record set refused it.
    #[error("the record was refused: {0}")]
    Refused(String),
    /// Some members run a version that can't read it. The number is the wire version that it needs.
    #[error(
        "this needs Wattle {} on every node of the mesh, and these nodes are not known to have \
         it: {}; upgrade them and wait for the end of their trial, or revoke those that are gone \
         for good (wattle access revoke NODE)",
        release(.1),
        listed(.0)
    )]
    Behind(Vec<NodeId>, u16),
    /// The node is shutting down.
    #[error("this node is shutting down")]
    Stopped,
}

/// The first release that reads this wire version.
fn release(version: &u16) -> &'static str {
    match *version {
        ..RELEASE_0_3 => "0.2",
        RELEASE_0_3..RELEASE_0_4 => "0.3",
        RELEASE_0_4.. => "0.4",
    }
}

/// Lists as many nodes as fit on a line.
fn listed(nodes: &[NodeId]) -> String {
    let shown: Vec<String> = nodes.iter().take(8).map(ToString::to_string).collect();
    match nodes.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} others", shown.join(", ")),
    }
}
