//! Finds the node failures and the partitions that would break an app.
//!
//! Each need of an app is met as long as one node of a set remains: a node with a component's
//! labels, a node that holds its files, or the home of a store; a replicated store needs its quorum. Fault tree analysis calls the
//! smallest such sets minimal cut sets. A set of one node is a single point of failure, and the
//! nodes of a set of two must not fail together. A per-site part has these needs at each site.
//! An app also has the needs of the parts of other apps that it calls. An offline site counts as its last bundle has
//! described it.

mod partition;

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::{AppName, ComponentId, Digest, NodeId};
use wattle_contracts::record::App;

use super::routing::carries;
use crate::deployment::{
    DataLocation, DeployedPart, Deployment, ObservedNode, PartInstance, PartSpec, Quorum, SiteRef,
};
pub use partition::{PartitionAnalysis, PartitionEffects, SideEffects};

/// Returns whether a node holds a file of a component.
pub type HoldsFile<'a> = &'a dyn Fn(&ObservedNode<'_>, &ComponentId, Digest) -> bool;

/// A resource that an app needs from the nodes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    /// The data of a store.
    Store(ComponentId),
    /// Enough replicas of a store.
    Quorum(ComponentId),
    /// A node that can run a component.
    Component(ComponentId),
    /// The files of a component.
    Files(ComponentId),
    /// A node that can serve a stateless provider.
    Provider(ComponentId),
    /// A gateway for HTTP requests.
    Http(AppName),
}

/// A need, with the site that has it; `None` if all sites share it.
pub type SiteNeed<'a> = (Need, Option<SiteRef<'a>>);

/// The needs that are unmet now, and those that node failures would leave unmet. Sites without contact are left out,
/// since their state is unknown.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FaultTolerance<'a> {
    /// The needs that no available node meets.
    pub missing: BTreeSet<SiteNeed<'a>>,
    /// The needs that are lost if one node fails, by node.
    pub single: BTreeMap<NodeId, BTreeSet<SiteNeed<'a>>>,
    /// The needs that are lost only if two nodes fail together.
    pub pairs: BTreeMap<(NodeId, NodeId), BTreeSet<SiteNeed<'a>>>,
}

impl<'a> FaultTolerance<'a> {
    /// Analyses `apps`, which are some of those in `deployment`.
    pub fn new(deployment: &Deployment<'a>, apps: &[&App], holds: HoldsFile<'_>) -> Self {
        let mut tolerance = Self::default();
        let own = apps.iter().flat_map(|app| deployment.parts_of(&app.name));
        let mut needed = BTreeSet::new();
        for (id, _) in own {
            needed.insert(id);
            for targets in deployment.dependencies(id) {
                if !tolerance.add_alternatives(deployment, &targets) {
                    needed.extend(targets);
                }
            }
        }
        for id in needed {
            if let Some(part) = deployment.part(id) {
                tolerance.add_part(deployment, id, part, holds);
            }
        }
        for app in apps {
            tolerance.add_gateways(deployment, app);
        }
        tolerance
    }

    /// Adds one need for `targets` that can replace each other, if they are several shared components on this side of
    /// any air gap. Returns whether they are.
    fn add_alternatives(&mut self, deployment: &Deployment<'a>, targets: &[&ComponentId]) -> bool {
        let [first, _, ..] = targets else { return false };
        let mut nodes = BTreeMap::new();
        for target in targets {
            let part = deployment.part(target);
            let part = part.filter(|part| matches!(part.spec, PartSpec::Component(_)));
            let shared = part.and_then(|part| part.instances.get(&None));
            let Some(shared) = shared.filter(|one| !is_all_offline(one.eligible.iter().copied()))
            else {
                return false;
            };
            let up = able(shared, |node| node.is_alive());
            nodes.extend(up.into_iter().map(|node| (node.id, node)));
        }
        self.add((Need::Component(ComponentId::clone(first)), None), nodes.into_values());
        true
    }

