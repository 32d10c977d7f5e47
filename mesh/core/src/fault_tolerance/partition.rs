//! The effects of losing the line between one site and the rest of the mesh.
//!
//! The cost of one partition grows with the nodes of its site, and not with those of the mesh.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::{AppName, ComponentId, NodeId, SubjectPattern};
use wattle_contracts::record::{App, ProviderKind};

use super::HoldsFile;
use crate::deployment::{DataLocation, Deployment, ObservedNode, PartSpec, Quorum, SiteRef};

/// The effects of a partition on one of its sides.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SideEffects {
    /// The components that run there, and have all that they need.
    pub goes_on: BTreeSet<ComponentId>,
    /// The components that run there, each with a dependency that is on the other side.
    pub stops: BTreeMap<ComponentId, ComponentId>,
    /// The shared components that can only run on the other side.
    pub out_of_reach: BTreeSet<ComponentId>,
    /// The subjects whose durable messages wait there, each with its subscriber.
    pub waiting: BTreeSet<(String, ComponentId)>,
}

impl SideEffects {
    fn has(&self, id: &ComponentId) -> bool {
        self.goes_on.contains(id) || self.stops.contains_key(id)
    }
}

/// The effects of a partition between a site and the rest of the mesh.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionEffects {
    /// The effects at the site.
    pub inside: SideEffects,
    /// The effects on all other nodes.
    pub outside: SideEffects,
}

/// A publisher whose messages a subscriber receives.
struct MessageFlow<'d> {
    from: &'d ComponentId,
    subject: &'d SubjectPattern,
    to: ComponentId,
    /// Whether it reaches the subscriber's instances at all sites, because neither publisher nor provider has a site.
    is_to_all_sites: bool,
}

type Instances<'a> = BTreeMap<Option<SiteRef<'a>>, BTreeSet<NodeId>>;

/// The facts from which any number of partitions can be analysed.
pub struct PartitionAnalysis<'d, 'a> {
    deployment: &'d Deployment<'a>,
    /// The nodes that can serve each instance. Instances without any are left out.
    able: BTreeMap<&'d ComponentId, Instances<'a>>,
    /// The quorum of each instance of a replicated store that has one now.
    quorums: BTreeMap<&'d ComponentId, BTreeMap<Option<SiteRef<'a>>, Quorum>>,
    /// The components, with their dependencies.
    components: BTreeMap<&'d ComponentId, Vec<Vec<&'a ComponentId>>>,
    flows: Vec<MessageFlow<'d>>,
}

impl<'d, 'a> PartitionAnalysis<'d, 'a> {
    /// Prepares the analysis of a mesh of the nodes for which `is_up` holds.
    pub fn new(
        deployment: &'d Deployment<'a>,
        holds: HoldsFile<'_>,
        is_up: impl Fn(&ObservedNode<'a>) -> bool,
    ) -> Self {
        let (able, quorums, components) = Default::default();
        let mut this = Self { deployment, able, quorums, components, flows: Vec::new() };
        for (id, part) in deployment.apps().iter().flat_map(|app| deployment.parts_of(&app.name)) {
            let has_files = |node: &ObservedNode<'_>| match part.spec {
                PartSpec::Component(spec) => spec.artifacts().all(|(one, _)| holds(node, id, one)),
                PartSpec::Provider(_) => true,
            };
            let instances = part.instances.iter().map(|(site, instance)| {
                let nodes = match &instance.data {
                    Some(DataLocation::On(home)) => Vec::from_iter(deployment.node(*home)),
                    Some(DataLocation::Unusable(_) | DataLocation::Replicated) => Vec::new(),
                    Some(DataLocation::Undecided(_)) | None => instance.eligible.clone(),
                };
                let nodes = nodes.into_iter().filter(|node| is_up(node) && has_files(node));
                (*site, nodes.map(|node| node.id).collect::<BTreeSet<_>>())
            });
            this.able.insert(id, instances.filter(|(_, nodes)| !nodes.is_empty()).collect());
            let quorums = part.instances.iter().filter_map(|(site, instance)| {
                Some((*site, Quorum::of(part, instance, &is_up).filter(|it| it.holds(|_| true))?))
            });
            this.quorums.insert(id, quorums.collect());
            if matches!(part.spec, PartSpec::Component(spec) if spec.max_replicas() > 0) {
                this.components.insert(id, deployment.dependencies(id));
                this.add_flows(id);
            }
        }
        this
    }

