//! Orders for some of the logs.

use std::time::Duration;

use wattle_mesh_core::outbox::{LogName, Order};

use super::{Awaited, LogError, Messenger, ORDER_CHECK_INTERVAL};

impl Messenger {
    /// Like [`Messenger::order`], for only these `logs`.
    pub async fn order_in(
        &self,
        order: &Order,
        logs: &[LogName],
        timeout: Duration,
    ) -> Result<usize, LogError> {
        let awaited = Awaited(self, self.outbox().0.order_in(order, logs));
        self.inner.logs_changed.send_replace(());
        let result = async {
            loop {
                let result = self.outbox().0.order_result(awaited.1);
                match result {
                    Some(result) => return Ok(result?),
                    None => tokio::time::sleep(ORDER_CHECK_INTERVAL).await,
                }
            }
        };
        tokio::time::timeout(timeout, result).await.unwrap_or(Err(LogError::Late))
    }
}
