//! Collects the findings about an app's instances by site.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::ComponentId;
use wattle_contracts::record::{App, ComponentSpec, Hlc};
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire::reasons::Reason;

use super::FindingLevel::{Failure, Info, Starting, Waiting, Warning};
use super::availability::{
    cut_off, fails_on, has_offline_stand_in, no_machine, obstacle, unusable,
};
use super::{
    AppHealth, HealthFinding, HealthObserver, ServiceState, SiteHealth, list, replicas, work,
};
use crate::deployment::{
    DataLocation, DeployedPart, Deployment, ObservedNode, PartInstance, PartSpec, ReplicaTrouble,
    SiteRef,
};
use crate::membership::NodeStatus;
use crate::placement::{Candidate, rank};
use crate::problems::ProblemKind::{
    AppFailing, LostRedundancy, NoMachine, ParkedMessages, SiteSilent, UpdateFailed,
};
use crate::problems::VACANCY_ADVICE;
use crate::statement::Backlog;

/// Nodes that fell silent more than this long before their site did say nothing about its last version, in
/// milliseconds.
const SAME_CONTACT_MILLIS: u64 = 60_000;

type Site<'a> = Option<SiteRef<'a>>;

struct Assessor<'d, 'a> {
    deployment: &'d Deployment<'a>,
    sites: BTreeMap<Site<'a>, SiteHealth<'a>>,
    findings: BTreeSet<HealthFinding>,
    app: &'a App,
    /// The findings that a part which the update adds has not started. They don't apply to a site that is behind.
    premature: BTreeSet<HealthFinding>,
    /// The failures that offline sites have reported in their last bundles.
    carried: BTreeMap<Site<'a>, BTreeSet<HealthFinding>>,
    /// The obstacle of each instance, so that a shared one is assessed once and not for each site.
    obstacles: BTreeMap<(&'d ComponentId, Site<'a>), Option<HealthFinding>>,
}

pub(super) fn assess<'a>(
    deployment: &Deployment<'a>,
    app: &'a App,
    observer: &HealthObserver<'_>,
) -> AppHealth<'a> {
    let mut assessor = Assessor {
        deployment,
        sites: BTreeMap::new(),
        findings: BTreeSet::new(),
        app,
        premature: BTreeSet::new(),
        carried: BTreeMap::new(),
        obstacles: BTreeMap::new(),
    };
    for (id, part) in deployment.parts_of(&app.name) {
        assessor.add_part(id, part);
    }
    // No manifest is empty, so this is the rollback of an app that was declared again after its removal.
    if app.components.is_empty() && app.providers.is_empty() {
        let text = "nothing runs, because the app was removed before its failed update; deploy a \
                    version that works, or remove the app";
        assessor.note(None, HealthFinding::new(Failure, UpdateFailed, text));
    }
    let unlabelled = assessor.add_unlabelled(app);
    if !observer.is_leaf {
        assessor.add_vacated_sites();
    }
    let backlog = assessor.add_backlogs(app);
    assessor.add_failing_handlers(app);
    if observer.is_leaf {
        assessor.add_horizon(observer);
    }
    assessor.add_idle_sites(observer);
    let instances = deployment
        .parts_of(&app.name)
        .flat_map(|(id, part)| part.instances.values().map(move |instance| (id, instance)));
    let recorded = instances.filter_map(|(id, instance)| match &instance.data {
        Some(DataLocation::Unusable(why)) => Some(unusable(id, why)),
        _ => None,
    });
    let recorded: BTreeSet<HealthFinding> = recorded.collect();
    let is_running = deployment.parts_of(&app.name).any(|(_, part)| {
        matches!(part.spec, PartSpec::Component(_))
            && part.instances.values().any(|instance| !instance.serving.is_empty())
    });
    let Assessor { sites, findings, premature, mut carried, .. } = assessor;
    let mut sites: Vec<SiteHealth<'a>> = sites.into_values().collect();
    // The office holds the messages for a site that is silent, and those of all sites wait for an office that is.
    let has_silent =
        sites.iter().any(|site| site.state == ServiceState::NoContact || site.is_vacant());
    let own = deployment.node(observer.node).map(ObservedNode::cell_site);
    for health in &mut sites {
        if health.state.is_silent() {
            // Whatever it reported is outdated, unlike what the records say.
            health.findings.retain(|finding| recorded.contains(finding));
            health.findings.extend(carried.remove(&health.site).unwrap_or_default());
            // No contact can return to a site whose last node has left it with its data.
            let is_empty = health.site.is_some_and(|site| deployment.nodes_at(site).is_empty());
            if is_empty && !health.findings.is_empty() {
                health.state = ServiceState::Failing;
            }
        }
        let oldest = health.declarations.first().zip(app.update.as_ref());
        if oldest.is_some_and(|(oldest, update)| *oldest <= update.since) {
            health.findings.retain(|finding| !premature.contains(finding));
        }
        if is_running {
            let all = std::mem::take(&mut health.findings);
            health.findings = all.into_iter().map(behind_migrations).collect();
        }
        let is_explained = health.state.is_silent()
            || has_failure(&health.findings)
            || (has_silent && (health.site == own || observer.is_leaf));
        health.findings.extend(work::overdue(health.backlog, "").filter(|_| !is_explained));
        health.findings.extend(parked(health.backlog, ""));
        let update = health.site.and_then(observer.update);
        health.lacks_values = update.as_ref().is_some_and(|finding| finding.level == Waiting);
        if health.lacks_values {
            // That finding names all values, and the command that sets them.
            health.findings.retain(|finding| {
                !finding.error.as_deref().is_some_and(|why| Reason::LacksValue.matches(why))
            });
        }
        health.findings.extend(update);
        health.state = match health.findings.first().map(|worst| worst.level) {
            _ if health.state.is_silent() => health.state,
            Some(Failure) => ServiceState::Failing,
            Some(Waiting) => ServiceState::Waiting,
            Some(Starting) => ServiceState::Starting,
            Some(Warning | Info) | None => ServiceState::Serving,
        };
    }
    sites.sort_by_key(|health| (health.state, !health.needs_attention()));
    AppHealth { sites, findings, backlog, unlabelled: unlabelled.iter().map(|n| n.id).collect() }
}