    fn add_flows(&mut self, from: &'d ComponentId) {
        let deployment = self.deployment;
        let is_shared = deployment.part(from).is_some_and(|part| part.spec.per().is_none());
        for part in deployment.targets(from).filter_map(|target| deployment.part(target)) {
            let PartSpec::Provider(spec) = part.spec else { continue };
            let ProviderKind::Messaging { subjects: published } = &spec.kind else { continue };
            let of = |app: &'a App| app.subscriptions.iter().map(move |one| (app, one));
            let subscriptions = deployment.apps().iter().flat_map(of);
            for (app, one) in subscriptions.filter(|(_, one)| one.provider.is_none()) {
                let subjects = one.subjects.iter();
                for subject in subjects.filter(|s| published.iter().any(|p| overlap(p, s))) {
                    let to = ComponentId::new(app.name.clone(), one.component.clone());
                    let is_to_all_sites = is_shared && spec.per.is_none();
                    self.flows.push(MessageFlow { from, subject, to, is_to_all_sites });
                }
            }
        }
    }

    /// The effects on the app `only`, or on all apps, if the nodes `site` lose their line to all others.
    pub fn cut(&self, site: &[&ObservedNode<'a>], only: Option<&AppName>) -> PartitionEffects {
        let ids: BTreeSet<NodeId> = site.iter().map(|node| node.id).collect();
        let mut effects = PartitionEffects::default();
        for (id, dependencies) in &self.components {
            for node in self.callers(id, site, &ids) {
                let is_inside = ids.contains(&node.id);
                let side = if is_inside { &mut effects.inside } else { &mut effects.outside };
                let is_cut = |target: &&ComponentId| {
                    if let Some(quorum) = self.quorum_for(target, node) {
                        return !quorum.holds(|node| ids.contains(&node) == is_inside);
                    }
                    // A target that no node serves is missed with or without the line.
                    self.able_for(target, node).is_some_and(|able| {
                        let within = ids.iter().filter(|node| able.contains(node)).count();
                        within == if is_inside { 0 } else { able.len() }
                    })
                };
                let lost = dependencies.iter().find(|targets| {
                    targets.iter().all(is_cut) && !self.deployment.reads_copy(targets, node)
                });
                match lost.and_then(|targets| targets.first()) {
                    Some(target) => _ = side.stops.insert((*id).clone(), (*target).clone()),
                    None => _ = side.goes_on.insert((*id).clone()),
                }
            }
        }
        for side in [&mut effects.inside, &mut effects.outside] {
            side.goes_on.retain(|id| !side.stops.contains_key(id));
        }
        PartitionEffects {
            inside: self.complete(&effects.inside, &effects.outside, only),
            outside: self.complete(&effects.outside, &effects.inside, only),
        }
    }

    /// The nodes that can serve the instance of `id` that a caller on `node` gets.
    fn able_for(&self, id: &ComponentId, node: &ObservedNode<'a>) -> Option<&BTreeSet<NodeId>> {
        let (site, _) = self.deployment.part(id)?.instance_for(node)?;
        self.able.get(id)?.get(&site)
    }

    /// The quorum of the instance of `id` that a caller on `node` gets.
    fn quorum_for(&self, id: &ComponentId, node: &ObservedNode<'a>) -> Option<&Quorum> {
        let (site, _) = self.deployment.part(id)?.instance_for(node)?;
        self.quorums.get(id)?.get(&site)
    }

    /// The nodes that stand for all that can run `id`: those of `site`, one outside it for each instance that they
    /// belong to, and one of any other instance.
    fn callers<'n>(
        &'n self,
        id: &ComponentId,
        site: &[&'n ObservedNode<'a>],
        ids: &BTreeSet<NodeId>,
    ) -> Vec<&'n ObservedNode<'a>> {
        let (mut callers, mut outside) = (Vec::new(), BTreeSet::<NodeId>::new());
        for node in site {
            let Some(able) = self.able_for(id, node) else { continue };
            callers.extend(able.contains(&node.id).then_some(*node));
            outside.extend(able.iter().find(|other| !ids.contains(other)));
        }
        let mut instances = self.able.get(id).into_iter().flat_map(BTreeMap::values);
        let other = instances.find(|able| !ids.iter().any(|node| able.contains(node)));
        outside.extend(other.and_then(BTreeSet::first));
        for node in outside {
            callers.extend(self.deployment.node(node));
        }
        callers
    }

