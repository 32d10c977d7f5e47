//! The histories and the read-only copies of stores.

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{ComponentId, LocalName};
use wattle_contracts::record::{StoreInstance, StoreSite};
use wattle_mesh_core::following::{Period, Purpose};

/// The question with a [`FollowerQuery`] about a store. Each line of the answer is a [`FollowerInfo`].
pub const FOLLOWERS_QUESTION: &str = "store-followers";

/// A request about the histories and copies that a node has of a store.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FollowerQuery {
    /// The site of the store; `None` for all.
    pub site: Option<StoreSite>,
    /// The work to do on each of them.
    pub action: FollowerAction,
}

/// The work of a [`FollowerQuery`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FollowerAction {
    /// Only describe them.
    List,
    /// Find the state at this time in each history, in milliseconds since the Unix epoch.
    Find(u64),
    /// Fetch the latest changes, and run a trial restore.
    Verify,
    /// Delete each history that no longer gets changes.
    Delete,
}

/// One history or copy on one node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FollowerInfo {
    /// The store.
    #[serde(flatten)]
    pub instance: StoreInstance,
    /// Whether it is a history or a copy.
    pub kind: Purpose,
    /// The blob provider that has it, unless it is on the node's disk.
    pub to: Option<LocalName>,
    /// Whether an app still asks this node to keep it up to date.
    pub active: bool,
    /// The periods to which it can be restored. Between them are gaps.
    pub periods: Vec<Period>,
    /// Its stored size.
    pub bytes: u64,
    /// The time of its last trial restore, if that succeeded, in milliseconds since the Unix epoch.
    pub verified_ms: Option<u64>,
    /// The reason why it gets no changes, or why its trial restore has failed.
    pub problem: Option<String>,
    /// The reason why the query's action has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// The result of [`FollowerAction::Find`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub found: Option<PastState>,
}

/// An earlier state of a store.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PastState {
    /// The target of the questions that read it.
    pub name: ComponentId,
    /// The contract that the store had.
    pub contract: String,
    /// The requested time, or else that of the last snapshot before it, in milliseconds since the Unix epoch.
    pub taken_ms: u64,
}
