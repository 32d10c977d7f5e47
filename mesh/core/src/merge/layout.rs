//! The nodes that have a replica, and the links between them.
//!
//! Each replica links to at most [`UPSTREAMS`] others that rank above it: in its own cell if there are any, and otherwise in
//! hubs. So the links connect all replicas that reach each other, and few of them leave a cell.
//!
//! In a store with [`Writers`], those rank first, and only they are above the replicas of other cells.
//!
//! A replica that can't write passes nothing on. Those below it then take a *detour*, and link to those above it.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::{CellName, ComponentId, LabelSelector, Labels, NodeId};
use wattle_contracts::record::Replication;

use crate::placement::{Candidate, place_replicas};
use crate::stores::Writers;

/// Maximum number of replicas that one chooses for its links. With two, one that fails cuts off no other.
const UPSTREAMS: usize = 2;

/// A node that may have a replica: it has the labels, belongs to the site, and is not revoked.
#[derive(Debug, Clone, Copy)]
pub struct Eligible<'a> {
    /// The node.
    pub node: NodeId,
    /// Its labels.
    pub labels: &'a Labels,
    /// Its cell.
    pub cell: &'a CellName,
    /// Whether that cell is a leaf.
    pub is_leaf: bool,
    /// Whether it is alive.
    pub is_alive: bool,
    /// Whether it serves the store, or did when it was last heard of.
    pub serves: bool,
}

/// The place of one node among the replicas of a store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Layout {
    /// Whether it is to have a replica.
    pub is_chosen: bool,
    /// All nodes that are to have one.
    pub chosen: Vec<NodeId>,
    /// Whether it is not chosen, and all chosen nodes are alive and serve.
    pub is_surplus: bool,
    /// Whether it is the chosen node that creates a new store.
    pub is_first: bool,
    /// Whether any other node is known to have the data, alive or not.
    pub has_holder: bool,
    /// Whether no other node is eligible.
    pub is_only: bool,
    /// Whether at most half of the replicas are alive. If hubs have any, only those count.
    pub is_cut_off: bool,
    /// The replicas above it. It is the root if there are none.
    pub upstream: Vec<NodeId>,
    /// Those, and the replicas that have it as theirs.
    pub links: BTreeSet<NodeId>,
    /// For each of its links, the further ones that it needs while that replica passes nothing on.
    pub detours: BTreeMap<NodeId, Vec<NodeId>>,
    /// The eligible nodes whose data it must not merge.
    pub barred: BTreeSet<NodeId>,
}

