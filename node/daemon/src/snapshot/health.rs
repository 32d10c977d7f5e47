//! The health of apps, in the types of the API.

use std::collections::BTreeSet;

use wattle_contracts::id::CellName;
use wattle_contracts::record::{App, StoreSite};
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::app_versions::VersionHistory;
use wattle_mesh_core::deployment::Deployment;
use wattle_mesh_core::health::{
    AppHealth, FindingLevel, HealthFinding, HealthObserver, ServiceState, SiteHealth,
};
use wattle_mesh_core::problems::{MeshFacts, ProblemKind, Survey};
use wattle_mesh_core::rollout::Outcome;
use wattle_mesh_net::WallClock;
use wattle_node_api::{
    AppHealthInfo, HealthNote, OfflineSiteInfo, SiteHealthInfo, last_write_text, published_text,
};

use super::MeshSnapshot;

impl MeshSnapshot<'_> {
    /// The health of `app`, one of the apps of `deployment`.
    pub(crate) fn assess<'a>(&self, deployment: &Deployment<'a>, app: &'a App) -> AppHealth<'a> {
        let observer = HealthObserver {
            node: self.me,
            is_leaf: self.view.is_partial,
            update: &|site| (self.update)(&app.name, site),
        };
        let mut health = AppHealth::assess(deployment, app, &observer);
        for site in health.sites.iter_mut().filter(|site| site.state == ServiceState::Offline) {
            let node = site.site.and_then(|site| deployment.nodes_at(site).first());
            self.add_last_word(site, node.map(|node| node.cell));
        }
        self.add_forks(&mut health, app);
        self.add_gaps(&mut health, deployment, app);
        if self.desired.is_in_closed_site() {
            let text = "this machine's site is closed, and takes no new work";
            health.add(None, HealthFinding::remark(text));
        }
        health
    }

    /// The problems of all apps, and those that `facts` show.
    pub fn survey(&self, mut facts: MeshFacts) -> Survey {
        let now = WallClock::default().now().0;
        let own = self.view.node(self.me).map(|node| &node.cell);
        for exchange in self.exchanges.iter().filter(|one| one.overdue(now).is_some()) {
            let other = if own == Some(&exchange.site) { &exchange.via } else { &exchange.site };
            if !self.desired.closed_sites().contains(other) {
                facts.overdue.insert(other.clone());
            }
        }
        self.with_deployment(|deployment| {
            let apps = deployment.apps().iter();
            Survey::of(
                &facts,
                deployment,
                apps.map(|app| (&app.name, self.assess(deployment, app))),
            )
        })
    }

    /// Forks come from the records. No replica announces one, so it holds up no update, upgrade or drain.
    fn add_forks(&self, health: &mut AppHealth<'_>, app: &App) {
        for (instance, fork) in self.forks {
            let store = &instance.store;
            if store.app != app.name || !app.providers.contains_key(&store.name) {
                continue;
            }
            let name = self.view.node(fork.node).and_then(|node| node.name.clone());
            let text = format!(
                "{store} has another history on {} ({}); see: wattle store ls {}{}",
                name.unwrap_or_else(|| fork.node.short()),
                last_write_text(fork.last_write),
                app.name,
                instance.site_flag()
            );
            let finding =
                HealthFinding::new(FindingLevel::Warning, ProblemKind::TwoHistories, text);
            health.add(instance.site.as_ref(), finding.of_part(store));
        }
    }

    /// Warns of the messages that an inbox of `app` has lost, at each site whose log has found that.
    fn add_gaps(&self, health: &mut AppHealth<'_>, deployment: &Deployment<'_>, app: &App) {
        let titles = self.desired.site_titles();
        for node in deployment.nodes() {
            let Some(lost) = node.backlog.get(&app.name).and_then(|held| held.lost) else {
                continue;
            };
            let site = StoreSite { label: CellName::LABEL.into(), value: node.cell.to_string() };
            let title = titles.name(&site.label, &site.value).map(ToString::to_string);
            let text = format!(
                "an inbox has lost messages of site {} for good, {}; see: wattle message outbox",
                title.as_ref().unwrap_or(&site.value),
                published_text(lost)
            );
            let finding =
                HealthFinding::new(FindingLevel::Warning, ProblemKind::LostMessages, text);
            health.add(Some(&site), finding.on_node(node.id));
        }
    }

    /// Dates the news of an offline site by the last bundle from its `cell`. Its summary may be much older.
    fn add_last_word(&self, site: &mut SiteHealth<'_>, cell: Option<&CellName>) {
        let mut all = self.exchanges.iter();
        let exchange =
            all.find(|one| cell.is_some_and(|cell| [&one.site, &one.via].contains(&cell)));
        site.last_contact = exchange.and_then(OfflineSiteInfo::last_word).map(UnixMillis);
        let overdue = exchange.and_then(|one| one.overdue(WallClock::default().now().0));
        let delivered = exchange.and_then(OfflineSiteInfo::delivered);
        site.findings.extend(
            overdue.map(|text| {
                HealthFinding::new(FindingLevel::Warning, ProblemKind::SiteOverdue, text)
            }),
        );
        site.findings.extend(delivered.map(HealthFinding::remark));
    }

    pub(super) fn health<'a>(
        &self,
        deployment: &Deployment<'a>,
        app: &'a App,
        history: Option<&VersionHistory>,
    ) -> AppHealthInfo {
        let health = self.assess(deployment, app);
        // After a rollback, the unchanged components still announce the declaration that failed.
        let update = self.desired.update(&app.name);
        let update = update.filter(|update| matches!(update.outcome, Outcome::WentBack(_)));
        let rolled_back =
            update.filter(|_| app.update.is_none()).and_then(|one| Some(one.update()?.since));
        let titles = self.desired.site_titles();
        let site = |health: &SiteHealth<'a>| {
            let declared =
                health.declarations.iter().map(|at| rolled_back.map_or(*at, |to| to.min(*at)));
            let versions: BTreeSet<u64> =
                declared.filter_map(|at| history?.number_of(at)).collect();
            let nodes = health.site.into_iter().flat_map(|site| deployment.nodes_at(site));
            SiteHealthInfo {
                label: health.site.map(|site| site.label.into()),
                name: health.site.map(|site| site.name.into()),
                site_name: health.site.and_then(|site| titles.name(site.label, site.name)).cloned(),
                state: health.state.into(),
                needs_attention: health.needs_attention(),
                versions: versions.into_iter().collect(),
                last_contact: health.last_contact.map(|at| at.0),
                waiting: health.backlog.waiting,
                parked: health.backlog.parked,
                notes: health.findings.iter().map(note).collect(),
                stores: health.stores.iter().map(|(id, home)| (id.name.clone(), *home)).collect(),
                nodes: nodes.map(|node| node.id).collect(),
            }
        };
        AppHealthInfo {
            state: health.state().into(),
            needs_attention: health.needs_attention(),
            summary: health.summary(titles),
            sites: health.sites.iter().map(site).collect(),
            notes: health.findings.iter().map(note).collect(),
            waiting: health.backlog.waiting,
            parked: health.backlog.parked,
            unlabelled: health.unlabelled.iter().copied().collect(),
        }
    }
}

/// The warning about an update that all nodes prove together, if it has failed.
pub(super) fn failed_update(outcome: &Outcome) -> Option<HealthFinding> {
    let (text, failure) = match outcome {
        Outcome::WentBack(failure) => ("rolled back", failure),
        Outcome::Stopped(failure) => ("the update has stopped", failure),
        Outcome::UnderWay | Outcome::Done => return None,
    };
    let finding = HealthFinding::new(FindingLevel::Warning, ProblemKind::UpdateFailed, text);
    Some(finding.with_error(&failure.why).shared())
}

/// The warning about a version that is back after a rollback. It keeps the problem open until the verdict is known.
pub(crate) fn second_trial() -> HealthFinding {
    let text = "the new version was rolled back, and has not passed its second trial yet";
    HealthFinding::new(FindingLevel::Warning, ProblemKind::UpdateFailed, text)
}

fn note(HealthFinding { level, text, error, .. }: &HealthFinding) -> HealthNote {
    HealthNote { text: text.clone(), error: error.clone(), is_remark: *level == FindingLevel::Info }
}
