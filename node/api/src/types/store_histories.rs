//! The identity of a store, its data that was set aside, and the choice between them.

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{StoreInstance, StoreSite};
use wattle_node_local::timestamp::rfc3339;

/// The identity and the histories of a declared store. A node older than 0.4 reports none of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StoreIdentity {
    /// Its id. A store that has the name of a deleted one has another id.
    pub id: Option<String>,
    /// The rank of its current history, in decimal. It is text because it may exceed 2^53.
    pub epoch: Option<String>,
    /// The last time at which a backup was restored over it, in milliseconds since the Unix epoch.
    pub restored: Option<u64>,
    /// The histories that are set aside, with writes that the current one may lack.
    pub forks: Vec<StoreFork>,
    /// Whether its site was rebuilt, and a restore is to give it a home.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_backup: bool,
}

/// A history of a store that waits for an operator's decision.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StoreFork {
    /// The node that has it.
    pub node: NodeId,
    /// The undeclared store that has the data.
    pub kept_as: ComponentId,
    /// The time of its last write by that node's clock, in milliseconds since the Unix epoch.
    pub last_write: Option<u64>,
}

/// Data of a store that a node has set aside.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptCopyInfo {
    /// The node that has it.
    pub node: NodeId,
    /// The undeclared store that has the data.
    pub name: ComponentId,
    /// The store that it comes from.
    pub of: StoreInstance,
    /// Whether that store was deleted since.
    pub of_deleted: bool,
    /// The epoch, term and index of the end of its log; `None` if it never was a replica's.
    pub log: Option<(u64, u64, u64)>,
    /// The time of its last write by that node's clock, in milliseconds since the Unix epoch.
    pub last_write: Option<u64>,
    /// Whether the store can continue with it: it is complete and undeclared, and its node has the store's labels.
    pub usable: bool,
    /// Whether the node deletes it once the store has a complete copy of all its writes.
    pub temporary: bool,
}

impl KeptCopyInfo {
    /// Whether one decision covers both copies: they are of one epoch of a store, or of a store that was deleted.
    pub fn has_history_of(&self, other: &Self) -> bool {
        let is_same_epoch = match (self.log, other.log) {
            (Some((own, ..)), Some((theirs, ..))) => own == theirs,
            // Without a log, nothing relates the data to that of another node.
            (own, theirs) => own == theirs && self.node == other.node,
        };
        self.of == other.of
            && self.of_deleted == other.of_deleted
            && (self.of_deleted || is_same_epoch)
    }
}

/// `last write 2026-01-31T09:30:00Z`, for a time in milliseconds since the Unix epoch.
pub fn last_write_text(at: Option<u64>) -> String {
    format!("last write {}", at.map_or_else(|| "unknown".into(), rfc3339))
}

/// The question with a [`ContinueStore`]. It has its own name so that Wattle 0.3 refuses it, instead of taking over with
/// its replica.
pub const CONTINUE_STORE_QUESTION: &str = "continue-store";

/// A request to continue a store with other data than a replica's, sent to the node that has the data.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ContinueStore {
    /// The store's site.
    pub site: Option<StoreSite>,
    /// The data.
    pub with: ContinueWith,
}

/// The data with which a store continues.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ContinueWith {
    /// A copy that was set aside, even if a leader serves.
    ChosenCopy(ComponentId),
    /// Such a copy, only while no reachable replica has data.
    LastCopy(ComponentId),
    /// The node's unreplicated data, or none, only while no reachable node has a replica's data.
    Anew,
    /// The data that the home of an unreplicated store has from a backup.
    Restored {
        /// Whether the node only checks that the store waits for this.
        is_dry_run: bool,
    },
}

/// The response to [`ContinueStore`]. That to [`TAKE_OVER_QUESTION`](crate::TAKE_OVER_QUESTION) has the same form.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "kebab-case")]
pub enum ContinueStatus {
    /// The node has done its part.
    Done {
        /// The new epoch of a replicated store. Wattle 0.3 does not report it.
        epoch: Option<u64>,
    },
    /// The request has failed.
    Failed {
        /// The error message.
        why: String,
    },
}
