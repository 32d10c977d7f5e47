//! Sessions that let another node write to a store of this node during an operator's copy.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use wattle_contracts::id::{ComponentId, NodeId};

/// Maximum number of open sessions.
const MAX_SESSIONS: usize = 64;

/// The sessions that are open, by their number.
#[derive(Default)]
pub(crate) struct StoreSessions(Mutex<BTreeMap<u64, (ComponentId, NodeId)>>);

/// Lets one node use one store, until it is dropped.
pub(crate) struct StoreSession {
    id: u64,
    all: Arc<StoreSessions>,
}

impl StoreSessions {
    /// Lets `node` use `store`; `None` if there are too many sessions.
    pub(crate) fn open(self: &Arc<Self>, store: ComponentId, node: NodeId) -> Option<StoreSession> {
        let mut open = self.locked();
        if open.len() >= MAX_SESSIONS {
            return None;
        }
        // The id is unguessable, so a node that knows it got it from the operator.
        let id = rand::random();
        open.insert(id, (store, node));
        Some(StoreSession { id, all: Arc::clone(self) })
    }

    /// Whether `node` may use `store` by the session `id`.
    pub(crate) fn allows(&self, id: u64, store: &ComponentId, node: NodeId) -> bool {
        self.locked().get(&id).is_some_and(|(of, by)| of == store && *by == node)
    }

    /// Whether a copy into `store` is in progress.
    pub(crate) fn is_used(&self, store: &ComponentId) -> bool {
        self.locked().values().any(|(of, _)| of == store)
    }

    fn locked(&self) -> MutexGuard<'_, BTreeMap<u64, (ComponentId, NodeId)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StoreSession {
    pub(crate) fn id(&self) -> u64 {
        self.id
    }
}

impl Drop for StoreSession {
    fn drop(&mut self) {
        self.all.locked().remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_is_for_one_store_and_one_node_and_ends_with_its_owner() {
        let sessions = Arc::new(StoreSessions::default());
        let store = |name: &str| -> ComponentId { name.parse().unwrap() };
        let [one, other] = [1, 2].map(|byte| NodeId::from_bytes([byte; 32]));
        let session = sessions.open(store("shop/cache"), one).unwrap();
        let id = session.id();
        assert!(sessions.allows(id, &store("shop/cache"), one));
        assert!(!sessions.allows(id, &store("shop/carts"), one));
        assert!(!sessions.allows(id, &store("shop/cache"), other));
        assert!(!sessions.allows(id.wrapping_add(1), &store("shop/cache"), one));
        assert!(sessions.is_used(&store("shop/cache")) && !sessions.is_used(&store("shop/carts")));
        drop(session);
        assert!(!sessions.allows(id, &store("shop/cache"), one));
        let all: Vec<_> = (0..MAX_SESSIONS).map(|_| sessions.open(store("a/b"), one)).collect();
        assert!(all.iter().all(Option::is_some));
        assert!(sessions.open(store("a/b"), one).is_none());
    }
}
