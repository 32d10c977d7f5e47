//! The WebSockets that this node's gateway holds, and their groups. Each app has its own tables and limits.

mod close_cause;
mod send_queue;

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use tokio::sync::Semaphore;
use wattle_contracts::id::{AppName, ComponentId};
use wattle_contracts::websocket::{
    WebSocketCommand, WebSocketDelivery, WebSocketError, WebSocketReply,
};
use wattle_node_base::lock;

pub(crate) use self::close_cause::CloseCause;
use self::send_queue::QueuedMessage;
pub(crate) use self::send_queue::SendQueue;

/// Maximum number of groups of one connection.
const MAX_GROUPS: usize = 64;

/// Maximum size of the queued messages of one app, in bytes. A broadcast counts once.
const MAX_APP_QUEUE_BYTES: usize = 64 << 20;

/// Maximum number of connections of one app that are receiving large messages. Further ones wait.
const MAX_APP_LARGE_READS: usize = 256;

/// Maximum number of concurrent calls for the connections of one app. Further events wait, so that thousands of clients
/// don't fill the call streams that all apps share.
const MAX_APP_CALLS: usize = 256;

/// The open connections of all apps.
#[derive(Default)]
pub(crate) struct WebSocketRegistry(Mutex<HashMap<AppName, Arc<AppConnections>>>);

/// The open connections of one app.
pub(crate) struct AppConnections {
    tables: Mutex<Tables>,
    queued_bytes: Arc<AtomicUsize>,
    /// Permits for calls of the app's handlers.
    pub(crate) calls: Semaphore,
    /// Permits for receiving large messages.
    pub(crate) read_budget: Arc<Semaphore>,
}

#[derive(Default)]
struct Tables {
    connections: HashMap<Arc<str>, Connection>,
    groups: HashMap<String, HashMap<Arc<str>, Arc<SendQueue>>>,
}

struct Connection {
    target: ComponentId,
    queue: Arc<SendQueue>,
    groups: BTreeSet<String>,
}

/// A connection's entry in the registry, until it is dropped.
pub(crate) struct Registration {
    pub(crate) id: Arc<str>,
    pub(crate) queue: Arc<SendQueue>,
    pub(crate) app: Arc<AppConnections>,
}

impl WebSocketRegistry {
    /// Adds a connection that `target` handles, unless its app already has `limit` connections.
    pub(crate) fn register(
        &self,
        id: Arc<str>,
        target: &ComponentId,
        limit: usize,
    ) -> Option<Registration> {
        let app =
            Arc::clone(lock(&self.0).entry(target.app.clone()).or_insert_with(AppConnections::new));
        let mut tables = lock(&app.tables);
        if tables.connections.len() >= limit {
            return None;
        }
        let queue = Arc::<SendQueue>::default();
        let connection = Connection {
            target: target.clone(),
            queue: Arc::clone(&queue),
            groups: BTreeSet::new(),
        };
        tables.connections.insert(Arc::clone(&id), connection);
        drop(tables);
        Some(Registration { id, queue, app })
    }

    /// Whether this node holds the connection `id` of `app`.
    pub(crate) fn holds(&self, app: &AppName, id: &str) -> bool {
        self.app(app).is_some_and(|app| lock(&app.tables).connections.contains_key(id))
    }

    /// Executes a checked command on this node's connections of `app`.
    pub(crate) async fn execute(&self, app: &AppName, command: WebSocketCommand) -> WebSocketReply {
        let app = self.app(app).unwrap_or_else(AppConnections::new);
        let mut is_backlogged = false;
        let connections = app.execute(command, &mut is_backlogged)?;
        if is_backlogged {
            // The connection's writer may be waiting for this very thread.
            tokio::task::yield_now().await;
        }
        Ok(WebSocketDelivery { connections, missed_gateways: 0 })
    }

    /// Closes the connections of the components that `is_affected` selects, and forgets apps without connections.
    pub(crate) fn close_where(
        &self,
        cause: &CloseCause,
        is_affected: impl Fn(&ComponentId) -> bool,
    ) {
        lock(&self.0).retain(|_, app| Arc::strong_count(app) > 1);
        let apps: Vec<_> = lock(&self.0).values().cloned().collect();
        for app in apps {
            let tables = lock(&app.tables);
            let mut verdicts = HashMap::new();
            for Connection { target, queue, .. } in tables.connections.values() {
                if *verdicts.entry(target).or_insert_with(|| is_affected(target)) {
                    queue.close(cause.clone());
                }
            }
        }
    }

    fn app(&self, name: &AppName) -> Option<Arc<AppConnections>> {
        lock(&self.0).get(name).cloned()
    }
}

impl AppConnections {
    fn new() -> Arc<Self> {
        let calls = Semaphore::new(MAX_APP_CALLS);
        let read_budget = Arc::new(Semaphore::new(MAX_APP_LARGE_READS));
        Arc::new(Self {
            tables: Mutex::default(),
            queued_bytes: Arc::default(),
            calls,
            read_budget,
        })
    }

