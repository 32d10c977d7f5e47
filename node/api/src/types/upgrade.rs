//! Upgrades of Wattle itself.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{CellName, NodeId, SiteName};
use wattle_contracts::record::{Hlc, ReleaseVersion, Upgrade, UpgradeState, WindowWaiver};

/// The declared upgrade, and the state of each node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpgradeReply {
    /// The upgrade, if one is declared.
    pub upgrade: Option<DeclaredUpgrade>,
    /// The members of all sites that are not closed, reachable or not.
    pub nodes: Vec<NodeUpgrade>,
    /// The offline sites, except that of the responding node.
    pub offline_sites: Vec<CellName>,
    /// Whether the responding node is in a leaf, and so knows only its own cell and the hubs.
    pub partial: bool,
    /// The names of the sites that are not called by their id.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub site_names: BTreeMap<CellName, SiteName>,
    /// Whether the upgrade has pilots that have yet to prove it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_pilots: bool,
    /// The permission to switch outside the upgrade's window, if an admin has given one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiver: Option<WindowWaiver>,
    /// The unfinished sites whose window can't open, because they have no value `zone`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub sites_without_zone: BTreeSet<CellName>,
    /// The sites of a hardened mesh whose rollbacks stop only themselves.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub stopped_sites: BTreeSet<CellName>,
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
    /// Its id. Version 0.3 reports none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<Hlc>,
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
    /// The opening of its window, if it has yet to switch and the window is closed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window: Option<UpgradeOpening>,
}

/// The next time at which a site may switch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpgradeOpening {
    /// The time, in milliseconds since the Unix epoch.
    pub opens_at: u64,
    /// The site's time zone.
    pub zone: String,
}
