//! The changes of a record, and the versions of an app.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{Digest, LocalName, NodeId};
use wattle_contracts::record::{RestoreOrder, RestoreReport, StoreDeletion, VersionHealth};
use wattle_mesh_core::restores::Restores;

/// The known changes of one record key.
#[derive(Debug, Serialize, Deserialize)]
pub struct HistoryReply {
    /// The record key, as text.
    pub key: String,
    /// The change in effect.
    pub current: Option<Change>,
    /// The changes that lost against a concurrent one, oldest first.
    pub lost: Vec<Change>,
    /// The changes that are dated in the future, and are held back until then.
    pub held_back: Vec<Change>,
    /// For an app, the current version number; 0 if it is not declared. Versions are not counted in a mesh with a
    /// node of version 0.1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// For an app, the retained versions, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub versions: Vec<VersionInfo>,
    /// For an app, the providers whose current migrations have failed, and have succeeded nowhere.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unmigrated: BTreeSet<LocalName>,
    /// For an app, the orders about its migrations, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restore_orders: Vec<RestoreOrder>,
    /// The sites' reports on those orders.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restore_reports: Vec<RestoreReport>,
    /// For an app, the last deletions of its stores, which end the earlier orders.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub store_deletions: Vec<StoreDeletion>,
}

impl HistoryReply {
    /// Its orders, without the reports.
    pub fn restores(&self) -> Restores {
        Restores::of_orders(&self.restore_orders, &self.store_deletions)
    }
}

/// One version of an app.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct VersionInfo {
    /// The version number, which grows with each change of the app.
    pub number: u64,
    /// Whether it is the current version.
    pub is_current: bool,
    /// Its health now, or when it was replaced. Nodes of version 0.2 don't report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<VersionHealth>,
    /// The time of its declaration, by its writer's clock: milliseconds since the Unix epoch.
    pub at_millis: u64,
    /// The key that signed it.
    pub writer: NodeId,
    /// The signer's name, as in [`Change`].
    pub by: String,
    /// The artifacts of its components.
    pub artifacts: BTreeMap<LocalName, Digest>,
    /// The declaration; `None` if it was too large to be kept.
    pub body: Option<serde_json::Value>,
}

/// One change of a record.
#[derive(Debug, Serialize, Deserialize)]
pub struct Change {
    /// The time of the change, by its writer's clock: milliseconds since the Unix epoch.
    pub at_millis: u64,
    /// Orders changes within one millisecond.
    pub counter: u32,
    /// The key that signed it: that of the node on which it was made, or an operator's.
    pub writer: NodeId,
    /// The signer's name: `the authority`, an operator's name, or else the node's id.
    pub by: String,
    /// Whether it deleted the record.
    pub is_delete: bool,
    /// The declaration.
    pub body: Option<serde_json::Value>,
}
