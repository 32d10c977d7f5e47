//! The components and providers of apps, over all their sites, in the types of the API.

use std::collections::BTreeMap;

use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{App, ComponentSpec, Declaration, Hlc, ProviderSpec, ReplicaRange};
use wattle_mesh_core::deployment::{
    DataLocation, DeployedPart, Deployment, ObservedNode, PartSpec,
};
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::placement::{Candidate, place_replicas};
use wattle_mesh_core::rollout::site_label;
use wattle_mesh_net::{NodeStatus, NodeView, View};
use wattle_node_api::{AppInfo, ComponentInfo, ProviderInfo, RangeInfo};

use super::MeshSnapshot;

/// The placement of a component at all sites with which there is contact.
#[derive(Default)]
struct TotalPlacement {
    nodes: Vec<NodeId>,
    replicas: u32,
    /// The nodes that ran it at the other sites.
    no_contact: Vec<NodeId>,
    /// The reason of the first site that has too few nodes.
    shortfall: Option<String>,
}

impl MeshSnapshot<'_> {
    /// The apps, without what only a running node knows: its own replicas, the timers and the updates.
    pub fn describe_apps(&self) -> Vec<AppInfo> {
        self.with_deployment(|all| all.apps().iter().map(|app| self.app(all, app)).collect())
    }

    fn app<'a>(&self, deployment: &Deployment<'a>, app: &'a App) -> AppInfo {
        let history = (self.versions)(&app.name);
        // The last declaration before the newest version, if each site runs its own.
        let superseded = app.update.as_ref().filter(|_| site_label(app).is_some()).map(|update| {
            let earlier = history.as_ref().and_then(|history| history.earlier.last());
            earlier.map_or(update.since, |version| version.declared.at)
        });
        let (mut components, mut providers) = (Vec::new(), Vec::new());
        for (id, part) in deployment.parts_of(&app.name) {
            match part.spec {
                PartSpec::Component(spec) => {
                    let placement = self.place(deployment, id, spec, part);
                    components.push(self.component(id, spec, placement, superseded));
                }
                PartSpec::Provider(spec) => {
                    providers.push(self.provider(deployment, id, spec, part, superseded.is_some()))
                }
            }
        }
        AppInfo {
            name: app.name.clone(),
            components,
            providers,
            http: app.http.clone(),
            timers: Vec::new(),
            update: None,
            may_ask: false,
            health: Some(self.health(deployment, app, history.as_ref())),
        }
    }

    fn place<'a>(
        &self,
        deployment: &Deployment<'a>,
        id: &ComponentId,
        spec: &ComponentSpec,
        part: &DeployedPart<'a>,
    ) -> TotalPlacement {
        let mut total = TotalPlacement::default();
        let mut add = |at: Option<&str>, replicas, candidates: &[Candidate<'_>]| {
            let placed = place_replicas(id, replicas, &spec.on, spec.spread.as_deref(), candidates);
            total.replicas = total.replicas.saturating_add(placed.wanted());
            total.nodes.extend(placed.nodes);
            if let Some(reason) = placed.reason.filter(|_| total.shortfall.is_none()) {
                let at = at.map(|site| format!("at {site}, ")).unwrap_or_default();
                total.shortfall = Some(format!("{at}{reason}"));
            }
        };
        for (site, instance) in &part.instances {
            let replicas = match (site, &spec.range) {
                (Some(site), _) if !deployment.has_contact(*site) => continue,
                (None, _) => (self.replicas)(id, spec),
                // Each site scales by its own load, which this node does not know.
                (Some(_), Some(range)) => {
                    let running = instance.serving.iter().filter(|node| node.is_alive()).count();
                    u32::try_from(running).unwrap_or(u32::MAX).max(range.min).min(range.max)
                }
                (Some(_), None) => spec.replicas,
            };
            let alive = instance.eligible.iter().filter(|node| node.is_alive());
            let candidates = alive.map(|node| Candidate { node: node.id, labels: node.labels });
            add(site.map(|site| site.name), replicas, &candidates.collect::<Vec<_>>());
        }
        let mut sites = part.instances.keys().flatten();
        if let Some(label) = &spec.per
            && !sites.any(|site| deployment.has_contact(*site))
        {
            add(None, spec.replicas, &[]);
            let on = if spec.on.is_empty() { String::new() } else { format!("{} and ", spec.on) };
            total.shortfall = Some(if part.instances.is_empty() {
                format!("it has no site yet: no node carries {on}a label `{label}`")
            } else {
                "there is no contact with any of its sites".into()
            });
        }
        for (site, instance) in &part.instances {
            let nodes = instance.serving.iter().filter(|node| !node.is_alive());
            let nodes =
                nodes.filter(|node| !deployment.has_contact(site.unwrap_or(node.cell_site())));
            total.no_contact.extend(nodes.map(|node| node.id));
        }
        total
    }

    fn component(
        &self,
        id: &ComponentId,
        spec: &ComponentSpec,
        placed: TotalPlacement,
        superseded: Option<Hlc>,
    ) -> ComponentInfo {
        let (running, outdated) = by_version(self.view, self.desired, id, superseded);
        // A site keeps its version until its turn, and after a rollback.
        let has_sites_behind = superseded.is_some();
        ComponentInfo {
            id: id.clone(),
            digest: spec.digest,
            publisher: spec.publisher,
            replicas: placed.replicas,
            per: spec.per.clone(),
            on: spec.on.clone(),
            placed: placed.nodes,
            running,
            former: if has_sites_behind { outdated.clone() } else { Vec::new() },
            outdated,
            no_contact: placed.no_contact,
            shortfall: placed.shortfall,
            failing: failing(self.view, self.desired, id, has_sites_behind),
            here: None,
            range: spec.range.as_ref().map(|range| describe_range(range, id, self.view)),
            spread: spec.spread.clone(),
            calls: BTreeMap::new(),
        }
    }

    fn provider(
        &self,
        deployment: &Deployment<'_>,
        id: &ComponentId,
        spec: &ProviderSpec,
        part: &DeployedPart<'_>,
        has_sites_behind: bool,
    ) -> ProviderInfo {
        let mut failing = failing(self.view, self.desired, id, has_sites_behind);
        let home = match part.instances.get(&None).and_then(|shared| shared.data.as_ref()) {
            Some(DataLocation::On(home)) => Some(*home),
            Some(DataLocation::Unusable(why)) => {
                failing.extend(spec.node.map(|home| (home, why.clone())));
                spec.node
            }
            Some(DataLocation::Undecided(_) | DataLocation::Replicated) | None => None,
        };
        let cell = home.and_then(|home| deployment.node(home)).map(ObservedNode::cell_site);
        let is_broker = spec.kind.is_broker();
        let replicas =
            part.instances.values().filter(|one| one.data == Some(DataLocation::Replicated));
        ProviderInfo {
            id: id.clone(),
            contract: spec.kind.contract().into(),
            home,
            per: spec.per.clone(),
            no_contact: cell.is_some_and(|cell| !deployment.has_contact(cell)),
            is_store: spec.kind.is_stateful(),
            replication: spec.replication.as_ref().map(|declared| declared.mode.into()),
            replicas: replicas.flat_map(|one| &one.serving).map(|node| node.id).collect(),
            on: spec.on.clone(),
            connected: if is_broker { serving(self.view, self.desired, id) } else { Vec::new() },
            failing,
        }
    }
}

