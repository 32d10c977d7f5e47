//! Starts and runs the node's messenger.

use std::sync::Arc;

use anyhow::Result;
use tokio_util::sync::CancellationToken;
use wattle_mesh_core::outbox::Config;
use wattle_mesh_net::{Mesh, Messenger, announce_backlog};
use wattle_node_storage::state::MessageTables;

use super::CallRouter;
use super::message_handlers::LocalHandlers;

/// Loads the messages on disk, and delivers them until `stop`.
pub(crate) fn start(
    router: &Arc<CallRouter>,
    mesh: &Mesh,
    tables: MessageTables,
    config: Config,
) -> Result<Messenger> {
    let handlers = Arc::new(LocalHandlers { router: Arc::downgrade(router) });
    let messenger = Messenger::new(mesh.clone(), Arc::new(tables), handlers, config)
        .map_err(|error| anyhow::anyhow!("can't load the messages on disk: {error}"))?;
    router.state.attach_messenger(messenger.clone());
    Ok(messenger)
}

/// Delivers, and announces the backlog, until `stop`.
pub(crate) async fn run(messenger: Messenger, mesh: Mesh, stop: CancellationToken) {
    tokio::select! {
        () = stop.cancelled() => {}
        () = messenger.run() => {}
        () = announce_backlog(&mesh, &messenger) => {}
    }
}
