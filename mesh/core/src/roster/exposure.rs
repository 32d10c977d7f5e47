//! The parts of apps that serve all sites, and the sites whose machines may hold them. A thief at such a site can affect
//! the others, whatever the receivers check.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{
    CellName, ComponentId, LabelCondition as _, LabelSelector, LocalName, SubjectPattern,
};
use wattle_contracts::record::{App, ProviderKind};

use super::Roster;
use crate::stores::lacks_writers;

/// A part of an app that no single site owns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedPart {
    /// The component or provider.
    pub id: ComponentId,
    /// Its kind.
    pub kind: SharedKind,
    /// The sites with a member that may hold it.
    pub sites: BTreeSet<CellName>,
}

/// The kind of a [`SharedPart`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SharedKind {
    /// A component, with its secrets and grants.
    Component,
    /// A provider that connects to an external server, with its login.
    ExternalBackend,
    /// A component of each site that may publish the same subjects at all of them.
    UnboundPublisher,
    /// A store that does not name its writers.
    StoreWithoutWriters,
    /// The tiebreaker or the history of each site's store.
    KeeperOfSites,
}

impl Roster {
    /// The shared parts of `app`, which is not localized.
    pub fn shared_parts(&self, app: &App) -> Vec<SharedPart> {
        let part = |name: &LocalName, kind, on: &LabelSelector| {
            let selected = self.members().filter(|(_, member)| on.matches(&member.labels()));
            let sites = selected.map(|(_, member)| member.site()).collect();
            SharedPart { id: ComponentId::new(app.name.clone(), name.clone()), kind, sites }
        };

        let mut parts = Vec::new();
        for (name, spec) in &app.components {
            if spec.per.as_deref() != Some(CellName::LABEL) {
                parts.push(part(name, SharedKind::Component, &spec.on));
            } else if has_unbound_subjects(app, name) {
                parts.push(part(name, SharedKind::UnboundPublisher, &spec.on));
            }
        }

        for (name, spec) in &app.providers {
            if spec.per.as_deref() == Some(CellName::LABEL) {
                let tiebreaker = spec.replication.iter().flat_map(|it| &it.tiebreaker);
                let keepers = tiebreaker.chain(spec.history().map(|history| &history.on));
                parts.extend(keepers.map(|on| part(name, SharedKind::KeeperOfSites, on)));
            } else if lacks_writers(spec) {
                parts.push(part(name, SharedKind::StoreWithoutWriters, &spec.on));
            } else if matches!(&spec.kind, ProviderKind::Backend(backend) if !backend.is_embedded())
            {
                parts.push(part(name, SharedKind::ExternalBackend, &spec.on));
            }
        }
        parts.dedup();
        parts
    }
}

/// Whether `component` has a link to the mesh's messages that neither it nor its provider binds to `{site}`.
fn has_unbound_subjects(app: &App, component: &LocalName) -> bool {
    // An empty list restricts nothing.
    let are_bound = |subjects: &[SubjectPattern]| {
        !subjects.is_empty() && subjects.iter().all(SubjectPattern::is_site_bound)
    };

    let mut links = app.links.iter().filter(|link| link.from == *component);
    links.any(|link| match app.providers.get(&link.to).map(|spec| &spec.kind) {
        Some(ProviderKind::Messaging { subjects }) => {
            !are_bound(subjects) && !are_bound(&link.options.grant.subjects)
        }
        _ => false,
    })
}