    fn add_part(
        &mut self,
        deployment: &Deployment<'a>,
        id: &ComponentId,
        part: &DeployedPart<'a>,
        holds: HoldsFile<'_>,
    ) {
        let need = match part.spec {
            PartSpec::Component(spec) if spec.max_replicas() == 0 => return,
            PartSpec::Component(spec) => {
                // Only the other side of an air gap knows which files it holds.
                let eligible = part.instances.values().flat_map(|one| &one.eligible);
                let is_beyond_gap = is_all_offline(eligible.copied());
                for (digest, _) in spec.artifacts().filter(|_| !is_beyond_gap) {
                    let holders = deployment.nodes().filter(|node| holds(node, id, digest));
                    self.add((Need::Files(id.clone()), None), holders.filter(|n| n.is_alive()));
                }
                Need::Component(id.clone())
            }
            PartSpec::Provider(_) => Need::Provider(id.clone()),
        };
        if part.instances.is_empty() {
            self.missing.insert((need.clone(), None));
        }

        for (site, instance) in &part.instances {
            if site.is_some_and(|site| !is_known(deployment, site)) {
                continue;
            }
            let is_up = up_among(&instance.eligible);
            let store = || (Need::Store(id.clone()), *site);
            match &instance.data {
                Some(DataLocation::On(home)) => {
                    self.add(store(), deployment.node(*home).filter(|node| is_up(node)));
                }
                Some(DataLocation::Replicated) => {
                    let quorum = Quorum::of(part, instance, is_up);
                    let need = (Need::Quorum(id.clone()), *site);
                    quorum.iter().for_each(|quorum| self.add_quorum(&need, quorum));
                }
                Some(DataLocation::Unusable(_)) => self.add(store(), None),
                Some(DataLocation::Undecided(_)) | None => {
                    self.add((need.clone(), *site), able(instance, is_up));
                }
            }
        }
    }

    /// A route to a per-site component needs a gateway at each site, and any other route one in the mesh.
    fn add_gateways(&mut self, deployment: &Deployment<'a>, app: &App) {
        for route in &app.http {
            let id = ComponentId::new(app.name.clone(), route.component.clone());
            for (site, instance) in deployment.part(&id).into_iter().flat_map(|it| &it.instances) {
                if site.is_some_and(|site| !is_known(deployment, site)) {
                    continue;
                }
                let mut gateways: Vec<_> = match site {
                    Some(site) => deployment.nodes_at(*site).to_vec(),
                    None => deployment.nodes().collect(),
                };
                gateways.retain(|node| node.serves_http && carries(node.labels, &route.on));
                // No request crosses an air gap.
                let is_beyond_gap = is_all_offline(instance.eligible.iter().copied());
                gateways.retain(|node| node.is_offline == is_beyond_gap);
                // A mesh or a site that never had a gateway is not missing one.
                if !gateways.is_empty() {
                    let is_up = up_among(&gateways);
                    gateways.retain(|node| is_up(node));
                    self.add((Need::Http(app.name.clone()), *site), gateways);
                }
            }
        }
    }

    fn add_quorum(&mut self, need: &SiteNeed<'a>, quorum: &Quorum) {
        if !quorum.holds(|_| true) {
            self.missing.insert(need.clone());
            return;
        }
        let voters = quorum.replicas.iter().chain(&quorum.tiebreakers).copied();
        let voters = voters.filter(|_| !quorum.survives(2));
        let (spare, needed): (BTreeSet<NodeId>, _) =
            voters.partition(|lost| quorum.holds(|node| node != *lost));
        for node in needed {
            self.single.entry(node).or_default().insert(need.clone());
        }
        // A store has one tiebreaker, so each pair includes a replica.
        for one in quorum.replicas.iter().filter(|node| spare.contains(node)) {
            for other in spare.iter().filter(|other| *other != one) {
                if !quorum.holds(|node| node != *one && node != *other) {
                    let pair = (*one.min(other), *one.max(other));
                    self.pairs.entry(pair).or_default().insert(need.clone());
                }
            }
        }
    }

    /// Adds a need that any one of `nodes` meets.
    fn add(&mut self, need: SiteNeed<'a>, nodes: impl IntoIterator<Item = &'a ObservedNode<'a>>) {
        let mut nodes = nodes.into_iter().map(|node| node.id);
        let needs = match (nodes.next(), nodes.next(), nodes.next()) {
            (None, ..) => &mut self.missing,
            (Some(one), None, _) => self.single.entry(one).or_default(),
            (Some(one), Some(other), None) => {
                self.pairs.entry((one.min(other), one.max(other))).or_default()
            }
            _ => return,
        };
        needs.insert(need);
    }
}

/// Whether the state of `site` is known: by contact, or from its last bundle.
fn is_known<'a>(deployment: &Deployment<'a>, site: SiteRef<'a>) -> bool {
    deployment.has_contact(site) || deployment.is_offline(site)
}

fn is_all_offline<'a>(nodes: impl Iterator<Item = &'a ObservedNode<'a>>) -> bool {
    let mut nodes = nodes.peekable();
    nodes.peek().is_some() && nodes.all(|node| node.is_offline)
}

