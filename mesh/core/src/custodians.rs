//! The nodes that hold a secret in order to hand it over to later machines.

use std::collections::BTreeMap;

use wattle_contracts::id::{CellName, NodeId};

use crate::rights::Rights;

/// Maximum number of custodians at one site, besides the first.
pub const CUSTODIANS: usize = 2;

/// The custodians of a secret that is put through `me`, if the mesh is hardened: a few nodes of each central site, since
/// any of those may pack the bundles of a new site.
pub fn central_custodians(
    rights: &Rights,
    me: NodeId,
    is_alive: impl Fn(NodeId) -> bool,
) -> Option<Vec<NodeId>> {
    let central = &rights.hardening()?.central;
    let mut sites: BTreeMap<CellName, Vec<NodeId>> = BTreeMap::new();
    // The only node of a mesh has no record yet.
    for node in rights.roster().filter(|node| *node != me).chain([me]) {
        if let Some(site) = rights.site_of(node).filter(|site| central.contains(site)) {
            sites.entry(site).or_default().push(node);
        }
    }

    let chosen = sites.into_values().flat_map(|mut nodes| {
        nodes.sort_by_key(|node| (*node != me, !is_alive(*node)));
        nodes.into_iter().take(1 + CUSTODIANS)
    });
    Some(chosen.collect())
}