    /// Adds what `side` misses of the `other`, and keeps what concerns the app `only`.
    fn complete(
        &self,
        side: &SideEffects,
        other: &SideEffects,
        only: Option<&AppName>,
    ) -> SideEffects {
        let is_shared = |id: &ComponentId| {
            self.deployment.part(id).is_some_and(|part| part.spec.per().is_none())
        };
        let is_asked = |id: &ComponentId| only.is_none_or(|app| id.app == *app);
        let waits = |MessageFlow { from, to, is_to_all_sites, .. }: &&MessageFlow<'_>| {
            let is_missed = if is_shared(to) {
                side.stops.contains_key(to) || (other.has(to) && !side.has(to))
            } else {
                *is_to_all_sites && other.has(to)
            };
            is_missed && side.goes_on.contains(*from) && (is_asked(from) || is_asked(to))
        };
        let waiting = self.flows.iter().filter(waits);
        let beyond = self.components.keys().filter(|id| other.has(id) && !side.has(id));
        let stops = side.stops.iter().filter(|(id, _)| is_asked(id));
        SideEffects {
            goes_on: side.goes_on.iter().filter(|id| is_asked(id)).cloned().collect(),
            stops: stops.map(|(id, target)| (id.clone(), target.clone())).collect(),
            out_of_reach: beyond
                .filter(|id| is_shared(id) && is_asked(id))
                .copied()
                .cloned()
                .collect(),
            waiting: waiting.map(|flow| (flow.subject.as_str().into(), flow.to.clone())).collect(),
        }
    }
}

/// Whether any subject matches both patterns.
fn overlap(one: &SubjectPattern, other: &SubjectPattern) -> bool {
    let (mut one, mut other) = (one.as_str().split('.'), other.as_str().split('.'));
    loop {
        match (one.next(), other.next()) {
            (None, None) | (Some(">"), Some(_)) | (Some(_), Some(">")) => return true,
            (Some(one), Some(other)) if one == other || one == "*" || other == "*" => {}
            _ => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deployment::fixture::{Chain, id};

    fn cut(chain: &Chain, name: &'static str) -> PartitionEffects {
        chain.with(|all| {
            let analysis = PartitionAnalysis::new(all, &|_, _, _| true, |node| node.is_alive());
            analysis.cut(all.nodes_at(SiteRef { label: "cell", name }), None)
        })
    }

    #[test]
    fn a_shop_goes_on_without_its_line_and_its_sales_wait() {
        let chain = Chain::new(&["north", "south"]);
        let shop = SideEffects {
            goes_on: [id("till")].into(),
            stops: BTreeMap::new(),
            out_of_reach: [id("office")].into(),
            waiting: [("sales.>".into(), id("office"))].into(),
        };
        let rest = SideEffects { goes_on: [id("office"), id("till")].into(), ..Default::default() };
        assert_eq!(cut(&chain, "north"), PartitionEffects { inside: shop.clone(), outside: rest });
        assert_eq!(cut(&chain, "north"), cut(&chain, "south"));
        assert_eq!(cut(&chain, "hq").outside, shop);
    }

    #[test]
    fn a_shop_that_reads_the_store_of_the_office_stops() {
        let mut chain = Chain::new(&["north", "south"]);
        chain.link("till", "books");
        let stops: BTreeMap<_, _> = [(id("till"), id("books"))].into();
        let PartitionEffects { inside, outside } = cut(&chain, "north");
        assert_eq!((&inside.stops, inside.goes_on.len(), inside.waiting.len()), (&stops, 0, 0));
        assert!(outside.stops.is_empty());
        assert_eq!(cut(&chain, "hq").outside.stops, stops);
    }

    #[test]
    fn a_shop_that_has_lost_a_till_needs_its_line_to_the_tiebreaker() {
        let mut chain = Chain::new(&["north"]);
        chain.replicate("replicas = 2\ntiebreaker = { cell = 'hq' }");
        assert_eq!(cut(&chain, "north").inside.goes_on, [id("till")].into());
        chain.lose("north-1");
        assert_eq!(cut(&chain, "north").inside.stops, [(id("till"), id("shop"))].into());
    }

    #[test]
    fn patterns_overlap_if_a_subject_matches_both() {
        for (one, other, expected) in [
            ("a.>", "a.b.c", true),
            ("*.b", "a.*", true),
            ("a.>", "a", false),
            ("a.b", "a.c", false),
        ] {
            let [one, other] = [one, other].map(|text| text.parse().unwrap());
            assert_eq!((overlap(&one, &other), overlap(&other, &one)), (expected, expected));
        }
    }
}
