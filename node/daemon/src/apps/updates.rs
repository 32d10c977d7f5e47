//! This node's state of app updates: the state machine that decides which version runs here, and the records that it
//! has read.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{App, RecordKey, UpdateVerdicts, Version};
use wattle_mesh_core::rollout::{InForce, Rollouts};
use wattle_mesh_net::RecordSnapshot;

use super::Running;

/// The updates of apps, as this node takes part in them.
pub(crate) struct Updates {
    state: Mutex<State>,
    changed: Notify,
}

struct State {
    rollouts: Rollouts,
    /// The versions of the node reports that were already read.
    read: BTreeMap<RecordKey, Version>,
}

impl Updates {
    pub(crate) fn new(me: NodeId) -> Self {
        let state = State { rollouts: Rollouts::new(me), read: BTreeMap::new() };
        Self { state: Mutex::new(state), changed: Notify::new() }
    }

    /// Reads the nodes' verdicts on new versions.
    pub(crate) fn read(&self, records: &RecordSnapshot) {
        let State { rollouts, read } = &mut *self.lock();
        for record in records.iter().filter(|record| matches!(record.key, RecordKey::Other(_))) {
            if read.get(&record.key) == Some(&record.version) {
                continue;
            }
            if let Some(report) = UpdateVerdicts::of(record) {
                read.insert(record.key.clone(), record.version);
                rollouts.handle_verdicts(record.version.writer, report);
            }
        }
        read.retain(|key, _| records.get(key).is_some());
    }

    /// The parts of `app` that are in force here, if it has two versions. `running` still has what ran before this declaration.
    pub(crate) fn in_force(&self, app: &App, running: &Running) -> Option<InForce> {
        app.update.as_ref()?;
        let rollouts = &mut self.lock().rollouts;
        rollouts.handle_declared(app, |name| {
            running.status(&ComponentId::new(app.name.clone(), name.clone())).is_some()
        });
        rollouts.in_force(app)
    }

    /// Runs `act` on the state machine.
    pub(crate) fn with<T>(&self, act: impl FnOnce(&mut Rollouts) -> T) -> T {
        act(&mut self.lock().rollouts)
    }

    /// Triggers a check of the updates' progress.
    pub(crate) fn wake(&self) {
        self.changed.notify_one();
    }

    pub(crate) async fn woken(&self) {
        self.changed.notified().await;
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
