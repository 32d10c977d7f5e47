//! The declared apps laid over the known nodes: the instances of each component and provider, and their dependencies.
//!
//! [`health`](crate::health) and [`fault_tolerance`](crate::fault_tolerance) both read it. Building it takes one pass
//! over the nodes for each component and provider, however many sites there are.

#[cfg(test)]
pub(crate) mod fixture;
mod locations;
mod quorum;
mod store_status;

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::{
    AppName, CellName, ComponentId, ContractId, LabelSelector, Labels, NodeId,
};
use wattle_contracts::record::{App, ComponentSpec, ProviderSpec, Replication};
use wattle_contracts::trust::UnixMillis;

pub use self::locations::{HOME_IS_GONE, REPLICAS_ARE_UNKNOWN, by_store, locate_stores};
pub use self::quorum::Quorum;
pub use self::store_status::{
    MemberData, ReplicaTrouble, StoreStatus, VoterCondition, holds_only_copy,
};
use crate::membership::NodeStatus;
use crate::outcomes::FailingHandlers;
use crate::rights::BoundLabels;
use crate::routing::carries;
use crate::statement::{Backlog, Runs};

/// A node, with its last known statements.
#[derive(Debug, Clone, Copy)]
pub struct ObservedNode<'a> {
    /// The node.
    pub id: NodeId,
    /// Its name, which need not be unique.
    pub name: Option<&'a str>,
    /// Its cell.
    pub cell: &'a CellName,
    /// Its labels.
    pub labels: &'a Labels,
    /// Its status, as the observer sees it.
    pub status: NodeStatus,
    /// Whether an air gap separates it from the observer.
    pub is_across_gap: bool,
    /// Whether no line crosses that gap now.
    pub is_offline: bool,
    /// Whether it is offline, and ran at its site's last word.
    pub is_up_offline: bool,
    /// Whether it is a gateway for HTTP requests.
    pub serves_http: bool,
    /// Its report of what it runs.
    pub runs: &'a Runs,
    /// The durable messages in its outbox, by the app that is to receive them.
    pub backlog: &'a BTreeMap<AppName, Backlog>,
    /// The handlers whose calls fail on it.
    pub failing_handlers: &'a FailingHandlers,
    /// The time of the last contact, if it is not alive and that is known.
    pub last_contact: Option<UnixMillis>,
}

impl<'a> ObservedNode<'a> {
    /// Whether it responds.
    pub fn is_alive(&self) -> bool {
        self.status == NodeStatus::Alive
    }

    /// Its name or, without one, its short id.
    pub fn display_name(&self) -> String {
        self.name.map_or_else(|| self.id.short(), Into::into)
    }

    /// Its cell, as a site.
    pub fn cell_site(&self) -> SiteRef<'a> {
        SiteRef { label: CellName::LABEL, name: self.cell.as_str() }
    }

    /// Its site for `label`, if it has that label.
    pub fn site(&self, label: &'a str) -> Option<SiteRef<'a>> {
        self.labels.get(label).map(|name| SiteRef { label, name })
    }
}

/// A site: the nodes with one value of a label.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SiteRef<'a> {
    /// The label, usually `cell`.
    pub label: &'a str,
    /// Its value.
    pub name: &'a str,
}

/// The location of a store's data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DataLocation {
    /// It is on this node.
    On(NodeId),
    /// It has replicas, on the nodes that serve it.
    Replicated,
    /// No node has taken the store yet. The sentence explains what it waits for.
    Undecided(Option<String>),
    /// The store can't be used until an operator acts. The sentence explains why.
    Unusable(String),
}

/// The location of each store's data, by site. A site that is listed here exists even if none of its nodes is known,
/// as after all of them were shut down.
pub type StoreLocations<'a> = BTreeMap<ComponentId, BTreeMap<Option<SiteRef<'a>>, DataLocation>>;

