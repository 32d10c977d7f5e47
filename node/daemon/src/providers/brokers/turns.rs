//! Chooses the connected node if a broker allows only one per provider. A node that reports being connected keeps that
//! role. Otherwise nodes try in the order of their ids, each shortly after the previous one.

use std::time::Duration;

use tokio::time::sleep;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_mesh_core::routing::carries;
use wattle_mesh_net::{Mesh, View};

use super::session::Purpose;

/// Time for one node to connect and announce that.
const TURN: Duration = Duration::from_secs(3);
/// Maximum number of turns to wait.
const MAX_TURNS: usize = 10;

/// Returns when it is this node's turn to connect for `provider`. `stand_by` is called when another node of its
/// site is connected.
pub(super) async fn wait(
    mesh: &Mesh,
    provider: &ComponentId,
    purpose: &Purpose,
    stand_by: impl Fn() + Send,
) {
    let mut view = mesh.watch_view();
    let mut has_waited = false;
    loop {
        let before = {
            let view = view.borrow_and_update();
            turns_before(&view, mesh.node_id(), provider, purpose)
        };
        match before {
            Some(turns) if turns == 0 || has_waited => return,
            Some(turns) => {
                sleep(TURN * u32::try_from(turns.min(MAX_TURNS)).unwrap_or(1)).await;
                has_waited = true;
            }
            None => {
                stand_by();
                has_waited = false;
                if view.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        }
    }
}

/// The number of nodes that try before `me`; `None` while another node is connected.
fn turns_before(
    view: &View,
    me: NodeId,
    provider: &ComponentId,
    Purpose { on, site, .. }: &Purpose,
) -> Option<usize> {
    let is_near = |labels| site.as_ref().is_none_or(|site| site.contains(labels));
    let others = || view.placeable().filter(|node| node.id != me && is_near(&node.about.labels));
    if others().any(|node| node.runs.components.contains_key(provider)) {
        return None;
    }
    Some(others().filter(|node| node.id < me && carries(&node.about.labels, on)).count())
}
