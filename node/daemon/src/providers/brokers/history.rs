//! The earlier manifests of a provider. MQTT and AMQP can't list a client's subscriptions, so the version history, which
//! every node has, tells which ones to remove.

use std::collections::BTreeSet;

use wattle_contracts::id::{ComponentId, SubjectPattern};
use wattle_contracts::record::{Backend, ProviderKind};
use wattle_mesh_core::app_versions::VersionHistory;
use wattle_mesh_core::outbox::Subscriptions;
use wattle_mesh_net::RecordSnapshot;
use wattle_node_providers::messaging::patterns::subscribed_for;

/// The subscriptions and backends of a provider in all versions of its app that the records keep.
#[derive(Default)]
pub(super) struct History {
    pub(super) patterns: BTreeSet<SubjectPattern>,
    pub(super) backends: Vec<Backend>,
}

impl History {
    pub(super) fn of(records: &RecordSnapshot, provider: &ComponentId) -> Self {
        let VersionHistory { earlier, current, .. } = records.versions(&provider.app);
        let mut history = Self::default();
        let versions = earlier.iter().chain(&current);
        for app in versions.filter_map(|version| version.record.as_deref()?.app()) {
            let kind = app.providers.get(&provider.name).map(|spec| &spec.kind);
            let Some(ProviderKind::Backend(backend)) = kind else { continue };
            history.patterns.extend(subscribed_for(&Subscriptions::new([app]).asked_of(provider)));
            history.backends.push((**backend).clone());
        }
        history
    }
}
