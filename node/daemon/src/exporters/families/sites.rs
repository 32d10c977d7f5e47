//! The health of each app at each site, as metrics.

use wattle_contracts::id::CellName;
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::health::{ServiceState, SiteHealth};
use wattle_mesh_core::statement::Backlog;
use wattle_node_api::HealthState;

use super::{Family, gauge};
use crate::snapshot::MeshSnapshot;

/// The health of an app at a site.
pub(super) struct SiteSample {
    app: String,
    site: String,
    state: HealthState,
    needs_attention: bool,
    backlog: Backlog,
    /// The time of the last word, if the site is offline.
    last_word: Option<UnixMillis>,
}

pub(super) fn samples(snapshot: &MeshSnapshot<'_>) -> Vec<SiteSample> {
    snapshot.with_deployment(|deployment| {
        let mut samples = Vec::new();
        for app in deployment.apps() {
            let sample = |health: &SiteHealth<'_>| SiteSample {
                app: app.name.to_string(),
                site: health.site.map_or_else(String::new, |site| match site.label {
                    CellName::LABEL => site.name.into(),
                    label => format!("{label}={}", site.name),
                }),
                state: health.state.into(),
                needs_attention: health.needs_attention(),
                backlog: health.backlog,
                last_word: health.last_contact.filter(|_| health.state == ServiceState::Offline),
            };
            samples.extend(snapshot.assess(deployment, app).sites.iter().map(sample));
        }
        samples
    })
}

pub(super) fn families(sites: &[SiteSample]) -> [Family; 6] {
    let families = [
        gauge("site_state", "Always 1, with the state of an app at a site as this node sees it"),
        gauge("site_needs_attention", "1 if an app does not serve at a site, or has a warning"),
        gauge("site_messages_waiting", "Durable messages for an app that wait at a site"),
        gauge("site_messages_parked", "Durable messages for an app that are parked at a site"),
        gauge(
            "site_has_message_gap",
            "1 if an inbox of an app has lost messages of a site for good",
        ),
        gauge(
            "site_last_word_timestamp_seconds",
            "The time at which an offline site packed its last bundle",
        ),
    ];
    sites.iter().fold(families, |[state, attention, waiting, parked, gap, word], one| {
        let labels = || vec![("app", one.app.clone()), ("site", one.site.clone())];
        [
            state.with([labels(), vec![("state", one.state.to_string())]].concat(), 1),
            attention.with(labels(), one.needs_attention.into()),
            waiting.with(labels(), one.backlog.waiting),
            parked.with(labels(), one.backlog.parked),
            gap.with(labels(), one.backlog.lost.is_some().into()),
            one.last_word.iter().fold(word, |word, at| word.with(labels(), at.0 / 1000)),
        ]
    })
}