/// The declaration of a component or provider.
#[derive(Debug, Clone, Copy)]
pub enum PartSpec<'a> {
    /// A component.
    Component(&'a ComponentSpec),
    /// A provider.
    Provider(&'a ProviderSpec),
}

impl<'a> PartSpec<'a> {
    /// The label that defines its sites; `None` if all sites share it.
    pub fn per(self) -> Option<&'a str> {
        match self {
            Self::Component(spec) => spec.per.as_deref(),
            Self::Provider(spec) => spec.per.as_deref(),
        }
    }

    /// The labels of its nodes.
    pub fn on(self) -> &'a LabelSelector {
        match self {
            Self::Component(spec) => &spec.on,
            Self::Provider(spec) => &spec.on,
        }
    }

    /// Its replicas, if it is a replicated store.
    pub fn replication(self) -> Option<&'a Replication> {
        match self {
            Self::Component(_) => None,
            Self::Provider(spec) => spec.replication.as_deref(),
        }
    }

    fn is_store(self) -> bool {
        matches!(self, Self::Provider(spec) if spec.kind.is_stateful() || spec.node.is_some())
    }
}

/// A component or provider, with its instances.
#[derive(Debug)]
pub struct DeployedPart<'a> {
    /// Its declaration.
    pub spec: PartSpec<'a>,
    /// Its instance at each site that has a node for it. A shared part has one, without a site.
    pub instances: BTreeMap<Option<SiteRef<'a>>, PartInstance<'a>>,
    /// The nodes that match its `on`, but lack the label of `per`.
    pub unlabelled: Vec<&'a ObservedNode<'a>>,
    /// The nodes that have the labels of its tiebreaker.
    pub tiebreakers: Vec<&'a ObservedNode<'a>>,
}

impl<'a> DeployedPart<'a> {
    /// The instance that a caller on `node` gets, with its site.
    pub fn instance_for(
        &self,
        node: &ObservedNode<'a>,
    ) -> Option<(Option<SiteRef<'a>>, &PartInstance<'a>)> {
        let site = match self.spec.per() {
            Some(label) => Some(node.site(label)?),
            None => None,
        };
        Some((site, self.instances.get(&site)?))
    }
}

/// One instance of a component or provider. Its nodes need not be alive.
#[derive(Debug, Default)]
pub struct PartInstance<'a> {
    /// The nodes that have its labels.
    pub eligible: Vec<&'a ObservedNode<'a>>,
    /// The nodes that serve it, or did at the last contact.
    pub serving: Vec<&'a ObservedNode<'a>>,
    /// The nodes that report a failure of it, each with the error.
    pub failing: Vec<(&'a ObservedNode<'a>, &'a str)>,
    /// The location of its data, if it is a store.
    pub data: Option<DataLocation>,
}

impl PartInstance<'_> {
    /// The home of a replicated store only founds it, and so matters only until a replica is known.
    fn locate_replicas(&mut self) {
        let is_up = |home| self.eligible.iter().any(|node| node.id == home && node.is_alive());
        if !self.serving.is_empty() {
            self.data = Some(DataLocation::Replicated);
        } else if matches!(self.data, Some(DataLocation::On(home)) if is_up(home)) {
            self.data = Some(DataLocation::Undecided(None));
        }
    }
}

/// A link: the caller, its import, and the target.
pub type LinkEnds<'a> = (&'a ComponentId, &'a ContractId, &'a ComponentId);

/// The apps of a mesh on its nodes, as one node knows them.
#[derive(Debug)]
pub struct Deployment<'a> {
    apps: &'a [App],
    nodes: BTreeMap<NodeId, &'a ObservedNode<'a>>,
    sites: BTreeMap<SiteRef<'a>, Vec<&'a ObservedNode<'a>>>,
    parts: BTreeMap<AppName, BTreeMap<ComponentId, DeployedPart<'a>>>,
    /// The targets of each component's imports.
    imports: BTreeMap<&'a ComponentId, BTreeMap<&'a ContractId, Vec<&'a ComponentId>>>,
    /// The revoked members of the open sites that have no member left.
    revoked: &'a [BoundLabels],
}

