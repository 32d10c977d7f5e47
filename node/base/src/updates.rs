//! This node's state of app updates: the state machine that decides which version runs here, and the records that it
//! has read.

mod kept_files;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;
use wattle_contracts::id::{AppName, ComponentId, Labels, NodeId};
use wattle_contracts::record::{App, RecordKey, Version};
use wattle_mesh_core::restores::Restores;
use wattle_mesh_core::rights::Rights;
use wattle_mesh_core::rollout::{InForce, KeptVersions, Rollouts};
use wattle_mesh_net::RecordSnapshot;

use self::kept_files::KeptFiles;
use crate::running::Running;

/// The updates of apps, as this node takes part in them.
pub struct Updates {
    state: Mutex<State>,
    changed: Notify,
    files: KeptFiles,
}

struct State {
    rollouts: Rollouts,
    /// The versions of the node reports that were already read.
    read: BTreeMap<RecordKey, Version>,
}

impl Updates {
    /// The updates of the node `me`, with the versions that it kept in `folder` in an earlier run.
    pub fn open(me: NodeId, folder: PathBuf) -> Self {
        let files = KeptFiles(folder);
        let mut rollouts = Rollouts::new(me);
        files.load().into_iter().for_each(|(app, kept)| rollouts.handle_kept(&app, kept));
        let state = State { rollouts, read: BTreeMap::new() };
        Self { state: Mutex::new(state), changed: Notify::new(), files }
    }

    /// Reads the nodes' verdicts on new versions, and the `restores` that hold versions back.
    pub fn read(&self, records: &RecordSnapshot, rights: &Arc<Rights>, restores: Restores) {
        let State { rollouts, read } = &mut *self.lock();
        rollouts.handle_rights(rights);
        rollouts.handle_restores(restores);
        for record in records.iter().filter(|record| matches!(record.key, RecordKey::Other(_))) {
            if read.get(&record.key) != Some(&record.version)
                && rollouts.handle_report(record).is_some()
            {
                read.insert(record.key.clone(), record.version);
            }
        }
        for (_, version) in read.extract_if(.., |key, _| records.get(key).is_none()) {
            rollouts.handle_forgotten(version.writer);
        }
    }

    /// The parts of `app`, one of `records`, that are in force on this node with `labels`, if it has two versions or
    /// sites. `running` still has what ran before this declaration.
    pub(crate) fn in_force(
        &self,
        app: &App,
        (records, labels): (&RecordSnapshot, &Labels),
        running: &Running,
    ) -> Option<InForce> {
        let rollouts = &mut self.lock().rollouts;
        let record = records.get(&RecordKey::App(app.name.clone()))?;
        rollouts.handle_record(record, labels, |key| records.get(key));
        rollouts.handle_declared(app, |name| {
            running.status(&ComponentId::new(app.name.clone(), name.clone())).is_some()
        });
        rollouts.in_force(app)
    }

    /// Stores the kept versions of `app`.
    pub async fn keep(&self, app: AppName, kept: KeptVersions) {
        let (files, name) = (self.files.clone(), app.clone());
        let saved = tokio::task::spawn_blocking(move || files.save(&name, kept)).await;
        if let Err(error) = saved.unwrap_or_else(|error| Err(error.into())) {
            tracing::warn!(%app, error = format!("{error:#}"), "failed to save the versions that sites run");
            self.with(|rollouts| rollouts.handle_keep_failed(&app));
        }
    }

    /// Runs `act` on the state machine.
    pub fn with<T>(&self, act: impl FnOnce(&mut Rollouts) -> T) -> T {
        act(&mut self.lock().rollouts)
    }

    /// Triggers a check of the updates' progress.
    pub fn wake(&self) {
        self.changed.notify_one();
    }

    /// Waits for [`Self::wake`].
    pub async fn woken(&self) {
        self.changed.notified().await;
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
