//! Call statistics of this node's components, for other nodes and the API.

use std::time::{SystemTime, UNIX_EPOCH};

use wattle_contracts::id::ComponentId;
use wattle_mesh_core::desired_state::Target;
use wattle_node_api::{CallStatsView, LastFailure};
use wattle_node_base::running::Running;
use wattle_node_base::state::NodeState;
use wattle_runtime::FailedCall;

fn describe_failure(FailedCall { at, why }: FailedCall) -> LastFailure {
    let at = SystemTime::now().checked_sub(at.elapsed()).unwrap_or(UNIX_EPOCH);
    LastFailure { at: unix_millis(at), why }
}

fn unix_millis(at: SystemTime) -> u64 {
    let since = at.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// The call statistics of `id`, if its declared version runs here.
pub(crate) fn call_stats(
    state: &NodeState,
    running: &Running,
    id: &ComponentId,
) -> Option<CallStatsView> {
    match state.desired().target(id) {
        Ok(Target::Component(spec)) if running.is_current(id, spec) => {}
        _ => return None,
    }
    let wattle_runtime::CallStats { calls, failures, last_failure, refused: _ } =
        running.actor(id)?.stats();
    let since = running.since(id).map(unix_millis);
    let last_failure = last_failure.map(describe_failure);
    Some(CallStatsView { calls, failures, last_failure, since })
}
