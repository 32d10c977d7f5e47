//! The sites, and the health of each app at them, as the dashboard receives them.

use std::collections::BTreeMap;

use serde::Serialize;
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::StoreSite;
use wattle_mesh_core::problems::{MeshFacts, ProblemKind, Standing};
use wattle_node_api::{AppHealthInfo, HealthNote, HealthState, ProblemInfo, SiteHealthInfo};

use super::source::MeshState;
use super::summary::is_false;

/// The key of the parts that no site has a machine for.
const NO_SITE: &str = "-";

/// The sites, by their [`key`].
pub(super) type Sites = BTreeMap<String, SiteSummary>;

/// One site, with the worst that the node reports about it.
#[derive(Serialize)]
pub(super) struct SiteSummary {
    /// Its name for people.
    pub(super) name: String,
    /// The contact with it.
    pub(super) contact: Contact,
    state: SiteState,
    /// The time of the last contact or bundle, if there is no contact now.
    #[serde(skip_serializing_if = "Option::is_none")]
    since: Option<u64>,
    pub(super) machines: Vec<NodeId>,
}

/// The way in which the responding node hears of a site.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Contact {
    Connected,
    Lost,
    Offline,
    /// The site is closed, or only central sites get news of it.
    Unexpected,
}

/// The state of a site, worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
enum SiteState {
    Failing,
    Critical,
    NoContact,
    Warning,
    Waiting,
    Starting,
    Closed,
    Unseen,
    Offline,
    Serving,
    Idle,
}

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
    #[serde(skip_serializing_if = "<[HealthNote]>::is_empty")]
    notes: &'a [HealthNote],
    /// By their [`key`], so that a change at one site is a small patch.
    sites: BTreeMap<String, AppAtSite<'a>>,
}

#[derive(Serialize)]
struct AppAtSite<'a> {
    state: &'a HealthState,
    #[serde(skip_serializing_if = "is_false")]
    attention: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<String>,
    waiting: u64,
    parked: u64,
    #[serde(skip_serializing_if = "<[HealthNote]>::is_empty")]
    notes: &'a [HealthNote],
}

/// The key of a site in the summary, and in the address of its page: the id of a cell, or else `LABEL=VALUE`. It
/// survives a new name.
pub(super) fn key(label: &str, value: &str) -> String {
    if label == CellName::LABEL { value.into() } else { format!("{label}={value}") }
}

/// Whether this is the [`key`] of a cell.
pub(super) fn is_cell(key: &str) -> bool {
    !key.contains('=')
}

/// The site that has this [`key`].
pub(super) fn site_of(key: &str) -> StoreSite {
    let (label, value) = key.split_once('=').unwrap_or((CellName::LABEL, key));
    StoreSite { label: label.into(), value: value.into() }
}

/// The [`key`] of the site at which the cause of `problem` lies.
pub(super) fn key_of_problem(problem: &ProblemInfo) -> Option<String> {
    problem.site.as_ref().map(|site| key(&site.label, &site.value))
}

/// The [`key`] of one site of an app.
pub(super) fn key_of_health(site: &SiteHealthInfo) -> Option<String> {
    Some(key(site.label.as_deref()?, site.name.as_deref()?))
}

/// All cells, and the sites that apps define by other labels.
pub(super) fn sites(state: &MeshState, facts: &MeshFacts) -> Sites {
    let mut sites = cells(state, facts);
    for health in healths(state) {
        let Some(key) = key_of_health(health) else { continue };
        sites.entry(key).or_insert_with(|| SiteSummary::of_app(health)).add_app(health);
    }

    let mut of_machines = BTreeMap::<NodeId, Vec<&ProblemInfo>>::new();
    for problem in state.present_problems() {
        if let Some(node) = problem.node.filter(|_| problem.app.is_none()) {
            of_machines.entry(node).or_default().push(problem);
        }
        if let Some(site) = key_of_problem(problem).and_then(|key| sites.get_mut(&key)) {
            site.add_problem(problem);
        }
    }

    // The problem of a machine names only its cell.
    for (_, site) in sites.iter_mut().filter(|(key, _)| !is_cell(key)) {
        let own = site.machines.iter().filter_map(|node| of_machines.get(node)).flatten();
        let own: Vec<&ProblemInfo> = own.copied().collect();
        for problem in own {
            site.add_severity(problem);
        }
    }
    sites
}

