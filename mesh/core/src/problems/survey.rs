//! Derives the problems of one moment, each from its cause.
//!
//! A finding that blames absent nodes becomes part of their problem, or of that of their silent site. So does every finding
//! at a site that has no machine left. A finding about a store or component that several sites depend on becomes one
//! problem, at the place of that part.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::{AppName, CellName, ComponentId, NodeId};
use wattle_contracts::record::{StoreSite, UpgradeState};
use wattle_contracts::trust::UnixMillis;

use super::Severity::{Critical, Warning};
use super::kind::is_default;
use super::{
    CertificateState, Condition, MeshFacts, NodeFacts, Problem, ProblemId, ProblemKind, Severity,
    Standing, Subject, site_part,
};
use crate::deployment::{DataLocation, Deployment, SiteRef};
use crate::health::{AppHealth, FindingLevel, HealthFinding, ServiceState, list};

/// The problems that one node sees at one moment, and the places that it can't see.
#[derive(Debug, Clone, Default)]
pub struct Survey {
    problems: BTreeMap<ProblemId, Problem>,
    silent_sites: BTreeSet<StoreSite>,
    absent_nodes: BTreeSet<NodeId>,
    /// The apps that fail, each with the site. The failure hides their lesser problems there.
    stopped: BTreeSet<(AppName, Option<StoreSite>)>,
}

impl Survey {
    /// Derives the problems from `facts`, and from the health of each app of `deployment`.
    pub fn of<'a>(
        facts: &MeshFacts,
        deployment: &Deployment<'a>,
        healths: impl IntoIterator<Item = (&'a AppName, AppHealth<'a>)>,
    ) -> Self {
        let mut surveyor = Surveyor::new(facts);
        for (app, health) in healths {
            surveyor.add_app(deployment, app, &health);
        }
        surveyor.add_hosted_apps(deployment);
        surveyor.finish()
    }

    /// Derives only the problems of machines and sites.
    pub fn of_nodes(facts: &MeshFacts) -> Self {
        Surveyor::new(facts).finish()
    }

    /// The problems, worst first.
    pub fn problems(&self) -> Vec<&Problem> {
        let mut all: Vec<&Problem> = self.problems.values().collect();
        all.sort_by_key(|problem| (problem.severity, problem.kind));
        all
    }

    /// The problem `id`, if it exists now.
    pub fn get(&self, id: &ProblemId) -> Option<&Problem> {
        self.problems.get(id)
    }

    /// Whether `problem` could persist without being listed. Unknown is not ended.
    pub fn hides(&self, problem: &Problem) -> bool {
        let Subject { site, app, node } = &problem.subject;
        let is_absent = node.is_some_and(|node| self.absent_nodes.contains(&node));
        let is_out_of_sight = site.as_ref().is_some_and(|site| self.silent_sites.contains(site))
            || (is_absent && problem.kind != ProblemKind::NodeDown);
        let is_overshadowed =
            app.as_ref().is_some_and(|app| self.stopped.contains(&(app.clone(), site.clone())));

        (is_out_of_sight && problem.kind.needs_contact()) || is_overshadowed
    }

    /// The same survey without the problem `id`.
    #[must_use]
    pub fn without(&self, id: &ProblemId) -> Self {
        let mut survey = self.clone();
        survey.problems.remove(id);
        survey
    }
}

struct Surveyor<'f> {
    facts: &'f MeshFacts,
    survey: Survey,
    /// The apps that fail for the absence of a node, by the id of its problem.
    stops: BTreeMap<ProblemId, BTreeSet<AppName>>,
}

impl<'f> Surveyor<'f> {
    fn new(facts: &'f MeshFacts) -> Self {
        let mut surveyor = Self { facts, survey: Survey::default(), stops: BTreeMap::new() };
        surveyor.add_sites();
        for (id, node) in &facts.nodes {
            surveyor.add_node(*id, node);
        }
        for (name, since) in &facts.failing_destinations {
            let text = format!("the webhook {name} does not get its alerts");
            let problem =
                surveyor.problem(ProblemKind::AlertsFailing, Warning, Subject::default(), text);
            let id = ProblemId::of_destination(name.as_str());
            surveyor.add(Problem { id, since: *since, ..problem });
        }
        surveyor
    }

