//! States the results of an upgrade for the sites that don't hold the reports behind them.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::sleep;
use wattle_contracts::record::UpgradeOutcome;

use wattle_mesh_core::upgrade::Reports;
use wattle_mesh_net::{Mesh, WallClock};
use wattle_node_base::state::NodeState;

use super::declared;
use super::facts::seen;

/// Minimum interval between two readings of all reports.
const READ_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps this node's statement current while it is in a hub, also if the upgrade is not for this node.
pub(super) async fn keep_stated(state: &NodeState, mesh: &Mesh) -> Infallible {
    let mut records = mesh.watch_records();
    loop {
        records.mark_unchanged();
        let is_settled = state_outcome(state, mesh).await;

        sleep(READ_INTERVAL).await;
        if is_settled && records.changed().await.is_err() {
            std::future::pending::<!>().await;
        }
    }
}

/// Writes the statement, if one is due. Returns whether only a change of the records can make another one due.
async fn state_outcome(state: &NodeState, mesh: &Mesh) -> bool {
    let view = mesh.view();
    let records = mesh.records();
    let Some((id, upgrade)) = declared(&records).filter(|_| !view.is_partial) else { return true };

    let reports = Reports::of(records.iter(), &mesh.rights(), state.desired().closed_sites());
    let wall = WallClock::default().now();
    let outcome = reports.outcome_to_state(state.id(), id, &upgrade, &seen(&view), wall);
    let Some(outcome) = outcome else {
        // A pilot also finishes when its last waiting node is switched off, which may change no record.
        return upgrade.pilots.is_empty()
            || reports.is_piloted(id)
            || reports.failure(id).is_some();
    };

    let written = mesh.put_record(UpgradeOutcome::key(state.id()), outcome.to_body()).await;
    written
        .inspect_err(|error| tracing::warn!(%error, "failed to state the upgrade's outcome"))
        .is_ok()
}
