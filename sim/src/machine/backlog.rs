//! Announces the backlog of a node's outbox, as `mesh::net::backlog` does.

use wattle_contracts::id::Labels;
use wattle_mesh_core::backlog::{self, BacklogAnnouncer, SAMPLE_INTERVAL};

use super::{Cx, Machine, Wake};

/// The announcements of one node.
#[derive(Debug, Default)]
pub(super) struct SimBacklog {
    announcer: BacklogAnnouncer,
    /// The labels that carry the last announcement.
    pub(super) labels: Labels,
    is_sampling: bool,
}

impl Machine {
    /// Schedules the next sample. A node with an empty outbox needs none.
    pub(super) fn watch_backlog(&mut self, cx: &mut Cx<'_>) {
        let is_idle = self.messages.outbox.is_empty() && self.backlog.announcer.is_empty();
        if !is_idle && !std::mem::replace(&mut self.backlog.is_sampling, true) {
            cx.wake(cx.now.plus(SAMPLE_INTERVAL), Wake::Backlog);
        }
    }

    pub(super) fn sample_backlog(&mut self, cx: &mut Cx<'_>) {
        let status = self.messages.outbox.status(cx.age);
        self.backlog.is_sampling = false;
        if let Some(backlogs) = self.backlog.announcer.handle(cx.now, &status) {
            self.backlog.labels.clear();
            backlog::announce(&mut self.backlog.labels, backlogs);
            self.publish_about(cx);
        }
    }
}