    fn finish(mut self) -> Survey {
        for (id, apps) in &self.stops {
            if let Some(problem) = self.survey.problems.get_mut(id) {
                let names: Vec<&str> = apps.iter().map(AppName::as_str).collect();
                problem.text.push_str(&format!(", which stops {}", list(&names)));
            }
        }
        self.survey
    }

    fn add_sites(&mut self) {
        let facts = self.facts;
        let mut cells = BTreeMap::<&CellName, Vec<&NodeFacts>>::new();
        for node in facts.nodes.values() {
            cells.entry(&node.cell).or_default().push(node);
        }
        for (cell, nodes) in cells {
            if nodes.iter().any(|node| matches!(node.standing, Standing::Up | Standing::Offline)) {
                continue;
            }
            // The site fell silent with its last node.
            let last = nodes.iter().max_by_key(|node| node.last_contact);
            let is_planned = last.is_some_and(|node| node.standing == Standing::Stopped);
            let since = last.and_then(|node| node.last_contact);
            let is_metered = nodes.iter().any(|node| node.is_metered);
            let silence = self.silence(site_of(cell), since);
            self.add(Problem { is_planned, is_metered, ..silence });
        }

        for cell in &facts.overdue {
            self.add_overdue(site_of(cell));
        }
        for [one, other] in &facts.cuts {
            let (Some(one), Some(other)) = (facts.nodes.get(one), facts.nodes.get(other)) else {
                continue;
            };
            let site = site_of(&other.cell);
            if !self.survey.silent_sites.contains(&site) {
                let text =
                    format!("{} does not reach {}{}", one.name, other.name, self.at(Some(&site)));
                let subject = Subject { site: Some(site), ..Subject::default() };
                self.add(self.problem(ProblemKind::SiteSplit, Warning, subject, text));
            }
        }
    }

    /// Notes that `site` is silent, and returns that problem.
    fn silence(&mut self, site: StoreSite, since: Option<UnixMillis>) -> Problem {
        self.survey.silent_sites.insert(site.clone());
        let text = format!("no contact with {}", self.title(&site));
        let subject = Subject { site: Some(site), ..Subject::default() };
        Problem { since, ..self.problem(ProblemKind::SiteSilent, Critical, subject, text) }
    }

    fn add_vacancy(&mut self, site: StoreSite) -> ProblemId {
        let text = format!("all machines of {} were revoked", self.title(&site));
        let subject = Subject { site: Some(site), ..Subject::default() };
        let problem = self.problem(ProblemKind::SiteSilent, Critical, subject, text);
        self.add(Problem { is_vacancy: true, ..problem })
    }

    fn add_overdue(&mut self, site: StoreSite) -> ProblemId {
        let text = format!("the next bundle of {} is overdue", self.title(&site));
        let subject = Subject { site: Some(site), ..Subject::default() };
        self.add(self.problem(ProblemKind::SiteOverdue, Warning, subject, text))
    }

