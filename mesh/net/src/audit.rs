//! The sink for the mesh's audit events.

use std::fmt::Debug;

use wattle_contracts::audit::AuditEvent;

/// Receives audit events. Must not block, because it is called from the network tasks.
pub trait AuditSink: Debug + Send + Sync {
    /// Records an event.
    fn note(&self, event: AuditEvent);
}

/// Discards all events, for a mesh without a disk.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoAudit;

impl AuditSink for NoAudit {
    fn note(&self, _: AuditEvent) {}
}
