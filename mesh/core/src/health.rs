//! The health of an app at each of its sites, from one node's view and records alone.
//!
//! The sites of a component or provider with `per` are the values of that label. The sites of any other are the cells
//! that it runs in. A site none of whose nodes is alive is neither serving nor failing: there is no contact with it.

mod availability;
mod replicas;
mod sites;
mod summary;
#[cfg(test)]
mod tests;
mod work;

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{App, Hlc, StoreSite};
use wattle_contracts::trust::UnixMillis;

use crate::deployment::{Deployment, SiteRef};
use crate::problems::ProblemKind;
use crate::roster::SiteTitles;
use crate::statement::Backlog;
pub use summary::list;

/// The state of an app at a site, worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ServiceState {
    /// A component can't run, something that it needs is unreachable or fails, or the calls of a handler fail.
    Failing,
    /// No node of the site is reachable, so its state is unknown.
    NoContact,
    /// No machine has the labels of a component or provider, or the site lacks a value.
    Waiting,
    /// A component or store is about to start.
    Starting,
    /// Every component runs, and has what it needs.
    Serving,
    /// The site is across an air gap, and its last bundle tells what it ran.
    Offline,
}

impl ServiceState {
    /// Whether nothing needs to be done about it.
    pub fn is_fine(self) -> bool {
        matches!(self, Self::Serving | Self::Offline)
    }

    fn is_silent(self) -> bool {
        matches!(self, Self::NoContact | Self::Offline)
    }
}

/// The effect of a finding, worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FindingLevel {
    /// The site fails.
    Failure,
    /// The site waits for machines or for values.
    Waiting,
    /// The site is starting.
    Starting,
    /// The site serves, but needs an operator.
    Warning,
    /// Nothing needs to be done.
    Info,
}

/// An observation about an app.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct HealthFinding {
    /// Its effect.
    pub level: FindingLevel,
    /// The description, which anyone may read.
    pub text: String,
    /// The error of a component or backend, which only the app's deployers may read.
    pub error: Option<String>,
    /// The kind of [problem](crate::problems) that it is; `None` for a remark.
    pub kind: Option<ProblemKind>,
    /// The place of its cause, by which the findings of several apps and sites become one problem.
    pub cause: Cause,
}

/// The cause of a finding. By default, that lies in the app at the site that has the finding.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cause {
    /// The component or provider that is at fault, which may belong to another app. If it has no `per` and no `node`
    /// is named, the cause is at no site.
    pub part: Option<ComponentId>,
    /// The node that reports the fault.
    pub node: Option<NodeId>,
    /// The nodes whose absence explains it.
    pub absent: Vec<NodeId>,
    /// Whether all sites have the finding for one reason.
    pub is_shared: bool,
}

impl HealthFinding {
    /// A finding without an error.
    pub fn new(level: FindingLevel, kind: ProblemKind, text: impl Into<String>) -> Self {
        Self { level, kind: Some(kind), ..Self::remark(text) }
    }

    /// A finding about which nothing needs to be done.
    pub fn remark(text: impl Into<String>) -> Self {
        let level = FindingLevel::Info;
        let cause = Cause::default();
        Self { level, text: text.into(), error: None, kind: None, cause }
    }

    /// Names the component or provider that is at fault.
    #[must_use]
    pub fn of_part(mut self, part: &ComponentId) -> Self {
        self.cause.part = Some(part.clone());
        self
    }

    /// Names the node that reports the fault.
    #[must_use]
    pub fn on_node(mut self, node: NodeId) -> Self {
        self.cause.node = Some(node);
        self
    }

    /// Blames the absence of `nodes`.
    #[must_use]
    pub fn for_lack_of(mut self, nodes: impl IntoIterator<Item = NodeId>) -> Self {
        self.cause.absent.extend(nodes);
        self
    }

    /// States that all sites have it for one reason.
    #[must_use]
    pub fn shared(mut self) -> Self {
        self.cause.is_shared = true;
        self
    }