fn describe_range(range: &ReplicaRange, id: &ComponentId, view: &View) -> RangeInfo {
    // Nodes of other cells don't report their load.
    let runs = |node: &&NodeView| !node.from_summary && node.runs.components.contains_key(id);
    let busy = view.alive().filter(runs).map(|node| u32::from(node.load.of(id).busy_percent));
    let busy: Vec<u32> = busy.collect();
    let count = u32::try_from(busy.len()).unwrap_or(u32::MAX);
    let busy_percent = busy.iter().sum::<u32>().checked_div(count);
    RangeInfo { min: range.min, max: range.max, busy_percent }
}

/// The live nodes that report serving `id` in a version that is in force.
pub(crate) fn serving(view: &View, desired: &DesiredState, id: &ComponentId) -> Vec<NodeId> {
    let serves = |node: &&NodeView| {
        node.runs.components.get(id).is_some_and(|said| desired.accepts(id, said))
    };
    view.alive().filter(serves).map(|node| node.id).collect()
}

/// The nodes that serve the target version of `id`, and those that serve another version. In an app with sites, the
/// target is any declaration after `superseded`, whichever version this node's own site runs.
fn by_version(
    view: &View,
    desired: &DesiredState,
    id: &ComponentId,
    superseded: Option<Hlc>,
) -> (Vec<NodeId>, Vec<NodeId>) {
    let wanted = desired.wanted_declaration(id);
    let is_target = |served: &Declaration| match superseded.zip(wanted) {
        Some((superseded, wanted)) => served.app > superseded && served.config == wanted.config,
        None => Some(*served) == wanted,
    };
    let (mut current, mut others) = (Vec::new(), Vec::new());
    for node in super::described(view).filter(|node| node.status == NodeStatus::Alive) {
        match node.runs.components.get(id) {
            Some(served) if is_target(served) => current.push(node.id),
            Some(_) => others.push(node.id),
            None => {}
        }
    }
    (current, others)
}

