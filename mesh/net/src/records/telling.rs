//! Reports record events to the log, the metrics and the audit log.

use wattle_contracts::audit::AuditEvent;
use wattle_contracts::id::NodeId;
use wattle_contracts::record::{Record, RecordKey, Right};
use wattle_mesh_core::records::RecordRefusal;

use super::{Driver, MAX_WARNINGS, WARNING_PERIOD};

impl Driver {
    /// Audits a changed record. Skips cell summaries and nodes' own reports, which no operator declares.
    pub(super) fn note_change(&self, key: &RecordKey) {
        let Some(record) = self.replicator.records().and_then(|set| set.get(key)) else { return };
        let is_report = match key {
            RecordKey::Cell(_) => true,
            RecordKey::Other(key) => key.right == Right::Member,
            _ => false,
        };
        if is_report {
            return;
        }
        self.audit.note(AuditEvent::RecordTaken {
            key: key.to_string(),
            writer: record.version.writer,
            written: record.version.at.written().0,
            deletes: record.is_tombstone(),
        });

        if let Some(app) = record.app()
            && let Some(plan) = app.update.as_ref().and_then(|update| update.sites.as_ref())
            && !plan.overrides.is_empty()
        {
            self.audit.note(AuditEvent::WindowOverridden {
                app: app.name.clone(),
                sites: plan.overrides.to_string(),
                writer: record.version.writer,
            });
        }
    }

    /// Reports a record that was dropped because its writer turned out not to be authorized.
    pub(super) fn note_void(&self, key: &RecordKey, previous: Option<&Record>) {
        let Some(set) = self.replicator.records() else { return };
        let current = set.version(key);
        if let Some(previous) = previous.filter(|previous| !set.is_foreign(previous))
            && !set.is_private_of_other_leaf(previous)
            && current.is_none_or(|current| current < previous.version)
        {
            self.metrics.records_voided.one();
            let writer = previous.version.writer;
            tracing::warn!(%key, %writer, "dropped a record: its writer is not authorized to write it");
        }
    }

    /// Counts a refused record, and logs it subject to a rate limit.
    pub(super) fn report(&mut self, from: Option<NodeId>, reason: &RecordRefusal) {
        self.metrics.records_refused.one();
        if matches!(reason, RecordRefusal::TooFarAhead { .. }) {
            self.metrics.records_held_back.one();
        }
        self.audit.note(AuditEvent::RecordRefused { from, why: reason.to_string() });
        let from = from.map(tracing::field::display);
        if self.now().since(self.warned.0) >= WARNING_PERIOD {
            self.warned = (self.now(), 0);
        }
        self.warned.1 += 1;
        match self.warned.1 {
            1..MAX_WARNINGS => tracing::warn!(from, %reason, "a record was refused"),
            MAX_WARNINGS => tracing::warn!(
                from,
                %reason,
                "a record was refused; further refusals in the next minute are only counted \
                 (records_refused)"
            ),
            _ => tracing::debug!(from, %reason, "a record was refused"),
        }
    }
}
