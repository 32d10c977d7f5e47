//! An admin's order to continue the stores of a site whose machines are lost.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Kept, Right, SiteRecord};
use crate::id::{ComponentId, Labels, NodeId};
use crate::store_identity::Epoch;
use crate::trust::UnixMillis;

/// The last rebuild of a site. Nodes carry it out once a new machine has joined.
///
/// It is about one loss: once a machine of the site is revoked that it does not name, it has no effect any more.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteRebuild {
    /// The time of the order.
    pub at: UnixMillis,
    /// The machines that it revokes, and those of the site that were revoked before.
    pub replaces: BTreeSet<NodeId>,
    /// The labels of each machine that the site needs again.
    pub machines: Vec<Labels>,
    /// The lost stores.
    pub stores: BTreeMap<ComponentId, StoreRebuild>,
}

/// The order for one store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreRebuild {
    /// The data with which it continues.
    pub source: RebuildSource,
    /// Its greatest epoch at the time of the order. A greater one means that it has continued already.
    pub after: Epoch,
}

/// The data with which a lost store continues.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RebuildSource {
    /// A node takes the store over.
    Replica {
        /// The node, usually the tiebreaker.
        node: NodeId,
        /// The name of the data that it has set aside, if it is to use that instead of its replica.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        kept_as: Option<ComponentId>,
    },
    /// The store waits for a backup of the office's copy, because no take-over can bring that to the site.
    Backup,
    /// No copy exists, so the store starts empty.
    Empty,
}

impl SiteRecord for SiteRebuild {
    const KIND: &'static str = "site-rebuild";
    const RIGHT: Right = Right::Admin;
    const KEPT: Kept = Kept::History;
}
