//! Graceful shutdown: starts no new handlers, and waits for the running ones.

use std::time::Duration;

use tokio::sync::watch;
use wattle_mesh_core::outbox::Order;

use super::Messenger;

/// Maximum time for which a stopping node waits until its logs have written their results.
const RECORD_TIMEOUT: Duration = Duration::from_secs(1);

/// Tracks the active deliveries to this node's components.
#[derive(Debug)]
pub(super) struct DeliveryTracker {
    state: watch::Sender<State>,
}

#[derive(Debug, Default)]
struct State {
    is_stopping: bool,
    /// Deliveries that are being worked on.
    active: usize,
}

/// Counts a delivery as active until it is dropped.
pub(super) struct ActiveDelivery<'a>(&'a DeliveryTracker);

impl Default for DeliveryTracker {
    fn default() -> Self {
        Self { state: watch::channel(State::default()).0 }
    }
}

impl DeliveryTracker {
    /// Counts a delivery. One that arrives during shutdown is still told which messages were already handled.
    pub(super) fn enter(&self) -> ActiveDelivery<'_> {
        self.state.send_modify(|state| state.active += 1);
        ActiveDelivery(self)
    }

    /// Whether new handlers are no longer started.
    pub(super) fn is_stopping(&self) -> bool {
        self.state.borrow().is_stopping
    }
}

impl Drop for ActiveDelivery<'_> {
    fn drop(&mut self) {
        self.0.state.send_modify(|state| state.active -= 1);
    }
}

impl Messenger {
    /// Stops starting handlers and sending messages. Queued messages stay on disk, here or on their
    /// publisher's node, and are delivered after a restart.
    pub fn stop(&self) {
        self.inner.deliveries.state.send_modify(|state| state.is_stopping = true);
    }

    /// After [`Messenger::stop`], waits until the running handlers have finished and their results
    /// are on disk.
    pub async fn stopped(&self) {
        let mut state = self.inner.deliveries.state.subscribe();
        // Can't fail, because `self` owns the sender.
        let _ = state.wait_for(|state| state.active == 0).await;
        // Without them, some messages are sent once more.
        let _ = self.order(&Order::Record, RECORD_TIMEOUT).await;
        self.note_clock().await;
        self.save_sites(None).await;
    }
}
