//! Stores and exchanges the notes in which the nodes of a cell report the runs of its timers.

use anyhow::Result;
use tokio::task::spawn_blocking;
use wattle_contracts::id::NodeId;
use wattle_contracts::record::{Record, RecordKey};
use wattle_mesh_core::timers::{CellNotes, Output, TimerNotes};
use wattle_mesh_net::View;
use wattle_node_storage::state::Database;

use super::Driver;

/// Their name in the database.
const NAME: &str = "timers";

/// The notes of the cell's nodes on this node's disk.
pub(super) struct StoredNotes {
    database: Database,
    all: CellNotes,
}

impl StoredNotes {
    pub(super) fn new(database: Database) -> Self {
        Self { database, all: CellNotes::new() }
    }

    async fn load(&mut self) -> Result<()> {
        let database = self.database.clone();
        if let Some(stored) = spawn_blocking(move || database.note(NAME)).await?? {
            self.all = serde_json::from_slice(&stored)?;
        }
        Ok(())
    }

    async fn save(&self) -> Result<()> {
        self.database.write_note(NAME, serde_json::to_vec(&self.all)?).await
    }
}

impl Driver {
    /// Reads the stored notes, and publishes this node's own. It precedes the records.
    pub(super) async fn load_notes(&mut self) {
        if let Err(error) = self.notes.load().await {
            tracing::warn!(%error, "can't read the last runs of timers, so one may run twice");
        }
        for (node, notes) in self.notes.all.clone() {
            // Without the records, they have no effect yet.
            self.pass_on_notes(node, &notes, &mut Vec::new());
            if node == self.host.state.id() {
                _ = self.mesh.say_timers(&notes).await;
            }
        }
    }

    /// Takes the new notes of the other nodes in the cell.
    pub(super) async fn read_notes(&mut self, view: &View, out: &mut Vec<Output>) {
        let Some(own) = view.node(self.host.state.id()) else { return };
        let mut has_changed = false;
        for node in view.others().filter(|node| node.cell == own.cell) {
            let Some(notes) = &node.timers else { continue };
            if self.notes.all.get(&node.id) != Some(notes) {
                self.pass_on_notes(node.id, notes, out);
                self.notes.all.insert(node.id, notes.clone());
                has_changed = true;
            }
        }

        if has_changed {
            self.notes.all.retain(|node, _| !self.host.state.is_gone(*node));
            if let Err(error) = self.notes.save().await {
                tracing::debug!(%error, "can't store the timer runs of other nodes");
            }
        }
    }

    /// Stores and publishes this node's notes, and returns what has waited for that.
    pub(super) async fn store_own_notes(&mut self, notes: TimerNotes) -> Vec<Output> {
        let me = self.host.state.id();
        self.notes.all.insert(me, notes.clone());
        let stored = async {
            self.notes.save().await?;
            anyhow::Ok(self.mesh.say_timers(&notes).await?)
        };

        let mut out = Vec::new();
        match stored.await {
            Ok(()) => self.timers.handle_notes(me, notes.reports(), &mut out),
            Err(error) => tracing::warn!(%error, "failed to record timer runs; trying again"),
        }
        out
    }

    /// Records the runs that are only in notes, before the node stops.
    pub(super) async fn record_notes(&mut self) {
        let mut out = Vec::new();
        self.timers.record_notes(self.host.state.now(), &mut out);
        self.perform(out).await;
    }

    /// Passes on those runs in the notes of `node` that it may report.
    fn pass_on_notes(&mut self, node: NodeId, notes: &TimerNotes, out: &mut Vec<Output>) {
        let mut reports = notes.reports();
        let rights = self.mesh.rights();
        let records = self.mesh.records();
        for report in reports.iter_mut().filter(|_| node != self.host.state.id()) {
            let app = records.get(&RecordKey::App(report.app.clone())).and_then(Record::app);
            rights.confine_runs(node, report, app);
        }
        self.timers.handle_notes(node, reports, out);
    }
}
