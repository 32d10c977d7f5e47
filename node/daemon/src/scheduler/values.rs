//! Restarts components and reconnects backends when the values of this node are replaced.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;
use wattle_node_base::running::Running;
use wattle_node_base::state::NodeState;

use crate::apps::NodeValues;
use crate::providers::ProviderHost;

/// Interval at which the values are reloaded. Modification times are not enough: a symlink to their folder may change.
pub(super) const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// Restarts components and reconnects backends whose values were replaced, until `stop`.
pub(crate) async fn follow_values(
    state: Arc<NodeState>,
    running: Arc<Running>,
    values: Arc<NodeValues>,
    providers: Arc<ProviderHost>,
    stop: CancellationToken,
) {
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(RELOAD_INTERVAL) => {}
        }
        providers.drop_replaced_backends().await;
        values.retain(|id| running.actor(id).is_some());
        let configured = running.configured_here();
        if configured.is_empty() {
            continue;
        }
        let values = Arc::clone(&values);
        let is_news = spawn_blocking(move || {
            let mut is_news = false;
            for (id, spec) in configured {
                is_news |= values.compare(&id, values.config(&id, &spec).ok().as_ref());
            }
            is_news
        });
        // A panic there comes from the file system, and the next attempt may succeed.
        if is_news.await.unwrap_or_default() {
            state.wake_scheduler();
        }
    }
}