impl<'d, 'a> Assessor<'d, 'a> {
    fn site(&mut self, site: Site<'a>) -> &mut SiteHealth<'a> {
        let deployment = self.deployment;
        self.sites.entry(site).or_insert_with(|| {
            let silent = site.filter(|site| !deployment.has_contact(*site));
            let nodes = silent.map_or(&[][..], |site| deployment.nodes_at(site));
            SiteHealth {
                site,
                state: match silent {
                    Some(site) if deployment.is_offline(site) => ServiceState::Offline,
                    Some(_) => ServiceState::NoContact,
                    None => ServiceState::Serving,
                },
                declarations: BTreeSet::new(),
                last_contact: nodes.iter().filter_map(|node| node.last_contact).max(),
                backlog: Backlog::default(),
                findings: BTreeSet::new(),
                lacks_values: false,
                stores: BTreeMap::new(),
            }
        })
    }

    fn note(&mut self, site: Site<'a>, finding: HealthFinding) {
        self.site(site).findings.insert(finding);
    }

    /// Adds a finding that holds at an offline site.
    fn carry(&mut self, site: Site<'a>, finding: HealthFinding) {
        self.site(site);
        self.carried.entry(site).or_default().insert(finding);
    }

    fn obstacle(
        &mut self,
        id: &'d ComponentId,
        spec: PartSpec<'a>,
        (site, instance): (Site<'a>, &PartInstance<'a>),
    ) -> Option<HealthFinding> {
        let deployment = self.deployment;
        let known = self.obstacles.entry((id, site));
        let found = known.or_insert_with(|| obstacle(deployment, id, spec, instance)).clone();
        let previous = self.app.update.as_ref().map(|update| &update.previous);
        let is_added = previous.is_some_and(|app| {
            app.name == id.app
                && !app.components.contains_key(&id.name)
                && !app.providers.contains_key(&id.name)
        });
        self.premature.extend(found.clone().filter(|found| is_added && found.level != Failure));
        found
    }

    fn add_part(&mut self, id: &'d ComponentId, part: &'d DeployedPart<'a>) {
        if matches!(part.spec, PartSpec::Component(spec) if spec.max_replicas() == 0) {
            return;
        }
        if part.instances.is_empty() {
            self.note(None, no_machine(id, part.spec));
        }
        let dependencies = self.deployment.dependencies(id);
        for (site, instance) in &part.instances {
            let obstacle = self.obstacle(id, part.spec, (*site, instance));
            let hosts = self.hosts(id, part.spec, (*site, instance));
            for (node, error) in instance.failing.iter().filter(|(node, _)| node.is_offline) {
                let reported = fails_on(id, node, error);
                let finding = match reported.level {
                    Failure if has_offline_stand_in(part.spec, instance, node, error) => {
                        HealthFinding { level: Warning, ..reported }
                    }
                    Failure => reported,
                    _ => HealthFinding { level: Info, kind: None, ..reported },
                };
                self.carry(Some(site.unwrap_or(node.cell_site())), finding);
            }
            if let Some(obstacle) = &obstacle {
                let nowhere = hosts.is_empty().then_some(*site);
                for at in hosts.keys().map(|at| Some(*at)).chain(nowhere) {
                    self.note(at, obstacle.clone());
                }
            }
            if let Some(DataLocation::On(home)) = instance.data
                && let Some(at) = site.or(hosts.keys().next().copied())
            {
                self.site(Some(at)).stores.insert(id.clone(), home);
            }
            for (at, node) in &hosts {
                self.site(Some(*at));
                for targets in &dependencies {
                    if self.deployment.reads_copy(targets, node) {
                        continue;
                    }
                    let lack = self.lack(id, targets, node);
                    self.site(Some(*at)).findings.extend(lack);
                    let warning = cut_off(self.deployment, (id, node), targets);
                    warning.into_iter().for_each(|finding| self.carry(Some(*at), finding));
                }
            }
            match part.spec {
                PartSpec::Component(spec) => {
                    self.add_versions(id, (*site, instance));
                    if obstacle.is_none() {
                        self.add_warnings(id, spec, (*site, instance), &hosts);
                    }
                }
                PartSpec::Provider(_) if instance.data == Some(DataLocation::Replicated) => {
                    let warnings =
                        obstacle.is_none().then(|| replicas::warnings(id, part, instance));
                    let first = hosts.keys().copied().find(|at| self.deployment.has_contact(*at));
                    for (node, warning) in warnings.into_iter().flatten() {
                        self.note(site.or(node.map(ObservedNode::cell_site)).or(first), warning);
                    }
                }
                // A backend fails for the nodes that report it, even if others reach it.
                PartSpec::Provider(_) => {
                    let failing = instance.failing.iter().filter(|(n, _)| n.is_alive());
                    for (node, error) in failing.filter(|(_, why)| !is_recorded(instance, why)) {
                        self.note(
                            Some(site.unwrap_or(node.cell_site())),
                            fails_on(id, node, error),
                        );
                    }
                }
            }
        }
    }

    /// The sites at which an instance is shown, each with one of its nodes there.
    fn hosts(
        &self,
        id: &ComponentId,
        spec: PartSpec<'a>,
        (site, instance): (Site<'a>, &PartInstance<'a>),
    ) -> BTreeMap<SiteRef<'a>, &'a ObservedNode<'a>> {
        let deployment = self.deployment;
        let at = |node: &ObservedNode<'a>| site.unwrap_or(node.cell_site());
        let alive = || instance.eligible.iter().copied().filter(|node| node.is_alive());
        let mut nodes: Vec<&'a ObservedNode<'a>> = Vec::new();
        if let Some(DataLocation::On(home)) = instance.data {
            nodes.extend(deployment.node(home));
        } else if instance.data == Some(DataLocation::Replicated) {
            nodes.extend(&instance.serving);
        } else if matches!(spec, PartSpec::Provider(_)) && instance.data.is_none() {
            // Without data, it is only shown where it is missed.
            nodes.extend(instance.eligible.iter().filter(|_| alive().next().is_none()));
        } else {
            let is_silent = |node: &ObservedNode<'a>| {
                node.status != NodeStatus::Left && !deployment.has_contact(at(node))
            };
            nodes.extend(instance.serving.iter().filter(|n| n.is_alive() || is_silent(n)));
            if !nodes.iter().any(|node| node.is_alive()) {
                let failing = instance.failing.iter().map(|(node, _)| *node);
                let mut next: Vec<_> = failing.filter(|node| node.is_alive()).collect();
                if next.is_empty() {
                    let candidates = alive().map(|n| Candidate { node: n.id, labels: n.labels });
                    let ranked = rank(id, spec.on(), &candidates.collect::<Vec<_>>());
                    next.extend(ranked.first().and_then(|first| deployment.node(*first)));
                }
                nodes.extend(if next.is_empty() { instance.eligible.clone() } else { next });
            }
        }
        nodes.into_iter().map(|node| (at(node), node)).collect()
    }

    /// The reason why a caller on `node` can call none of `targets`; `None` if it can call one.
    fn lack(
        &mut self,
        caller: &ComponentId,
        targets: &[&'a ComponentId],
        node: &ObservedNode<'a>,
    ) -> Option<HealthFinding> {
        let mut first = None;
        for target in targets.iter().copied() {
            let mut finding = match self.deployment.part(target) {
                None => HealthFinding::new(
                    Failure,
                    AppFailing,
                    format!("{caller} needs {target}, which is not declared"),
                )
                .shared(),
                Some(part) => match part.instance_for(node) {
                    Some(instance) => self.obstacle(target, part.spec, instance)?,
                    None => no_machine(target, part.spec),
                },
            };
            // The deployers of one app may not read the errors of another.
            finding.error = finding.error.filter(|_| target.app == caller.app);
            first.get_or_insert(finding);
        }
        first
    }

    fn add_versions(&mut self, id: &ComponentId, (site, instance): (Site<'a>, &PartInstance<'a>)) {
        for node in &instance.serving {
            let at = Some(site.unwrap_or(node.cell_site()));
            let Some(health) = self.sites.get_mut(&at) else { continue };
            let is_last_word =
                health.state.is_silent() && is_same_contact(node.last_contact, health.last_contact);
            let said = node.runs.components.get(id).filter(|_| node.is_alive() || is_last_word);
            // The default stands for any earlier declaration.
            health
                .declarations
                .extend(said.map(|said| said.app).filter(|at| *at != Hlc::default()));
        }
    }

    /// Adds the warnings about a component that serves.
    fn add_warnings(
        &mut self,
        id: &ComponentId,
        spec: &ComponentSpec,
        (site, instance): (Site<'a>, &PartInstance<'a>),
        hosts: &BTreeMap<SiteRef<'a>, &'a ObservedNode<'a>>,
    ) {
        let deployment = self.deployment;
        let Some(first) = hosts.keys().copied().find(|at| deployment.has_contact(*at)) else {
            return;
        };
        let host_of = |node: &ObservedNode<'a>| {
            Some(site.unwrap_or(node.cell_site())).filter(|at| hosts.contains_key(at))
        };
        let mut is_explained = false;
        for (node, error) in instance.failing.iter().filter(|(node, _)| node.is_alive()) {
            let warning = HealthFinding { level: Warning, ..fails_on(id, node, error) };
            self.note(host_of(node).or(Some(first)), warning);
            is_explained = true;
        }
        // A shared component moves on, but a site that has lost one of its few machines needs a visit.
        let is_on_all = spec.is_on_all_nodes();
        let lost = instance.eligible.iter().filter(|_| site.is_some() || is_on_all);
        for node in lost.filter(|node| !node.is_alive() && node.status != NodeStatus::Left) {
            let text = format!("{} can't be reached", node.display_name());
            // The failure of its store names it already.
            let is_home = deployment.parts_of(&id.app).any(|(_, part)| {
                part.instance_for(node).is_some_and(|(_, store)| match store.data {
                    Some(DataLocation::Replicated) => store.serving.iter().any(|n| n.id == node.id),
                    ref data => *data == Some(DataLocation::On(node.id)),
                })
            });
            if !is_home {
                self.note(
                    Some(site.unwrap_or(node.cell_site())),
                    HealthFinding::new(Warning, LostRedundancy, text).for_lack_of([node.id]),
                );
            }
            is_explained = true;
        }
        let running = instance.serving.iter().filter(|node| node.is_alive()).count();
        let wanted = if is_on_all {
            instance.eligible.iter().filter(|node| node.is_alive()).count()
        } else {
            let least = spec.range.as_ref().map_or(spec.replicas, |range| range.min);
            usize::try_from(least).unwrap_or(usize::MAX)
        };
        if running < wanted && !is_explained {
            let text = format!("{id} runs on {running} of {wanted} machines");
            self.note(Some(first), HealthFinding::new(Warning, LostRedundancy, text).of_part(id));
        }
    }

    /// Names the nodes that lack the label of a `per`, and returns them.
    fn add_unlabelled(&mut self, app: &App) -> Vec<&'a ObservedNode<'a>> {
        let mut all = Vec::new();
        let mut by_label = BTreeMap::<&str, (bool, BTreeMap<_, _>)>::new();
        for (_, part) in self.deployment.parts_of(&app.name) {
            let Some(label) = part.spec.per() else { continue };
            for node in part.unlabelled.iter().filter(|node| node.status != NodeStatus::Left) {
                let (is_meant, names) = by_label.entry(label).or_default();
                // Without an `on`, nothing suggests that the node was meant to be at a site.
                *is_meant |= !part.spec.on().is_empty();
                names.insert(node.id, node.display_name());
                all.push(*node);
            }
        }
        for (label, (is_meant, names)) in by_label {
            let mut names: Vec<String> = names.into_values().collect();
            names.sort();
            let (has, is) = if names.len() == 1 { ("has", "is") } else { ("have", "are") };
            let text = format!(
                "{} {has} no label `{label}`, and so {is} at no site; restart with: wattle up \
                 --label {label}=NAME",
                list(&names)
            );
            self.findings.insert(if is_meant {
                HealthFinding::new(Warning, NoMachine, text)
            } else {
                HealthFinding::remark(text)
            });
        }
        all
    }

    /// Adds each node's messages for `app` to its site, and returns the total.
    fn add_backlogs(&mut self, app: &App) -> Backlog {
        let parts = self.deployment.parts_of(&app.name);
        let labels: BTreeSet<&'a str> = parts.filter_map(|(_, part)| part.spec.per()).collect();
        let (mut total, mut elsewhere) = (Backlog::default(), Backlog::default());
        for node in self.deployment.nodes() {
            let Some(held) = node.backlog.get(&app.name) else { continue };
            let mut sites = labels.iter().map(|label| node.site(label));
            let site = sites.find(|site| site.is_some() && self.sites.contains_key(site));
            let health = self.sites.get_mut(&site.unwrap_or(Some(node.cell_site())));
            for sum in [&mut total, health.map_or(&mut elsewhere, |health| &mut health.backlog)] {
                sum.waiting = sum.waiting.saturating_add(held.waiting);
                sum.parked = sum.parked.saturating_add(held.parked);
                sum.waited_minutes = sum.waited_minutes.max(held.waited_minutes);
                sum.lost = crate::backlog::period(sum.lost.iter().chain(&held.lost));
            }
        }
        self.findings.extend(parked(elsewhere, " at other sites"));
        let explains = |site: &SiteHealth<'_>| {
            site.state.is_silent() || site.is_vacant() || has_failure(&site.findings)
        };
        if !self.sites.values().any(explains) {
            self.findings.extend(work::overdue(elsewhere, " at other sites"));
        }
        total
    }

    /// Adds the handlers that fail, unless the site has a finding that explains them.
    fn add_failing_handlers(&mut self, app: &App) {
        let explained = self.sites.values().filter(|site| has_failure(&site.findings));
        let explained: BTreeSet<Site<'a>> = explained.map(|health| health.site).collect();
        for (site, finding) in work::failing_handlers(self.deployment, app) {
            if self.deployment.is_offline(site) {
                self.carry(Some(site), finding);
            } else if !explained.contains(&Some(site)) {
                self.note(Some(site), finding);
            }
        }
    }

    /// Lists the sites whose machines were all revoked, until they get new ones or are closed.
    fn add_vacated_sites(&mut self) {
        let text = format!("its machines were revoked: {VACANCY_ADVICE}");
        for site in self.deployment.vacated_sites(&self.app.name) {
            let health = self.site(Some(site));
            health.state = ServiceState::Waiting;
            health.findings.insert(HealthFinding::new(Waiting, SiteSilent, &text));
        }
    }

    /// Names the labels that a shop lacks, if it is listed only for the parts that run on every node.
    fn add_idle_sites(&mut self, observer: &HealthObserver<'_>) {
        let deployment = self.deployment;
        let parts = || deployment.parts_of(&self.app.name).map(|(_, part)| part);
        let wanted = parts().find_map(|part| match part.spec {
            PartSpec::Component(spec) if spec.per.is_some() && !spec.on.is_empty() => {
                Some(&spec.on)
            }
            _ => None,
        });
        let Some(wanted) = wanted else { return };

        // The office need not run a part.
        let office = deployment.node(observer.node).filter(|_| !observer.is_leaf);
        let mut used: BTreeSet<_> = office.map(ObservedNode::cell_site).into_iter().collect();
        for part in parts() {
            used.extend(part.tiebreakers.iter().map(|node| node.cell_site()));
            if matches!(part.spec, PartSpec::Component(_)) || !part.spec.on().is_empty() {
                let nodes = part.instances.values().flat_map(|instance| &instance.eligible);
                used.extend(nodes.map(|node| node.cell_site()));
            }
        }

        let own = deployment.node(observer.node).map(ObservedNode::cell_site);
        for at in deployment.cells().filter(|at| !used.contains(at)) {
            if let Some(health) = self.sites.get_mut(&Some(at))
                && (!observer.is_leaf || own == Some(at))
            {
                let text = format!("runs no component: no machine there has {wanted}");
                health.findings.insert(HealthFinding::remark(text));
            }
        }
    }

    /// Explains what a leaf can't know, and names the hubs without contact that have no row.
    fn add_horizon(&mut self, observer: &HealthObserver<'_>) {
        let deployment = self.deployment;
        let own = deployment.node(observer.node).map(ObservedNode::cell_site);
        let hubs: Vec<SiteRef<'a>> = deployment.cells().filter(|at| Some(*at) != own).collect();
        let names: Vec<&str> = hubs.iter().map(|hub| hub.name).collect();
        if names.is_empty() {
            return;
        }
        let text = format!(
            "this node sees only its own site and {}; ask there for other sites",
            list(&names)
        );
        self.findings.insert(HealthFinding::remark(text));
        for hub in hubs.into_iter().filter(|hub| !deployment.has_contact(*hub)) {
            self.site(Some(hub));
        }
    }
}