    fn add_node(&mut self, id: NodeId, node: &NodeFacts) {
        use ProblemKind::{Certificate, DuplicateKey, LowDisk, Refused, Renewer, StaleHistory};

        match node.certificate {
            CertificateState::Valid => {}
            CertificateState::Late => {
                self.add_of_node(Certificate, Warning, id, "has a certificate that expires soon");
            }
            CertificateState::Expired => {
                self.add_of_node(Certificate, Critical, id, "has an expired certificate");
            }
        }
        if node.is_ending_renewer {
            self.add_of_node(Renewer, Warning, id, "is losing its right to renew certificates");
        }
        if node.has_duplicate_key {
            self.add_of_node(DuplicateKey, Critical, id, "shares its key with another node");
        }
        let upgrade = match node.upgrade {
            UpgradeState::RolledBack => Some("has rolled the upgrade of Wattle back"),
            UpgradeState::Unable => Some("can't take the upgrade of Wattle"),
            _ => None,
        };
        if let Some(predicate) = upgrade {
            self.add_of_node(ProblemKind::UpgradeFailed, Warning, id, predicate);
        }

        if !matches!(node.standing, Standing::Up | Standing::Offline) {
            self.survey.absent_nodes.insert(id);
            if node.standing != Standing::Vouched {
                self.add_absent(id);
            }
            // Whatever it has announced is outdated.
            return;
        }

        if node.has_damage {
            self.add_damage(id);
        }
        if node.is_refused {
            self.add_of_node(Refused, Critical, id, "is refused by other members");
        }
        if node.conditions.contains(Condition::DiskFull) {
            self.add_of_node(LowDisk, Critical, id, "has a full disk, so stores refuse writes");
        } else if node.conditions.contains(Condition::DiskLow) {
            self.add_of_node(LowDisk, Warning, id, "has little space left on its disk");
        }
        if node.conditions.contains(Condition::WrongClock) {
            self.add_of_node(ProblemKind::WrongClock, Warning, id, "has a wrong clock");
        }
        if node.conditions.contains(Condition::StaleHistory) {
            self.add_of_node(StaleHistory, Warning, id, "has a stale history or copy of a store");
        }
        if node.conditions.contains(Condition::SiteAddress) {
            self.add_of_node(
                ProblemKind::SiteAddress,
                Warning,
                id,
                "can't serve at its site's address",
            );
        }
        if node.conditions.contains(Condition::HttpsCertificate) {
            let predicate = "has a problem with an HTTPS certificate";
            self.add_of_node(ProblemKind::HttpsCertificate, Warning, id, predicate);
        }
    }

    /// Adds the problem that explains the absence of the node `id`, unless it is not absent.
    fn add_absent(&mut self, id: NodeId) -> Option<ProblemId> {
        let node = self.facts.nodes.get(&id)?;
        let site = site_of(&node.cell);
        if self.survey.silent_sites.contains(&site) {
            return Some(ProblemId::new(ProblemKind::SiteSilent, [site_part(&site)]));
        }

        let state = match node.standing {
            Standing::Up | Standing::Offline => return None,
            Standing::Stopped => "has stopped",
            Standing::Down | Standing::Vouched => "can't be reached",
        };
        let problem = self.of_node(ProblemKind::NodeDown, Warning, id, state)?;
        let is_planned = node.standing == Standing::Stopped;
        Some(self.add(Problem { since: node.last_contact, is_planned, ..problem }))
    }

    fn add_damage(&mut self, node: NodeId) -> Option<ProblemId> {
        self.add_of_node(ProblemKind::DamagedData, Critical, node, "has damaged data")
    }

    fn add_of_node(
        &mut self,
        kind: ProblemKind,
        severity: Severity,
        node: NodeId,
        predicate: &str,
    ) -> Option<ProblemId> {
        Some(self.add(self.of_node(kind, severity, node, predicate)?))
    }