impl<'a> Deployment<'a> {
    /// Lays `apps`, as they are declared and not localized, over `nodes`.
    pub fn new(
        apps: &'a [App],
        links: impl IntoIterator<Item = LinkEnds<'a>>,
        nodes: &'a [ObservedNode<'a>],
        homes: &StoreLocations<'a>,
    ) -> Self {
        let mut labels = BTreeSet::new();
        let mut parts = BTreeMap::<AppName, BTreeMap<_, _>>::new();
        for app in apps {
            let components = app.components.iter().map(|(n, spec)| (n, PartSpec::Component(spec)));
            let providers = app.providers.iter().map(|(n, spec)| (n, PartSpec::Provider(spec)));
            let of_app = parts.entry(app.name.clone()).or_default();
            for (name, spec) in components.chain(providers) {
                let id = ComponentId::new(app.name.clone(), name.clone());
                let mut part = lay_out(&id, spec, nodes);
                if spec.is_store() {
                    for instance in part.instances.values_mut() {
                        instance.data = Some(DataLocation::Undecided(None));
                    }
                    for (site, location) in homes.get(&id).into_iter().flatten() {
                        part.instances.entry(*site).or_default().data = Some(location.clone());
                    }
                }
                if spec.replication().is_some() {
                    part.instances.values_mut().for_each(PartInstance::locate_replicas);
                }
                labels.extend(spec.per());
                of_app.insert(id, part);
            }
        }
        let mut sites = BTreeMap::<_, Vec<_>>::new();
        for node in nodes {
            let others = labels.iter().filter_map(|label| node.site(label));
            for site in others.filter(|site| *site != node.cell_site()).chain([node.cell_site()]) {
                sites.entry(site).or_default().push(node);
            }
        }
        let mut imports = BTreeMap::<_, BTreeMap<_, Vec<_>>>::new();
        for (from, contract, to) in links {
            imports.entry(from).or_default().entry(contract).or_default().push(to);
        }
        let nodes = nodes.iter().map(|node| (node.id, node)).collect();
        Self { apps, nodes, sites, parts, imports, revoked: &[] }
    }

    /// Adds the `revoked` members of the open sites that have no member left.
    #[must_use]
    pub fn with_vacated_sites(self, revoked: &'a [BoundLabels]) -> Self {
        Self { revoked, ..self }
    }

    /// The sites that had an instance of a part of `app` until their last node was revoked.
    pub fn vacated_sites(&self, app: &AppName) -> BTreeSet<SiteRef<'a>> {
        let had_part = |member: &&BoundLabels| {
            self.parts_of(app).any(|(_, part)| {
                part.spec.per() == Some(CellName::LABEL) && member.may_match(part.spec.on())
            })
        };
        let members = self.revoked.iter().filter(had_part);
        let names = members.filter_map(|member| member.labels().get(CellName::LABEL));
        let sites = names.map(|name| SiteRef { label: CellName::LABEL, name });
        sites.filter(|site| self.nodes_at(*site).is_empty()).collect()
    }

    /// The declared apps.
    pub fn apps(&self) -> &'a [App] {
        self.apps
    }

    /// All known nodes.
    pub fn nodes(&self) -> impl Iterator<Item = &'a ObservedNode<'a>> {
        self.nodes.values().copied()
    }

    /// The node `id`, if it is known.
    pub fn node(&self, id: NodeId) -> Option<&'a ObservedNode<'a>> {
        self.nodes.get(&id).copied()
    }

    /// The cells that have a known node.
    pub fn cells(&self) -> impl Iterator<Item = SiteRef<'a>> {
        self.sites.keys().copied().filter(|site| site.label == CellName::LABEL)
    }

    /// The nodes of a cell, or of a site of any declared `per`.
    pub fn nodes_at(&self, site: SiteRef<'a>) -> &[&'a ObservedNode<'a>] {
        self.sites.get(&site).map_or(&[], Vec::as_slice)
    }

    /// Whether any node of `site` is alive.
    pub fn has_contact(&self, site: SiteRef<'a>) -> bool {
        self.nodes_at(site).iter().any(|node| node.is_alive())
    }

    /// Whether only bundles tell of `site`.
    pub fn is_offline(&self, site: SiteRef<'a>) -> bool {
        let nodes = self.nodes_at(site);
        !nodes.is_empty() && nodes.iter().all(|node| node.is_offline && !node.is_alive())
    }

    /// The components and providers of `app`.
    pub fn parts_of(
        &self,
        app: &AppName,
    ) -> impl Iterator<Item = (&ComponentId, &DeployedPart<'a>)> + use<'_, 'a> {
        self.parts.get(app).into_iter().flatten()
    }

    /// The component or provider `id`.
    pub fn part(&self, id: &ComponentId) -> Option<&DeployedPart<'a>> {
        self.parts.get(&id.app)?.get(id)
    }

    /// The targets of the links of `id`.
    pub fn targets(&self, id: &ComponentId) -> impl Iterator<Item = &'a ComponentId> + use<'_, 'a> {
        self.imports.get(id).into_iter().flat_map(BTreeMap::values).flatten().copied()
    }

    /// The dependencies of `id`, direct and indirect. Each is a set of targets of which one must serve: the
    /// components behind one import can replace each other, while providers hold different data.
    pub fn dependencies(&self, id: &ComponentId) -> Vec<Vec<&'a ComponentId>> {
        let is_component = |id: &ComponentId| {
            self.part(id).is_some_and(|part| matches!(part.spec, PartSpec::Component(_)))
        };
        let (mut all, mut seen) = (Vec::new(), BTreeSet::from([id]));
        let mut callers = vec![id];
        while let Some(caller) = callers.pop() {
            for (contract, targets) in self.imports.get(caller).into_iter().flatten() {
                // An HTTP request names its component, so no other can take it.
                if targets.len() > 1
                    && !contract.is_http_handler()
                    && targets.iter().any(|target| is_component(target))
                {
                    all.push(targets.clone());
                    continue;
                }
                for target in targets.iter().copied().filter(|target| seen.insert(*target)) {
                    all.push(vec![target]);
                    callers.push(target);
                }
            }
        }
        all
    }

    /// Whether callers on `node` read their own copy of one of `targets`, and so need no other node.
    pub fn reads_copy(&self, targets: &[&ComponentId], node: &ObservedNode<'_>) -> bool {
        let mut parts = targets.iter().filter_map(|target| self.part(target));
        parts.any(
            |part| matches!(part.spec, PartSpec::Provider(spec) if spec.is_copied_to(node.labels)),
        )
    }
}

