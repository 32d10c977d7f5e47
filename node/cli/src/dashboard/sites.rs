//! The sites of apps and the cells, as the dashboard receives them.

use std::collections::BTreeMap;

use serde::Serialize;
use wattle_contracts::id::{CellName, NodeId};
use wattle_node_api::{AppHealthInfo, HealthState, MemberStatus, SiteHealthInfo};

use super::source::MeshState;
use super::summary::is_false;

/// The states of a cell, worst first. In an idle one, no app runs.
const STATES: [&str; 6] = ["no-contact", "failing", "waiting", "starting", "serving", "idle"];

/// The health of an app.
#[derive(Serialize)]
pub(super) struct HealthSummary<'a> {
    state: &'a HealthState,
    #[serde(skip_serializing_if = "is_false")]
    attention: bool,
    /// Whether any site serves.
    #[serde(skip_serializing_if = "is_false")]
    serves: bool,
    summary: &'a str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
    /// By name, so that a change at one site is a small patch.
    sites: BTreeMap<String, SiteSummary<'a>>,
}

#[derive(Serialize)]
struct SiteSummary<'a> {
    state: &'a HealthState,
    #[serde(skip_serializing_if = "is_false")]
    attention: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    since: Option<u64>,
    #[serde(skip_serializing_if = "is_false")]
    vacant: bool,
    waiting: u64,
    parked: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
}

/// A cell on the map, with the worst state of the apps in it.
#[derive(Serialize)]
pub(super) struct CellSummary {
    state: &'static str,
    #[serde(skip_serializing_if = "is_false")]
    attention: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    since: Option<u64>,
}

impl CellSummary {
    /// Whether none of its nodes is alive.
    fn is_silent(&self) -> bool {
        [HealthState::NoContact.as_str(), HealthState::Offline.as_str()].contains(&self.state)
    }

    fn add(&mut self, site: &SiteHealthInfo) {
        self.attention |= site.needs_attention;
        if site.state == HealthState::Offline {
            self.since = site.last_contact;
        } else if !self.is_silent() && site.state != HealthState::NoContact {
            let is_either = |state: &&str| [self.state, site.state.as_str()].contains(state);
            self.state = STATES.into_iter().find(is_either).unwrap_or(self.state);
        }
    }
}

impl<'a> HealthSummary<'a> {
    pub(super) fn new(health: &'a AppHealthInfo) -> Self {
        let site = |site: &'a SiteHealthInfo| SiteSummary {
            state: &site.state,
            attention: site.needs_attention,
            version: site.version(),
            since: site.last_contact,
            vacant: site.nodes.is_empty(),
            waiting: site.waiting,
            parked: site.parked,
            notes: site.notes.iter().map(ToString::to_string).collect(),
        };
        Self {
            state: &health.state,
            attention: health.needs_attention,
            serves: health.sites.iter().any(|site| site.state == HealthState::Serving),
            summary: &health.summary,
            notes: health.notes.iter().map(ToString::to_string).collect(),
            sites: health.sites.iter().map(|one| (one.title(), site(one))).collect(),
        }
    }
}

/// The cells, by name.
pub(super) fn cells(state: &MeshState) -> BTreeMap<&str, CellSummary> {
    let (mut cells, mut cell_of) = (BTreeMap::new(), BTreeMap::new());
    for node in &state.nodes.nodes {
        let title = state.nodes.site_title(&node.cell);
        let silent = || CellSummary { state: "no-contact", attention: false, since: None };
        let cell = cells.entry(title).or_insert_with(silent);
        if node.is_self || node.status == MemberStatus::Alive {
            (cell.state, cell.since) = ("idle", None);
        } else if cell.is_silent() && node.status == MemberStatus::Offline {
            (cell.state, cell.since) = ("offline", None);
        } else if cell.state == "no-contact" {
            cell.since = cell.since.max(node.last_contact);
        }
        cell_of.insert(node.id, title);
    }
    for site in sites(state) {
        for name in site.nodes.iter().filter_map(|node| cell_of.get(node)) {
            cells.entry(*name).and_modify(|cell| cell.add(site));
        }
    }
    cells
}

/// Whether the dashboard has a table of sites: there are several cells, or sites of another label.
pub(super) fn is_sited(state: &MeshState, cells: &BTreeMap<&str, CellSummary>) -> bool {
    let is_other =
        |site: &SiteHealthInfo| site.label.as_deref().is_some_and(|l| l != CellName::LABEL);
    cells.len() > 1 || sites(state).any(is_other)
}

/// The stores of which each node is the home, or has a replica.
pub(super) fn homes(state: &MeshState) -> BTreeMap<NodeId, Vec<String>> {
    let mut homes = BTreeMap::<_, Vec<_>>::new();
    for app in &state.apps.apps {
        let sites = app.health.iter().flat_map(|health| &health.sites);
        for (store, home) in sites.flat_map(|site| &site.stores) {
            homes.entry(*home).or_default().push(format!("{}/{store}", app.name));
        }
        for store in &app.providers {
            for node in &store.replicas {
                homes.entry(*node).or_default().push(store.id.to_string());
            }
        }
    }
    homes
}

fn sites(state: &MeshState) -> impl Iterator<Item = &SiteHealthInfo> {
    state.apps.apps.iter().flat_map(|app| &app.health).flat_map(|health| &health.sites)
}
