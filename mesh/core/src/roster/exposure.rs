//! The parts of apps that serve all sites, and the sites whose machines may hold them. A thief at such a site can affect
//! the others, whatever the receivers check.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{CellName, ComponentId, LabelCondition as _, LabelSelector, LocalName};
use wattle_contracts::record::App;

use super::Roster;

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

        let components = app.components.iter().filter(|(_, spec)| spec.per.is_none());
        let mut parts: Vec<_> =
            components.map(|(name, spec)| part(name, SharedKind::Component, &spec.on)).collect();

        for (name, spec) in app.providers.iter().filter(|(_, spec)| spec.kind.is_stateful()) {
            if spec.per.as_deref() == Some(CellName::LABEL) {
                let tiebreaker = spec.replication.iter().flat_map(|it| &it.tiebreaker);
                let keepers = tiebreaker.chain(spec.history().map(|history| &history.on));
                parts.extend(keepers.map(|on| part(name, SharedKind::KeeperOfSites, on)));
            } else if spec.per.is_none() && spec.writers.is_none() {
                parts.push(part(name, SharedKind::StoreWithoutWriters, &spec.on));
            }
        }
        parts.dedup();
        parts
    }
}