/// Whether a node's `error`, which a summary may have shortened, repeats what the records say about a store.
fn is_recorded(instance: &PartInstance<'_>, error: &str) -> bool {
    let Some(DataLocation::Unusable(why)) = &instance.data else { return false };
    error.contains(why.as_str()) || why.starts_with(error)
}

/// A failed migration changes nothing, so the components that run go on with their database, whichever versions they
/// announce. One that can't start has a failure of its own.
fn behind_migrations(finding: HealthFinding) -> HealthFinding {
    let is_migration = finding
        .error
        .as_ref()
        .is_some_and(|why| ReplicaTrouble::of(why) == ReplicaTrouble::MigrationFailed);
    if is_migration {
        HealthFinding { level: Warning, kind: Some(UpdateFailed), ..finding }
    } else {
        finding
    }
}

/// Whether any of `findings` makes a site fail. A failed migration does not, while the components run.
fn has_failure(findings: &BTreeSet<HealthFinding>) -> bool {
    findings.iter().cloned().map(behind_migrations).any(|finding| finding.level == Failure)
}

fn is_same_contact(node: Option<UnixMillis>, site: Option<UnixMillis>) -> bool {
    node.zip(site).is_none_or(|(node, site)| site.0.saturating_sub(node.0) <= SAME_CONTACT_MILLIS)
}

fn parked(backlog: Backlog, place: &str) -> Option<HealthFinding> {
    let count = match backlog.parked {
        0 => return None,
        1 => "1 message is".into(),
        count => format!("{count} messages are"),
    };
    Some(HealthFinding::new(
        Warning,
        ParkedMessages,
        format!("{count} parked{place}; see: wattle message outbox parked"),
    ))
}