impl Layout {
    /// The place of `me`, which is one of the `eligible` nodes.
    pub fn new(
        store: &ComponentId,
        replication: &Replication,
        writers: Writers<'_>,
        me: NodeId,
        eligible: &[Eligible<'_>],
    ) -> Self {
        let by_id: BTreeMap<_, _> = eligible.iter().map(|one| (one.node, one)).collect();
        // A replica that is unreachable keeps its place, so a partition starts no copies.
        let placeable = eligible.iter().filter(|one| one.is_alive || one.serves);
        let placeable: Vec<_> =
            placeable.map(|one| Candidate { node: one.node, labels: one.labels }).collect();
        let (any, spread) = (LabelSelector::new(), replication.spread.as_deref());
        let chosen = place_replicas(store, replication.replicas, &any, spread, &placeable).nodes;
        let chosen: Vec<_> = chosen.iter().filter_map(|node| by_id.get(node).copied()).collect();
        let is_chosen = chosen.iter().any(|one| one.node == me);

        let ranked = place_replicas(store, Replication::ALL, &any, None, &placeable).nodes;
        let ranked = ranked.iter().filter_map(|node| by_id.get(node).copied());
        let mut members: Vec<_> =
            ranked.filter(|one| one.node == me || (one.is_alive && one.serves)).collect();
        members.sort_by_key(|one| (!one.serves, !writers.include(one.labels), one.is_leaf));

        let own = by_id.get(&me);
        let is_barred =
            |one: &&Eligible<'_>| own.is_some_and(|own| !writers.let_pass(one.labels, own.labels));
        let founders = chosen.iter().filter(|one| writers.include(one.labels));

        let holders = eligible.iter().filter(|one| one.serves || one.node == me);
        let holders = holders.filter(|one| !is_barred(one));
        let has_hub = holders.clone().any(|one| !one.is_leaf);
        let counted = holders.filter(|one| !has_hub || !one.is_leaf);
        let alive = counted.clone().filter(|one| one.is_alive).count();

        let mut layout = Self {
            is_chosen,
            chosen: chosen.iter().map(|one| one.node).collect(),
            is_surplus: !is_chosen && chosen.iter().all(|one| one.is_alive && one.serves),
            is_first: founders.min_by_key(|one| one.is_leaf).is_some_and(|one| one.node == me),
            has_holder: eligible.iter().any(|one| one.serves && one.node != me),
            is_only: eligible.iter().all(|one| one.node == me),
            is_cut_off: alive * 2 <= counted.count(),
            barred: eligible.iter().filter(is_barred).map(|one| one.node).collect(),
            ..Self::default()
        };

        let mut cells = BTreeMap::<_, Vec<&Eligible<'_>>>::new();
        let mut hubs = Vec::new();
        let mut graph = Graph::default();
        for member in &members {
            let cell = cells.entry(member.cell).or_default();
            let sources = cell.iter().filter(|one| writers.let_pass(one.labels, member.labels));
            let mut upstream: Vec<NodeId> = sources.take(UPSTREAMS).map(|one| one.node).collect();
            if upstream.is_empty() {
                // Leaves spread over all replicas in hubs.
                let [.., turn] = *member.node.as_bytes();
                let skipped = if member.is_leaf { usize::from(turn) } else { 0 };
                let turned = hubs.iter().cycle().skip(skipped.checked_rem(hubs.len()).unwrap_or(0));
                upstream.extend(turned.take(UPSTREAMS.min(hubs.len())));
            }
            graph.add(member.node, &upstream);
            if member.node == me {
                if upstream.is_empty() && !member.serves {
                    let others = members.iter().map(|one| one.node).filter(|node| *node != me);
                    upstream.extend(
                        others.filter(|node| !layout.barred.contains(node)).take(UPSTREAMS),
                    );
                }
                layout.links.extend(&upstream);
                layout.upstream = upstream;
            } else if upstream.contains(&me) {
                layout.links.insert(member.node);
            }
            cell.push(*member);
            if !member.is_leaf && writers.include(member.labels) {
                hubs.push(member.node);
            }
        }
        layout.detours =
            layout.links.iter().map(|link| (*link, graph.detour(me, *link, &hubs))).collect();
        layout
    }

    /// The place of `me` among the `near` nodes on its side of an air gap, with links to the `far` ones while a line
    /// crosses it. Those take nobody's place, since each side needs its own replicas when the line ends.
    pub fn with_port_call(
        store: &ComponentId,
        replication: &Replication,
        writers: Writers<'_>,
        me: NodeId,
        near: &[Eligible<'_>],
        far: &[Eligible<'_>],
    ) -> Self {
        let own = Self::new(store, replication, writers, me, near);
        if far.is_empty() {
            return own;
        }

        let Self { upstream, links, detours, barred, .. } =
            Self::new(store, replication, writers, me, &[near, far].concat());
        Self { upstream, links, detours, barred, ..own }
    }
}

/// The links of all replicas.
#[derive(Default)]
struct Graph {
    above: BTreeMap<NodeId, Vec<NodeId>>,
    below: BTreeMap<NodeId, Vec<NodeId>>,
}

impl Graph {
    fn add(&mut self, node: NodeId, upstream: &[NodeId]) {
        self.above.insert(node, upstream.to_vec());
        for above in upstream {
            self.below.entry(*above).or_default().push(node);
        }
    }

    /// The links of `me` around `stalled`. Both ends of each are linked to that replica, so both learn when it is needed.
    fn detour(&self, me: NodeId, stalled: NodeId, hubs: &[NodeId]) -> Vec<NodeId> {
        let Some(below) = self.below.get(&stalled) else { return Vec::new() };
        let mut substitutes = self.above.get(&stalled).cloned().unwrap_or_default();
        if substitutes.is_empty() {
            // Nothing is above the root, so the next in rank take its place.
            substitutes.extend(below.iter().take(UPSTREAMS).filter(|node| hubs.contains(node)));
        }
        let ends = if substitutes.contains(&me) { below } else { &substitutes };
        ends.iter().copied().filter(|node| *node != me).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use wattle_contracts::id::Digest;
    use wattle_contracts::record::ReplicationMode;

    use super::*;

    fn layout(replicas: u32, me: NodeId, nodes: &[Eligible<'_>]) -> Layout {
        let mode = ReplicationMode::EachSide;
        let replication =
            Replication { replicas, mode, spread: None, tiebreaker: None, is_implied: false };
        Layout::new(&"shop/prices".parse().unwrap(), &replication, Writers::default(), me, nodes)
    }

    /// Three nodes that serve in each of `cells`, of which the first two are hubs.
    fn mesh<'a>(cells: &'a [CellName], labels: &'a Labels) -> Vec<Eligible<'a>> {
        let node = |number: usize| Eligible {
            node: NodeId::from_bytes(*Digest::of(&number.to_be_bytes()).as_bytes()),
            labels,
            cell: &cells[number / 3],
            is_leaf: number >= 6,
            is_alive: true,
            serves: true,
        };
        (0..cells.len() * 3).map(node).collect()
    }

    fn cells(count: usize) -> Vec<CellName> {
        (0..count).map(|number| format!("c{number}").parse().unwrap()).collect()
    }

    #[test]
    fn five_hundred_sites_are_connected_by_two_links_each_that_both_ends_agree_on() {
        let (cells, labels) = (cells(502), Labels::new());
        let all = mesh(&cells, &labels);
        let seen_by = |me: &Eligible<'_>| {
            let is_known = |one: &&Eligible<'_>| !me.is_leaf || !one.is_leaf || one.cell == me.cell;
            let known: Vec<_> = all.iter().filter(is_known).copied().collect();
            (me.node, layout(Replication::ALL, me.node, &known))
        };
        let layouts: BTreeMap<_, _> = all.iter().map(seen_by).collect();
        let (mut reached, mut next) = (BTreeSet::new(), vec![all[0].node]);
        while let Some(node) = next.pop() {
            if reached.insert(node) {
                let links = &layouts[&node].links;
                assert!(links.iter().all(|other| layouts[other].links.contains(&node)));
                next.extend(links);
            }
        }
        assert_eq!(reached.len(), all.len());
        assert_eq!(layouts.values().filter(|layout| layout.upstream.is_empty()).count(), 1);
        assert!(layouts.values().all(|layout| layout.links.len() < 250));
        for site in all.chunks(3).skip(2) {
            let links = site.iter().flat_map(|one| &layouts[&one.node].links);
            let leaving = links.filter(|other| site.iter().all(|one| one.node != **other));
            assert_eq!(leaving.count(), UPSTREAMS);
        }
    }

    #[test]
    fn an_unreachable_replica_keeps_its_place_and_a_surplus_one_waits_for_it() {
        let (cells, labels) = (cells(1), Labels::new());
        let mut nodes = mesh(&cells, &labels);
        let chosen = |nodes: &[Eligible<'_>], at: usize| layout(2, nodes[at].node, nodes).is_chosen;
        let spare = (0..3).find(|at| !chosen(&nodes, *at)).unwrap();
        assert!(layout(2, nodes[spare].node, &nodes).is_surplus);
        nodes[(spare + 1) % 3].is_alive = false;
        assert!(!chosen(&nodes, spare) && !layout(2, nodes[spare].node, &nodes).is_surplus);
        nodes[(spare + 1) % 3].serves = false;
        assert!(chosen(&nodes, spare));
    }

    proptest! {
        #[test]
        fn a_writer_reaches_every_replica_and_any_other_node_only_the_readers_of_its_site(
            roles in prop::collection::vec(any::<bool>(), 9),
            alive in prop::collection::vec(prop::bool::weighted(0.8), 18),
        ) {
            check_reach(&roles, &alive);
        }
    }

    /// Follows the merges from each live node. The first three cells are hubs, in which `roles` marks the writers.
    fn check_reach(roles: &[bool], alive: &[bool]) {
        let cells = cells(6);
        let is_writer = |at: usize| roles.get(at) == Some(&true);
        let labels_of = |at: usize| {
            Labels::from([
                ("cell".into(), cells[at / 3].to_string()),
                ("writes".into(), is_writer(at).to_string()),
            ])
        };
        let labels: Vec<_> = (0..alive.len()).map(labels_of).collect();
        let mut all = mesh(&cells, &labels[0]);
        for (at, one) in all.iter_mut().enumerate() {
            *one = Eligible {
                labels: &labels[at],
                is_leaf: at >= roles.len(),
                is_alive: alive[at],
                ..*one
            };
        }

        let selector = LabelSelector::from([("writes".to_owned(), "true".to_owned())]);
        let replication = Replication { replicas: Replication::ALL, ..Replication::IMPLIED };
        let seen_by = |me: &Eligible<'_>| {
            let is_known = |one: &&Eligible<'_>| !me.is_leaf || !one.is_leaf || one.cell == me.cell;
            let known: Vec<_> = all.iter().filter(is_known).copied().collect();
            Layout::new(
                &"shop/prices".parse().unwrap(),
                &replication,
                Writers(Some(&selector)),
                me.node,
                &known,
            )
        };
        let layouts: Vec<_> = all.iter().map(seen_by).collect();

        let live: BTreeSet<usize> = (0..all.len()).filter(|at| alive[*at]).collect();
        for &origin in &live {
            let mut reached = BTreeSet::new();
            let mut next = vec![origin];
            while let Some(from) = next.pop() {
                // A node that is no writer greets every node that knows it, and not only its links.
                let greets = |to: usize| {
                    layouts[from].links.contains(&all[to].node)
                        || !(is_writer(origin) || all[to].is_leaf && all[from].is_leaf)
                };
                if reached.insert(from) {
                    next.extend(live.iter().filter(|to| {
                        greets(**to) && !layouts[**to].barred.contains(&all[from].node)
                    }));
                }
            }

            if is_writer(origin) {
                assert_eq!(reached, live);
            } else {
                assert!(!layouts[origin].is_first);
                assert!(reached.iter().all(|at| at / 3 == origin / 3 && !is_writer(*at)));
            }
        }
    }

    #[test]
    fn a_shop_without_its_office_is_cut_off_and_the_office_is_not() {
        let (cells, labels) = (cells(3), Labels::new());
        let mut nodes = mesh(&cells, &labels).split_off(5);
        nodes[0].is_alive = false;
        assert!(layout(Replication::ALL, nodes[1].node, &nodes).is_cut_off);
        nodes.iter_mut().for_each(|one| one.is_alive = !one.is_leaf);
        assert!(!layout(Replication::ALL, nodes[0].node, &nodes).is_cut_off);
    }

    #[test]
    fn detours_that_both_ends_agree_on_connect_all_others_around_any_replica() {
        let (cells, labels) = (cells(6), Labels::new());
        let all = mesh(&cells, &labels);
        let seen_by = |me: &Eligible<'_>| {
            let is_known = |one: &&Eligible<'_>| !me.is_leaf || !one.is_leaf || one.cell == me.cell;
            let known: Vec<_> = all.iter().filter(is_known).copied().collect();
            (me.node, layout(Replication::ALL, me.node, &known))
        };
        let layouts: BTreeMap<_, _> = all.iter().map(seen_by).collect();
        for (at, stalled) in all.iter().enumerate() {
            let links = |node: NodeId| -> Vec<NodeId> {
                let detour = layouts[&node].detours.get(&stalled.node).into_iter().flatten();
                layouts[&node].links.iter().chain(detour).copied().collect()
            };
            let mut reached = BTreeSet::from([stalled.node]);
            let mut next = vec![all[(at + 1) % all.len()].node];
            while let Some(node) = next.pop() {
                if reached.insert(node) {
                    assert!(links(node).iter().all(|other| links(*other).contains(&node)));
                    next.extend(links(node));
                }
            }
            assert_eq!(reached.len(), all.len());
        }
    }
}
