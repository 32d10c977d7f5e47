//! Keys that expire. A key's deadline is a header of its message, on the clocks of the nodes, so it works on every version
//! of the server.

use std::sync::Arc;

use async_nats::HeaderMap;
use wattle_mesh_net::WallClock;

use super::bucket::Bucket;
use super::failure::Failure;

/// The header with a key's deadline, in milliseconds since the Unix epoch.
pub(super) const EXPIRES: &str = "Wattle-Expires";

pub(super) fn now_millis() -> u64 {
    WallClock::default().now().0
}

pub(super) fn deadline(headers: &HeaderMap) -> Option<u64> {
    headers.get(EXPIRES)?.as_str().parse().ok()
}

pub(super) fn has_expired(headers: &HeaderMap) -> bool {
    deadline(headers).is_some_and(|at_millis| at_millis <= now_millis())
}

impl Bucket {
    /// Counts a write that sets an expiry, and purges the expired keys of the next page in the background if that is due.
    pub(super) fn sweep_if_due(self: &Arc<Self>) {
        let Some(mut cursor) = self.sweep.turn() else { return };
        let bucket = Arc::clone(self);
        tokio::spawn(async move {
            *cursor = bucket.sweep_page(*cursor).await.unwrap_or_else(|error| {
                tracing::debug!(%error, "failed to delete expired keys");
                None
            });
        });
    }

    async fn sweep_page(&self, first: Option<u64>) -> Result<Option<u64>, Failure> {
        let page = self.page("", first).await?;
        for (subject, revision) in page.expired {
            self.purge(&subject, revision).await?;
        }
        Ok(page.next)
    }
}