    /// Adds the error that caused it.
    #[must_use]
    pub fn with_error(self, error: impl Into<String>) -> Self {
        Self { error: Some(error.into()), ..self }
    }
}

/// The health of an app at one site.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SiteHealth<'a> {
    /// The site; `None` for the parts that no site has a machine for.
    pub site: Option<SiteRef<'a>>,
    /// Its state.
    pub state: ServiceState,
    /// The declarations that its components run, or ran at the last contact.
    pub declarations: BTreeSet<Hlc>,
    /// The time of the last contact, if there is none now and that is known.
    pub last_contact: Option<UnixMillis>,
    /// The messages for the app that its nodes hold, or held at the last contact.
    pub backlog: Backlog,
    /// The reasons for its state and its warnings, worst first.
    pub findings: BTreeSet<HealthFinding>,
    /// Whether it lacks a value that the newest version needs.
    pub lacks_values: bool,
    /// The homes of its stores.
    pub stores: BTreeMap<ComponentId, NodeId>,
}

impl SiteHealth<'_> {
    /// Whether it does not serve, or has a warning.
    pub fn needs_attention(&self) -> bool {
        !self.state.is_fine() || has_warning(&self.findings)
    }

    /// Whether its machines were all revoked.
    pub fn is_vacant(&self) -> bool {
        self.findings.iter().any(|finding| finding.kind == Some(ProblemKind::SiteSilent))
    }
}

/// The health of an app.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppHealth<'a> {
    /// Its sites: those that need attention first, worst first, and then by name.
    pub sites: Vec<SiteHealth<'a>>,
    /// The findings that belong to no site.
    pub findings: BTreeSet<HealthFinding>,
    /// The messages for the app on all nodes, including those of cells in which it does not run.
    pub backlog: Backlog,
    /// The nodes that match the `on` of a per-site part, but lack the label of its `per`.
    pub unlabelled: BTreeSet<NodeId>,
}

/// The node that assesses an app, and its knowledge beyond the deployment.
pub struct HealthObserver<'a> {
    /// The node.
    pub node: NodeId,
    /// Whether it knows only its own cell and the hubs.
    pub is_leaf: bool,
    /// The findings about the app's update at a site.
    pub update: &'a dyn Fn(SiteRef<'_>) -> Option<HealthFinding>,
}

impl<'a> AppHealth<'a> {
    /// Assesses `app`, one of the apps of `deployment`.
    pub fn assess(
        deployment: &Deployment<'a>,
        app: &'a App,
        observer: &HealthObserver<'_>,
    ) -> Self {
        sites::assess(deployment, app, observer)
    }

    /// Adds a `finding` that leaves the state as it is: to `site` if the app has that one, or else to the app.
    pub fn add(&mut self, site: Option<&StoreSite>, finding: HealthFinding) {
        let wanted = site.map(|site| (site.label.as_str(), site.value.as_str()));
        let mut sites = self.sites.iter_mut();
        match sites.find(|one| one.site.is_some_and(|it| Some((it.label, it.name)) == wanted)) {
            Some(site) => site.findings.insert(finding),
            None => self.findings.insert(finding),
        };
        self.sites.sort_by_key(|health| (health.state, !health.needs_attention()));
    }

    /// The state of its worst site.
    pub fn state(&self) -> ServiceState {
        self.sites.iter().map(|site| site.state).min().unwrap_or(ServiceState::Serving)
    }

    /// Whether any site does not serve, or there is a warning.
    pub fn needs_attention(&self) -> bool {
        self.sites.iter().any(SiteHealth::needs_attention) || has_warning(&self.findings)
    }

    /// The health in a few words that follow the app's name: `serves at all 4 sites`.
    pub fn summary(&self, titles: &SiteTitles) -> String {
        summary::of(self, titles)
    }
}

fn has_warning(findings: &BTreeSet<HealthFinding>) -> bool {
    findings.first().is_some_and(|worst| worst.level <= FindingLevel::Warning)
}
