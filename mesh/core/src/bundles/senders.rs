//! The nodes that may contribute to a bundle. Its index and its inventory name nodes, but only its signer vouches for that.

use wattle_contracts::bundle::Inventory;
use wattle_contracts::id::{CellName, NodeId};

use super::Route;
use crate::rights::Rights;

/// The nodes that may supply one kind of cargo.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Senders {
    /// The nodes of the offline site. Its office sends none.
    Site,
    /// The nodes of the end that packs the bundle.
    EitherEnd,
    /// Also the nodes of connected sites, for which the office packs.
    EitherSide,
}

impl Senders {
    /// Whether a bundle that arrives on `route` may have a section from `node`.
    pub fn include(self, node: NodeId, route: &Route, rights: &Rights) -> bool {
        match self {
            Self::Site => !route.is_at_site && rights.is_at(node, &route.site),
            Self::EitherEnd => rights.is_at(node, route.peer()),
            Self::EitherSide => route.is_at_site || rights.is_at(node, &route.site),
        }
    }
}

/// Whether `site` may exchange the bundles of another site, and so read its data.
pub fn may_be_office(site: &CellName, rights: &Rights) -> bool {
    rights.hardening().is_none_or(|hardening| hardening.central.contains(site))
}

/// Whether `node` may pack, take and read the bundles of `site`. One that is moved from a central site to a shop loses
/// that right at once.
pub fn acts_at(node: NodeId, site: &CellName, rights: &Rights) -> bool {
    let is_central = rights.hardening().is_some_and(|hardening| hardening.central.contains(site));
    rights.is_at(node, site) && (!is_central || rights.is_central(node))
}

/// Removes what the inventory of an offline site states about the nodes of other sites. Returns one such node.
pub fn drop_foreign_claims(
    inventory: &mut Inventory,
    route: &Route,
    rights: &Rights,
) -> Option<NodeId> {
    if route.is_at_site {
        return None;
    }

    let is_foreign =
        |node: &NodeId| rights.site_of(*node).is_some() && !rights.is_at(*node, &route.site);
    let example = inventory.holdings.iter().map(|one| one.node).find(is_foreign);
    inventory.holdings.retain(|one| !is_foreign(&one.node));
    inventory.away.retain(|node| !is_foreign(node));
    example
}
