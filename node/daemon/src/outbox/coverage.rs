//! The logs that an operator's command covers, and those that it misses.
//!
//! The messages of an `outbox` are in a node's queues only while it serves their database. During an election, a move or
//! an outage they are in none, and a command must not take that for an empty queue.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use wattle_contracts::id::ComponentId;
use wattle_mesh_core::outbox::{LogName, LogSession, Order};
use wattle_mesh_net::{LogError, Messenger};
use wattle_node_api::Covered;

use super::ORDER_TIMEOUT;
use crate::providers::ProviderHost;

/// Maximum time for which a list waits for the logs. The timeout of a question includes it.
pub(super) const LIST_PATIENCE: Duration = Duration::from_secs(1);

/// Maximum time for which a change waits for them.
pub(super) const CHANGE_PATIENCE: Duration = Duration::from_secs(8);

/// Interval at which they are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The logs of this node at the start of a command.
pub(super) struct Coverage {
    messenger: Messenger,
    /// The logs that have been read.
    pub(super) logs: Vec<LogName>,
    sessions: Vec<LogSession>,
    unread_stores: BTreeSet<ComponentId>,
}

impl Coverage {
    /// Waits until all logs have been read, for at most `patience`.
    pub(super) async fn of(
        providers: &ProviderHost,
        messenger: &Messenger,
        patience: Duration,
    ) -> Self {
        let until = Instant::now() + patience;
        let unread = || -> BTreeSet<ComponentId> {
            providers.unread_logs().into_iter().chain(messenger.opening_node_logs()).collect()
        };
        let mut unread_stores = unread();
        while !unread_stores.is_empty() && Instant::now() < until {
            sleep(CHECK_INTERVAL).await;
            unread_stores = unread();
        }

        let mut sessions = messenger.log_sessions();
        sessions.retain(|session| !unread_stores.contains(&session.name.store));
        let logs = sessions.iter().map(|session| session.name.clone()).collect();
        Self { messenger: messenger.clone(), logs, sessions, unread_stores }
    }

    /// Gives an order to the logs that have been read. Another one would carry it out whenever its database returns.
    pub(super) async fn order(&self, order: &Order) -> Result<usize, LogError> {
        self.messenger.order_in(order, &self.logs, ORDER_TIMEOUT).await
    }

    /// Adds the missed stores to `answer`. A log whose session has ended meanwhile may have forgotten a change.
    pub(super) fn around<T>(self, answer: T) -> Covered<T> {
        let Self { messenger, sessions, mut unread_stores, .. } = self;
        let open = messenger.log_sessions();
        let ended = sessions.into_iter().filter(|session| !open.contains(session));
        unread_stores.extend(ended.map(|session| session.name.store));
        Covered { answer, unread_stores }
    }
}
