//! Deletes the expired keys of embedded stores in the background.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::StoreAdmin;

/// The pause after a sweep that has found nothing to delete.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

/// Sweeps until the node stops. Expired keys are invisible anyway, so this only frees their space.
pub async fn sweep_stores(stores: Arc<StoreAdmin>, stop: CancellationToken) {
    let sweeps = async {
        loop {
            sleep(SWEEP_INTERVAL).await;
            let failed = |error: &anyhow::Error| {
                tracing::debug!(error = format!("{error:#}"), "can't delete expired keys");
            };
            while stores.keyvalue.sweep().await.inspect_err(failed).is_ok_and(|count| count > 0) {}
        }
    };
    stop.run_until_cancelled(sweeps).await;
}
