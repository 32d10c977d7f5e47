//! The record that a shared `majority` store has reached the nodes that its declaration selects.
//!
//! Until then, a node that an earlier `on` has selected may have to hand the data over. Announcements show the end of that only
//! while the new holders are known, so their leader records it. A later change of the selectors voids the record: the data may
//! have left again.

use wattle_contracts::consensus::{ReplicaState, ReplicaStatus};
use wattle_contracts::id::{LabelSelector, Labels, NodeId};
use wattle_contracts::record::{
    App, Hlc, ProviderSpec, Record, RecordKey, ReplicationMode, StoreEventKind, StoreInstance,
};

use super::{Histories, declaration_in, earlier_records};
use crate::consensus::Placement;

/// The nodes that the newest declaration of a store selects.
#[derive(Debug)]
pub struct DeclaredPlace<'a> {
    instance: &'a StoreInstance,
    record: &'a Record,
    spec: &'a ProviderSpec,
}

impl<'a> DeclaredPlace<'a> {
    /// That of `instance` in its app's `record`; `None` unless it is a shared `majority` store.
    pub fn of(instance: &'a StoreInstance, record: &'a Record) -> Option<Self> {
        let spec = declaration_in(record.app()?, instance)?;
        let is_group = spec.replication_mode() == Some(ReplicationMode::Majority);
        (is_group && instance.site.is_none()).then_some(Self { instance, record, spec })
    }

    /// The event that a replica with this `status` records, if any. `labels` returns those that count for a node.
    pub fn report(
        &self,
        status: &ReplicaStatus,
        labels: impl Fn(NodeId) -> Labels,
    ) -> Option<StoreEventKind> {
        let is_placed = status.state == ReplicaState::Leader
            && status.members.iter().all(|one| self.selects(&labels(one.member.node)));
        is_placed.then_some(StoreEventKind::Placed { declared: self.record.version.at })
    }

    /// Whether a selected node has recorded that event since the selectors last changed. `get` looks up a record.
    pub fn is_reached<'r>(
        &self,
        histories: Histories<'_>,
        labels: impl Fn(NodeId) -> Labels,
        get: impl Fn(&RecordKey) -> Option<&'r Record>,
    ) -> bool {
        let reports = histories.placements().filter(|(node, _)| self.selects(&labels(*node)));
        let Some(declared) = reports.map(|(_, declared)| declared).max() else { return false };
        if declared >= self.record.version.at {
            // A later report is about selectors that this node does not know yet.
            return declared == self.record.version.at;
        }

        let earlier = earlier_records(self.instance, get);
        !earlier.iter().chain([self.record]).any(|record| self.voids(record, declared))
    }

    /// Whether the version in `record` may have put the data elsewhere after a report under the version `declared`.
    fn voids(&self, record: &Record, declared: Hlc) -> bool {
        let Some(app) = record.app() else { return false };
        if record.version.at == declared {
            return self.differs_from(app);
        }

        // After a rollback, the version that an update replaces is older than the report.
        record.version.at > declared && app.with_previous().any(|app| self.differs_from(app))
    }

    fn differs_from(&self, app: &App) -> bool {
        declaration_in(app, self.instance).map(selectors) != Some(selectors(self.spec))
    }

    fn selects(&self, labels: &Labels) -> bool {
        Placement::role(self.instance, self.spec, labels).is_some()
    }
}

fn selectors(spec: &ProviderSpec) -> (&LabelSelector, Option<&LabelSelector>) {
    (&spec.on, spec.replication.as_ref().and_then(|it| it.tiebreaker.as_ref()))
}