/// The live nodes that report failing to run the current declaration of `id`, with the reasons. Failures of earlier
/// declarations are ignored, unless sites may be behind.
fn failing(
    view: &View,
    desired: &DesiredState,
    id: &ComponentId,
    has_sites_behind: bool,
) -> BTreeMap<NodeId, String> {
    let current = desired.wanted_declaration(id);
    let failed = |node: &NodeView| {
        let failure = node.runs.failing.get(id)?;
        (has_sites_behind || Some(failure.declaration) == current)
            .then(|| (node.id, failure.why.clone()))
    };
    view.alive().filter_map(failed).collect()
}

#[cfg(test)]
mod tests {
    use wattle_contracts::id::CellName;
    use wattle_contracts::key::SigningKey;
    use wattle_contracts::record::{Record, RecordBody, RecordKey};
    use wattle_mesh_net::{About, FoundBy, Load, Runs, StartFailure};

    use super::*;

    #[test]
    fn a_failure_of_an_earlier_declaration_is_not_reported_for_the_current_one() {
        let id: ComponentId = "shop/basket".parse().unwrap();
        let declared = |millis| {
            let key = SigningKey::from_seed([1; 32]).unwrap();
            let app = RecordBody::App(Box::new(App::new(id.app.clone())));
            let about = RecordKey::App(id.app.clone());
            DesiredState::new(
                [&Record::sign(&key, about, Hlc { millis, counter: 0 }, app).unwrap()],
            )
        };
        let (before, now) = (declared(1), declared(2));
        let declaration = before.declaration(&id).unwrap();
        let failure = StartFailure { declaration, why: "out of memory".into() };
        let node = NodeView {
            backlog: Default::default(),
            failing_handlers: Default::default(),
            conditions: Default::default(),
            last_contact: None,
            id: NodeId::from_bytes([1; 32]),
            name: None,
            is_self: false,
            cell: CellName::default(),
            from_summary: false,
            bridge: false,
            status: NodeStatus::Alive,
            connected: true,
            transport: None,
            is_metered: false,
            has_metered_link: false,
            has_slow_link: false,
            via: None,
            one_way: false,
            duplicate_key: false,
            sees: None,
            addresses: Vec::new(),
            reads: 6,
            found_by: FoundBy::Peer,
            rtt: None,
            about: About::default(),
            is_described: true,
            runs: Runs { failing: [(id.clone(), failure)].into(), ..Runs::default() },
            load: Load::default(),
            audit: None,
            timers: None,
        };
        let view = View { nodes: [(node.id, node)].into(), ..View::default() };
        let told: Vec<String> = failing(&view, &before, &id, false).into_values().collect();
        assert_eq!(told, ["out of memory"]);
        assert!(failing(&view, &now, &id, false).is_empty());
        assert_eq!(failing(&view, &now, &id, true).len(), 1);
        assert!(failing(&view, &DesiredState::default(), &id, false).is_empty());
    }
}