    /// Returns the number of connections that the command was applied to.
    fn execute(
        &self,
        command: WebSocketCommand,
        is_backlogged: &mut bool,
    ) -> Result<u32, WebSocketError> {
        let mut tables = lock(&self.tables);
        self.evict_slowest(&tables);
        match command {
            WebSocketCommand::Send(id, message) => {
                let message = QueuedMessage::new(message, &self.queued_bytes);
                *is_backlogged = tables.open(&id)?.queue.push(&message)?;
            }
            WebSocketCommand::Close(id, status) => {
                tables.open(&id)?.queue.close(CloseCause::Component(status))
            }
            WebSocketCommand::Join(id, group) => tables.join(&id, group)?,
            WebSocketCommand::Leave(id, group) => {
                tables.open(&id)?.groups.remove(&group);
                tables.remove_member(&group, &id);
            }
            WebSocketCommand::Broadcast(group, message) => {
                let message = QueuedMessage::new(message, &self.queued_bytes);
                let members = tables.groups.get(&group).into_iter().flat_map(HashMap::values);
                let mut count = 0;
                for has_backlog in members.filter_map(|queue| queue.push(&message).ok()) {
                    *is_backlogged |= has_backlog;
                    count += 1;
                }
                return Ok(count);
            }
        }
        Ok(1)
    }

    /// If the app's queues are full, closes the connections with the longest ones until a quarter is free.
    fn evict_slowest(&self, tables: &Tables) {
        let exceeds = |limit| self.queued_bytes.load(Ordering::Relaxed) > limit;
        if !exceeds(MAX_APP_QUEUE_BYTES) {
            return;
        }
        let mut queues: Vec<_> = tables.connections.values().map(|one| &one.queue).collect();
        queues.sort_by_cached_key(|queue| Reverse(queue.bytes()));
        for queue in queues.into_iter().take_while(|_| exceeds(MAX_APP_QUEUE_BYTES / 4 * 3)) {
            queue.abort(CloseCause::SlowReader);
        }
    }
}

impl Tables {
    fn open(&mut self, id: &str) -> Result<&mut Connection, WebSocketError> {
        let connection = self.connections.get_mut(id);
        connection.filter(|one| one.queue.close_cause().is_none()).ok_or(WebSocketError::Closed)
    }

    fn join(&mut self, id: &str, group: String) -> Result<(), WebSocketError> {
        let connection = self.open(id)?;
        if connection.groups.len() >= MAX_GROUPS && !connection.groups.contains(&group) {
            let why = format!(
                "the connection is in {MAX_GROUPS} groups, which is the limit; leave one first"
            );
            return Err(WebSocketError::Invalid(why));
        }
        connection.groups.insert(group.clone());
        let queue = Arc::clone(&connection.queue);
        self.groups.entry(group).or_default().insert(id.into(), queue);
        Ok(())
    }

    fn remove_member(&mut self, group: &str, id: &str) {
        let Some(members) = self.groups.get_mut(group) else { return };
        members.remove(id);
        if members.is_empty() {
            self.groups.remove(group);
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut tables = lock(&self.app.tables);
        let connection = tables.connections.remove(&self.id);
        for group in connection.into_iter().flat_map(|connection| connection.groups) {
            tables.remove_member(&group, &self.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use wattle_contracts::websocket::{MAX_MESSAGE_BYTES, WebSocketMessage};

    use super::*;

    fn register(registry: &WebSocketRegistry, target: &str, id: usize) -> Option<Registration> {
        registry.register(id.to_string().into(), &target.parse().unwrap(), 100)
    }

    fn send(to: &Registration, size: usize) -> bool {
        let message = WebSocketMessage::Binary(vec![0; size]);
        to.app.execute(WebSocketCommand::Send(to.id.to_string(), message), &mut false).is_ok()
    }

    #[test]
    fn an_app_at_its_limits_loses_only_its_slowest_clients() {
        let registry = WebSocketRegistry::default();
        let quick = register(&registry, "a/web", 0).unwrap();
        let slow: Vec<_> = (1..200).map_while(|id| register(&registry, "a/web", id)).collect();
        assert_eq!(slow.len(), 99);
        let other = register(&registry, "b/web", 0).unwrap();
        for _ in 0..6 {
            assert!(send(&other, MAX_MESSAGE_BYTES));
            for connection in &slow {
                send(connection, MAX_MESSAGE_BYTES);
                assert!(send(&quick, 1));
                let queued = quick.app.queued_bytes.load(Ordering::Relaxed);
                assert!(queued <= MAX_APP_QUEUE_BYTES + MAX_MESSAGE_BYTES);
            }
        }
        assert!(slow.iter().any(|one| one.queue.close_cause() == Some(CloseCause::SlowReader)));
    }

    proptest! {
        #[test]
        fn a_broadcast_reaches_the_members_and_closed_connections_leave_nothing(
            steps in prop::collection::vec((0..3_u8, 0..4_usize, "[a-c]"), 0..60),
        ) {
            let registry = WebSocketRegistry::default();
            let app = Arc::clone(&register(&registry, "a/web", 0).unwrap().app);
            let (mut open, mut members) = (HashMap::new(), BTreeSet::new());
            let execute = |command| app.execute(command, &mut false).unwrap();
            for (step, id, group) in steps {
                open.entry(id).or_insert_with(|| register(&registry, "a/web", id));
                if step == 0 {
                    execute(WebSocketCommand::Join(id.to_string(), group.clone()));
                    members.insert((id, group.clone()));
                } else if step == 1 {
                    execute(WebSocketCommand::Leave(id.to_string(), group.clone()));
                    members.remove(&(id, group.clone()));
                } else {
                    open.remove(&id);
                    members.retain(|member| member.0 != id);
                }
                let expected = members.iter().filter(|member| member.1 == group).count();
                let message = WebSocketMessage::Text("x".into());
                prop_assert_eq!(execute(WebSocketCommand::Broadcast(group, message)) as usize, expected);
            }
            drop(open);
            prop_assert!(lock(&app.tables).groups.is_empty());
            prop_assert_eq!(app.queued_bytes.load(Ordering::Relaxed), 0);
        }
    }
}