    fn add_app<'a>(&mut self, deployment: &Deployment<'a>, app: &AppName, health: &AppHealth<'a>) {
        for finding in &health.findings {
            self.add_finding(deployment, app, None, finding);
        }
        for site in &health.sites {
            if let Some(at) = site.site.filter(|_| site.is_vacant()) {
                self.survey.stopped.insert((app.clone(), Some(owned(at))));
                let id = self.add_vacancy(owned(at));
                self.affect(&id, app, Critical);
                continue;
            }
            if let Some(at) = site.site.filter(|_| site.state == ServiceState::NoContact) {
                self.add_no_contact(deployment, app, at, site.last_contact);
            }
            if site.state == ServiceState::Failing {
                self.survey.stopped.insert((app.clone(), site.site.map(owned)));
            }
            for finding in &site.findings {
                self.add_finding(deployment, app, site.site, finding);
            }
        }
    }

    /// Notes which apps run on a machine with a problem, or have their data there. No finding tells of its disk or key.
    fn add_hosted_apps(&mut self, deployment: &Deployment<'_>) {
        let mut by_node = BTreeMap::<NodeId, Vec<&mut Problem>>::new();
        for problem in self.survey.problems.values_mut() {
            // The findings tell which apps miss a node. No app depends on a renewer or an upgrade.
            let is_judged = matches!(
                problem.kind,
                ProblemKind::NodeDown | ProblemKind::Renewer | ProblemKind::UpgradeFailed
            );
            if let Some(node) = problem.subject.node
                && problem.subject.app.is_none()
                && !is_judged
            {
                by_node.entry(node).or_default().push(problem);
            }
        }
        if by_node.is_empty() {
            return;
        }

        for app in deployment.apps() {
            let parts = deployment.parts_of(&app.name);
            for instance in parts.flat_map(|(_, part)| part.instances.values()) {
                let home = match &instance.data {
                    Some(DataLocation::On(home)) => Some(*home),
                    _ => None,
                };
                for host in instance.serving.iter().map(|node| node.id).chain(home) {
                    for problem in by_node.get_mut(&host).into_iter().flatten() {
                        problem.affects.insert(app.name.clone());
                    }
                }
            }
        }
    }

    /// A site of another label than `cell` may be a few nodes of a cell that has contact, or span several silent ones.
    fn add_no_contact<'a>(
        &mut self,
        deployment: &Deployment<'a>,
        app: &AppName,
        site: SiteRef<'a>,
        last_contact: Option<UnixMillis>,
    ) {
        self.survey.silent_sites.extend((site.label != CellName::LABEL).then(|| owned(site)));
        let nodes = deployment.nodes_at(site).iter();
        let mut ids: Vec<ProblemId> = nodes.filter_map(|node| self.add_absent(node.id)).collect();
        if ids.is_empty() {
            let silence = self.silence(owned(site), last_contact);
            ids.push(self.add(silence));
        }
        for id in ids {
            self.affect(&id, app, Critical);
        }
    }

    fn add_finding<'a>(
        &mut self,
        deployment: &Deployment<'a>,
        app: &AppName,
        site: Option<SiteRef<'a>>,
        finding: &HealthFinding,
    ) {
        let Some(kind) = finding.kind else { return };
        let severity = if finding.level == FindingLevel::Failure { Critical } else { Warning };
        let cause = &finding.cause;

        let absent: Vec<ProblemId> =
            cause.absent.iter().filter_map(|node| self.add_absent(*node)).collect();
        for id in &absent {
            self.affect(id, app, severity);
            if severity == Critical {
                self.stops.entry(id.clone()).or_default().insert(app.clone());
            }
        }
        if !absent.is_empty() {
            return;
        }

        let shared = match kind {
            ProblemKind::DamagedData => cause.node.and_then(|node| self.add_damage(node)),
            ProblemKind::SiteOverdue => {
                // Bundles belong to cells, whichever label defines the app's sites.
                let node = site.and_then(|site| deployment.nodes_at(site).first());
                let site = node.map(|node| node.cell_site()).or(site);
                site.map(|site| self.add_overdue(owned(site)))
            }
            _ => None,
        };
        let id = shared.unwrap_or_else(|| {
            let site = site_of_cause(deployment, site, finding).map(owned);
            let owner = cause.part.as_ref().map_or(app, |part| &part.app);
            let part = cause.part.as_ref().map_or_else(|| app.to_string(), ComponentId::to_string);
            let node = cause.node.and_then(|node| self.facts.nodes.get(&node));
            let on = node.map(|node| format!(" on {}", node.name)).unwrap_or_default();
            let text = format!("{part} {}{on}{}", predicate(kind), self.at(site.as_ref()));
            let subject = Subject { site, app: Some(owner.clone()), node: cause.node };
            self.add(self.problem(kind, severity, subject, text))
        });
        self.affect(&id, app, severity);
    }

    /// Adds `problem`, unless one with its id is as bad.
    fn add(&mut self, mut problem: Problem) -> ProblemId {
        let id = problem.id.clone();
        match self.survey.problems.entry(id.clone()) {
            Entry::Vacant(entry) => _ = entry.insert(problem),
            Entry::Occupied(mut entry) if problem.severity < entry.get().severity => {
                problem.affects.append(&mut entry.get_mut().affects);
                entry.insert(problem);
            }
            Entry::Occupied(_) => {}
        }
        id
    }

    fn affect(&mut self, id: &ProblemId, app: &AppName, severity: Severity) {
        if let Some(problem) = self.survey.problems.get_mut(id) {
            problem.affects.insert(app.clone());
            problem.severity = problem.severity.min(severity);
        }
    }

    /// A problem of an app or a site.
    fn problem(
        &self,
        kind: ProblemKind,
        severity: Severity,
        subject: Subject,
        text: String,
    ) -> Problem {
        let app = subject.app.as_ref().map(AppName::to_string);
        let site = subject.site.as_ref().filter(|site| app.is_none() || !is_default(site));
        Problem {
            id: ProblemId::new(kind, app.clone().into_iter().chain(site.map(site_part))),
            kind,
            severity,
            site_name: subject.site.as_ref().map(|site| self.title(site)),
            affects: subject.app.iter().cloned().collect(),
            subject,
            text,
            since: None,
            is_planned: false,
            is_metered: false,
            is_vacancy: false,
        }
    }

    /// A problem of the machine `id`. Its id survives a new name, a new key and a move.
    fn of_node(
        &self,
        kind: ProblemKind,
        severity: Severity,
        id: NodeId,
        predicate: &str,
    ) -> Option<Problem> {
        let node = self.facts.nodes.get(&id)?;
        let site = site_of(&node.cell);
        let text = format!("{}{} {predicate}", node.name, self.at(Some(&site)));
        let subject = Subject { site: Some(site), app: None, node: Some(id) };
        let id = ProblemId::new(kind, [node.first_id.short()]);
        Some(Problem { id, ..self.problem(kind, severity, subject, text) })
    }

    fn title(&self, site: &StoreSite) -> String {
        match site.label.as_str() {
            CellName::LABEL => self.facts.titles.title(&site.label, &site.value).into(),
            // Any node can claim such a label, with any text.
            _ => site_part(site),
        }
    }

    /// ` at north`.
    fn at(&self, site: Option<&StoreSite>) -> String {
        let site = site.filter(|site| !is_default(site));
        site.map(|site| format!(" at {}", self.title(site))).unwrap_or_default()
    }
}