impl SiteSummary {
    fn new(name: String, contact: Contact) -> Self {
        let state = match contact {
            Contact::Connected => SiteState::Idle,
            Contact::Lost => SiteState::NoContact,
            Contact::Offline => SiteState::Offline,
            Contact::Unexpected => SiteState::Unseen,
        };
        Self { name, contact, state, since: None, machines: Vec::new() }
    }

    fn of_app(health: &SiteHealthInfo) -> Self {
        let contact = match health.state {
            HealthState::NoContact => Contact::Lost,
            HealthState::Offline => Contact::Offline,
            _ => Contact::Connected,
        };
        Self { machines: health.nodes.clone(), ..Self::new(health.title(), contact) }
    }

    /// Whether `problem`, which is at this site, is the last news of a failure there.
    ///
    /// An app is only reported as failing at a connected site. The failure of any other is a problem that stays open.
    pub(super) fn has_last_failed_by(&self, problem: &ProblemInfo) -> bool {
        matches!(self.contact, Contact::Lost | Contact::Offline)
            && problem.is_critical()
            && !problem.affects.is_empty()
            && problem.kind != ProblemKind::SiteSilent.name()
    }

    fn add_app(&mut self, health: &SiteHealthInfo) {
        self.since = health.last_contact.or(self.since);
        self.state = self.state.min(match health.state {
            HealthState::Failing => SiteState::Failing,
            HealthState::NoContact => SiteState::NoContact,
            HealthState::Waiting => SiteState::Waiting,
            HealthState::Starting => SiteState::Starting,
            HealthState::Serving if !health.needs_attention => SiteState::Serving,
            HealthState::Offline if !health.needs_attention => SiteState::Offline,
            _ => SiteState::Warning,
        });
    }

    fn add_problem(&mut self, problem: &ProblemInfo) {
        if self.has_last_failed_by(problem) {
            self.state = SiteState::Failing;
        } else if problem.kind == ProblemKind::SiteSilent.name() {
            // A site whose machines were all revoked has none that could be missed.
            self.contact = Contact::Lost;
            self.state = self.state.min(SiteState::NoContact);
        } else {
            self.add_severity(problem);
        }
    }

    fn add_severity(&mut self, problem: &ProblemInfo) {
        let state = if problem.is_critical() { SiteState::Critical } else { SiteState::Warning };
        self.state = self.state.min(state);
    }
}

impl<'a> HealthSummary<'a> {
    pub(super) fn new(health: &'a AppHealthInfo) -> Self {
        let site = |site: &'a SiteHealthInfo| {
            let at_site = AppAtSite {
                state: &site.state,
                attention: site.needs_attention,
                version: site.version(),
                waiting: site.waiting,
                parked: site.parked,
                notes: &site.notes,
            };
            (key_of_health(site).unwrap_or_else(|| NO_SITE.into()), at_site)
        };
        Self {
            state: &health.state,
            attention: health.needs_attention,
            serves: health.sites.iter().any(|site| site.state == HealthState::Serving),
            summary: &health.summary,
            notes: &health.notes,
            sites: health.sites.iter().map(site).collect(),
        }
    }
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

fn cells(state: &MeshState, facts: &MeshFacts) -> Sites {
    let mut members = BTreeMap::<&CellName, Vec<NodeId>>::new();
    for node in &state.nodes.nodes {
        members.entry(&node.cell).or_default().push(node.id);
    }

    let cell = |(id, machines): (&CellName, Vec<NodeId>)| {
        let known: Vec<_> = machines.iter().filter_map(|node| facts.nodes.get(node)).collect();
        let has = |standing| known.iter().any(|node| node.standing == standing);
        let contact = if known.is_empty() {
            Contact::Unexpected
        } else if has(Standing::Up) {
            Contact::Connected
        } else if has(Standing::Offline) {
            Contact::Offline
        } else {
            Contact::Lost
        };

        let mut site = SiteSummary::new(state.nodes.site_title(id).into(), contact);
        if contact == Contact::Lost {
            site.since = known.iter().filter_map(|node| node.last_contact).max().map(|at| at.0);
        }
        if state.nodes.closed_sites.contains(id) {
            site.state = SiteState::Closed;
        }
        site.machines = machines;
        (id.to_string(), site)
    };
    members.into_iter().map(cell).collect()
}

fn healths(state: &MeshState) -> impl Iterator<Item = &SiteHealthInfo> {
    state.apps.apps.iter().flat_map(|app| &app.health).flat_map(|health| &health.sites)
}
