//! Upgrades of Wattle itself.

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::{ReleaseVersion, Upgrade, UpgradeState};

/// The declared upgrade, and the state of each node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpgradeReply {
    /// The upgrade, if one is declared.
    pub upgrade: Option<DeclaredUpgrade>,
    /// The nodes that the responding node sees, or has a report of.
    pub nodes: Vec<NodeUpgrade>,
    /// The offline sites, except that of the responding node.
    pub offline_sites: Vec<CellName>,
    /// Whether the responding node is in a leaf, and so knows only its own cell and the hubs.
    pub partial: bool,
}

/// An upgrade and its declaration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeclaredUpgrade {
    /// The contents of its record.
    pub release: Upgrade,
    /// The time of its declaration, in milliseconds since the Unix epoch.
    pub at: u64,
    /// Its signer.
    pub by: String,
}

/// The state of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeUpgrade {
    /// The node.
    pub node: NodeId,
    /// Its name.
    pub name: Option<String>,
    /// Its cell.
    pub cell: CellName,
    /// The version that it runs, if that is known.
    pub version: Option<ReleaseVersion>,
    /// Its state.
    pub state: UpgradeState,
    /// The reason for that state.
    pub reason: Option<String>,
    /// Whether it is alive, as the responding node sees it.
    pub is_reachable: bool,
    /// Whether only bundles reach it from the responding node.
    pub is_offline: bool,
}