/// Tells which nodes can meet a need that only `candidates` are meant for. No node across an air gap stands in for one
/// on this side.
fn up_among(candidates: &[&ObservedNode<'_>]) -> fn(&ObservedNode<'_>) -> bool {
    if is_all_offline(candidates.iter().copied()) {
        |node| node.is_alive() || node.is_up_offline
    } else {
        |node| node.is_alive()
    }
}

/// The nodes that could run `instance`. One on which it fails is no substitute for one on which it does not.
fn able<'a>(
    instance: &PartInstance<'a>,
    is_up: impl Fn(&ObservedNode<'a>) -> bool,
) -> Vec<&'a ObservedNode<'a>> {
    let only_fails = |node: &&ObservedNode<'a>| {
        instance.failing.iter().any(|(one, _)| one.id == node.id)
            && instance.serving.iter().all(|one| one.id != node.id)
    };
    let up = instance.eligible.iter().copied().filter(|node| is_up(node));
    let (failing, sound): (Vec<_>, Vec<_>) = up.partition(only_fails);
    if sound.is_empty() { failing } else { sound }
}

#[cfg(test)]
pub(crate) mod tests {
    use proptest::prelude::*;
    use wattle_contracts::id::{CellName, Labels, PublisherKey};
    use wattle_contracts::record::{
        ComponentSpec, HttpRoute, LimitSpec, ProviderKind, ProviderSpec,
    };

    use super::*;
    use crate::deployment::fixture::{Chain, id, node_id};
    use crate::membership::NodeStatus;
    use crate::placement::{Candidate, place};
    use crate::statement::Runs;

    fn node(number: usize) -> NodeId {
        NodeId::from_bytes(*Digest::of(&number.to_be_bytes()).as_bytes())
    }

    fn role(name: &str) -> Labels {
        [("role".to_owned(), name.to_owned())].into()
    }

    pub(crate) fn component(on: Labels) -> ComponentSpec {
        ComponentSpec {
            digest: Digest::of(b"web"),
            publisher: PublisherKey::from_bytes([0; 32]),
            size: 0,
            exports: Vec::new(),
            imports: Vec::new(),
            replicas: 2,
            on: on.into(),
            config: BTreeMap::new(),
            limits: LimitSpec::default(),
            adapters: Vec::new(),
            from_node: Default::default(),
            range: None,
            spread: None,
            service: false,
            per: None,
        }
    }

    /// A shop with a component, a store and a route.
    fn shop(on: Labels, home: usize) -> App {
        let mut app = App::new("shop".parse().unwrap());
        app.components.insert("web".parse().unwrap(), component(on));
        let carts = ProviderSpec {
            kind: ProviderKind::KeyValue,
            node: Some(node(home)),
            on: Default::default(),
            per: None,
            migrations: None,
            queue: Default::default(),
            retain_millis: None,
            outbox: None,
            replication: None,
            writers: None,
            office_copy: false,
            followers: None,
        };
        app.providers.insert("carts".parse().unwrap(), carts);
        app.http.push(HttpRoute {
            host: None,
            path: "/".into(),
            component: "web".parse().unwrap(),
            on: Default::default(),
            is_pattern: false,
            origins: Vec::new(),
        });
        app
    }

    /// A node: whether it carries the label, holds the files, and serves HTTP.
    type NodeTraits = (bool, bool, bool);

