//! Has the databases of a component migrated before it is probed or serves.

use wattle_contracts::id::ComponentId;
use wattle_mesh_core::migrations::{SchemaNeed, SchemaWait};
use wattle_mesh_net::Mesh;
use wattle_node_base::refresh::StateRefresher;
use wattle_node_base::state::NodeState;

use crate::calls::NodeHostServices;

/// Waits for the schemas that a start of `id` needs. The error is the reason why the start fails.
pub(super) async fn wait_for_schemas(
    (state, refresher, mesh): (&NodeState, &StateRefresher, &Mesh),
    host_services: &NodeHostServices,
    id: &ComponentId,
    is_on_trial: bool,
) -> Result<SchemaWait, String> {
    let mut wait = SchemaWait::default();
    loop {
        // The state is read again for each request: a migration may take minutes, and homes move.
        let ask = async {
            let need = wait.next(SchemaNeed::of(&state.desired(), id, is_on_trial))?;
            let status = host_services.ask_to_migrate(&need).await;
            Some((need, status))
        };
        let asked =
            if is_on_trial { refresher.as_probed(mesh, &id.app, ask).await } else { ask.await };
        let Some((need, status)) = asked else { return Ok(wait) };
        tokio::time::sleep(wait.handle(state.now(), &need, status)?).await;
    }
}