/// The site at which the cause of a `finding` lies, which the site `seen_at` may merely depend on.
fn site_of_cause<'a>(
    deployment: &Deployment<'a>,
    seen_at: Option<SiteRef<'a>>,
    finding: &HealthFinding,
) -> Option<SiteRef<'a>> {
    let cause = &finding.cause;
    let per = cause.part.as_ref().and_then(|part| deployment.part(part)).map(|it| it.spec.per());
    match (cause.node.and_then(|node| deployment.node(node)), per) {
        _ if cause.is_shared => None,
        (Some(node), Some(Some(label))) => node.site(label).or(seen_at),
        (Some(node), _) => Some(node.cell_site()),
        (None, Some(None)) => None,
        (None, _) => seen_at,
    }
}

/// The words that follow the name of an app, component or provider with a problem of this `kind`.
fn predicate(kind: ProblemKind) -> &'static str {
    match kind {
        ProblemKind::HandlerFailing => "has a handler that keeps failing",
        ProblemKind::StuckStarting => "has been starting for a long time",
        ProblemKind::NoMachine => "lacks a machine with the right labels",
        ProblemKind::MissingValue => "lacks a value",
        ProblemKind::UpdateFailed => "has a failed update",
        ProblemKind::UpdateStuck => "can't switch to its new version",
        ProblemKind::LostRedundancy => "has fewer working replicas than it asks for",
        ProblemKind::NoQuorum => "has no quorum",
        ProblemKind::StoreWithoutHome => "has no usable home",
        ProblemKind::TwoHistories => "has two histories",
        ProblemKind::Backlog => "has messages that have waited too long",
        ProblemKind::ParkedMessages => "has parked messages",
        ProblemKind::LostMessages => "has lost messages for good",
        _ => "fails",
    }
}

fn site_of(cell: &CellName) -> StoreSite {
    StoreSite { label: CellName::LABEL.into(), value: cell.to_string() }
}

fn owned(site: SiteRef<'_>) -> StoreSite {
    StoreSite { label: site.label.into(), value: site.name.into() }
}