    /// The needs that are unmet after these nodes have failed, as the mesh itself would find them.
    fn broken(
        nodes: &[NodeTraits],
        app: &App,
        home: usize,
        failed: &[usize],
    ) -> BTreeSet<SiteNeed<'static>> {
        let id: ComponentId = "shop/web".parse().unwrap();
        let (store, plain) = (role("store"), Labels::new());
        let left = || nodes.iter().enumerate().filter(|(number, _)| !failed.contains(number));
        let candidates = left().map(|(number, (carries, ..))| Candidate {
            node: node(number),
            labels: if *carries { &store } else { &plain },
        });
        let placed = place(&id, &app.components[&id.name], &candidates.collect::<Vec<_>>());
        let has_gateway = nodes.iter().any(|(.., http)| *http);
        let all = [
            (Need::Component(id.clone()), !placed.nodes.is_empty()),
            (Need::Files(id.clone()), left().any(|(_, (_, holds, _))| *holds)),
            (Need::Store("shop/carts".parse().unwrap()), left().any(|(number, _)| number == home)),
            (Need::Http(id.app), !has_gateway || left().any(|(_, (.., http))| *http)),
        ];
        all.into_iter().filter(|(_, is_there)| !is_there).map(|(need, _)| (need, None)).collect()
    }

    #[test]
    fn each_site_has_its_own_needs_unless_it_has_no_contact() {
        let mut chain = Chain::new(&["north", "south", "west"]);
        chain.lose("south-1");
        chain.lose("west");
        chain.with(|all| {
            let tolerance = FaultTolerance::new(all, &[&all.apps()[0]], &|_, _, _| true);
            let at = |name| Some(SiteRef { label: "cell", name });
            let store = || Need::Store(id("shop"));
            assert_eq!(tolerance.missing, [(store(), at("south"))].into());
            assert_eq!(tolerance.single[&node_id("north-1")], [(store(), at("north"))].into());
            let last = [Need::Component(id("till")), Need::Http(id("till").app)];
            assert_eq!(
                tolerance.single[&node_id("south-2")],
                last.map(|n| (n, at("south"))).into()
            );
            assert_eq!((tolerance.single.len(), tolerance.pairs.len()), (3, 2));
        });
    }

    #[test]
    fn a_replicated_store_needs_its_quorum() {
        let failures = |chain: &Chain| {
            chain.with(|all| {
                let tolerance = FaultTolerance::new(all, &[&all.apps()[0]], &|_, _, _| true);
                let need =
                    (Need::Quorum(id("shop")), Some(SiteRef { label: "cell", name: "north" }));
                let single = tolerance.single.values().filter(|needs| needs.contains(&need));
                let pairs = tolerance.pairs.values().filter(|needs| needs.contains(&need));
                (tolerance.missing.contains(&need), single.count(), pairs.count())
            })
        };
        let mut chain = Chain::new(&["north"]);
        chain.replicate("replicas = 2\nduring_partition = 'each-side'");
        assert_eq!(failures(&chain), (false, 0, 1));
        chain.replicate("replicas = 2\nduring_partition = 'majority'");
        assert_eq!(failures(&chain), (false, 2, 0));
        // Either node of the office may be the tiebreaker.
        chain.replicate("replicas = 2\ntiebreaker = { cell = 'hq' }");
        assert_eq!(failures(&chain), (false, 0, 5));
        chain.lose("north-1");
        assert_eq!(failures(&chain), (false, 3, 0));
        chain.node("north-2").fail("shop", "no quorum: 1 of 3 voters can be reached");
        assert_eq!(failures(&chain), (true, 0, 0));
    }

    proptest! {
        #[test]
        fn predicted_failures_match_what_the_mesh_can_no_longer_place(
            nodes in prop::collection::vec(any::<NodeTraits>(), 0..7), home in 0..7usize, is_bound: bool,
        ) {
            let app = shop(if is_bound { role("store") } else { Labels::new() }, home);
            let (store, plain) = (role("store"), Labels::new());
            let (cell, runs, backlog) = (CellName::default(), Runs::default(), BTreeMap::new());
            let failing_handlers = BTreeMap::new();
            let members = nodes.iter().enumerate().map(|(number, (carries, _, http))| ObservedNode {
                id: node(number),
                name: None,
                cell: &cell,
                labels: if *carries { &store } else { &plain },
                status: NodeStatus::Alive,
                is_across_gap: false,
                is_offline: false,
                is_up_offline: false,
                serves_http: *http,
                runs: &runs,
                backlog: &backlog,
                failing_handlers: &failing_handlers,
                last_contact: None,
            });
            let members: Vec<ObservedNode<'_>> = members.collect();
            let holds = |of: &ObservedNode<'_>, _: &ComponentId, _: Digest| {
                nodes.iter().enumerate().any(|(number, (_, holds, _))| *holds && node(number) == of.id)
            };
            let apps = std::slice::from_ref(&app);
            let homes = [("shop/carts".parse().unwrap(), [(None, DataLocation::On(node(home)))].into())];
            let deployment = Deployment::new(apps, [], &members, &homes.into());
            let tolerance = FaultTolerance::new(&deployment, &[&app], &holds);
            prop_assert_eq!(&tolerance.missing, &broken(&nodes, &app, home, &[]));
            for one in 0..nodes.len() {
                let mut said = tolerance.missing.clone();
                said.extend(tolerance.single.get(&node(one)).cloned().unwrap_or_default());
                prop_assert_eq!(said, broken(&nodes, &app, home, &[one]));
                for other in 0..one {
                    let (first, last) = (node(one).min(node(other)), node(one).max(node(other)));
                    let mut said = tolerance.missing.clone();
                    let single = [one, other].map(|number| tolerance.single.get(&node(number)));
                    let both = tolerance.pairs.get(&(first, last));
                    said.extend(single.into_iter().chain([both]).flatten().flatten().cloned());
                    prop_assert_eq!(said, broken(&nodes, &app, home, &[one, other]));
                }
            }
        }
    }
}