fn lay_out<'a>(
    id: &ComponentId,
    spec: PartSpec<'a>,
    nodes: &'a [ObservedNode<'a>],
) -> DeployedPart<'a> {
    let tiebreaker = spec.replication().and_then(|replication| replication.tiebreaker.as_ref());
    let tiebreakers =
        tiebreaker.into_iter().flat_map(|on| nodes.iter().filter(|node| carries(node.labels, on)));
    let (instances, unlabelled) = Default::default();
    let mut part = DeployedPart { spec, instances, unlabelled, tiebreakers: tiebreakers.collect() };
    if spec.per().is_none() {
        part.instances.insert(None, PartInstance::default());
    }
    for node in nodes {
        let is_eligible = carries(node.labels, spec.on());
        let (serves, failure) = (node.runs.components.contains_key(id), node.runs.failing.get(id));
        if !is_eligible && !serves && failure.is_none() {
            continue;
        }
        let site = match spec.per().map(|label| node.site(label)) {
            Some(None) => {
                part.unlabelled.extend(is_eligible.then_some(node));
                continue;
            }
            site => site.flatten(),
        };
        let instance = part.instances.entry(site).or_default();
        instance.eligible.extend(is_eligible.then_some(node));
        instance.serving.extend(serves.then_some(node));
        instance.failing.extend(failure.map(|failure| (node, failure.why.as_str())));
    }
    part
}
