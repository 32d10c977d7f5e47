//! Keeps the pilots and the window of an upgrade from nodes that would ignore them.

use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::{Record, Upgrade};
use wattle_contracts::wire::RELEASE_0_4;

use super::Deployer;
use super::release_gate::ReleaseError;
use super::versions::members_behind;

/// Maximum number of nodes named in an error.
const MAX_NAMED_NODES: usize = 8;

impl Deployer {
    /// Checks that the nodes which the upgrade in `record` concerns know its pilots and its window, if it has any.
    pub(super) async fn check_upgrade_order(&self, record: &Record) -> Result<(), ReleaseError> {
        let Some(upgrade) = Upgrade::of(record) else { return Ok(()) };
        let Some(mesh) = self.state.mesh() else { return Ok(()) };
        if upgrade.pilots.is_empty() && upgrade.window.is_none() {
            return Ok(());
        }

        let behind = members_behind(mesh, RELEASE_0_4).await;
        let roster = mesh.roster();
        let view = mesh.view();
        let desired = self.state.desired();

        // The hubs tell the other sites about the pilots.
        let is_hub = |cell: &CellName| {
            let is_visible = view.nodes.values().any(|node| node.cell == *cell);
            is_visible && !view.leaves.contains(cell) && !view.across_gap.contains(cell)
        };
        let concerned = |node: NodeId| {
            let member = roster.member(node)?;
            let cell = member.site();
            let is_needed = upgrade.covers(&cell) || (!upgrade.pilots.is_empty() && is_hub(&cell));
            (is_needed && !desired.closed_sites().contains(&cell)).then(|| match &member.name {
                Some(name) => format!("{name} {}", node.short()),
                None => node.short(),
            })
        };
        let mut nodes: Vec<String> = behind.into_iter().filter_map(concerned).collect();
        if nodes.is_empty() {
            return Ok(());
        }

        let more = nodes.len().saturating_sub(MAX_NAMED_NODES);
        nodes.truncate(MAX_NAMED_NODES);
        nodes.extend((more > 0).then(|| format!("and {more} more")));
        Err(ReleaseError::IgnoresOrder(nodes.join(", ")))
    }
}
