//! Spreads replicas over the values of a label: no value gets a second replica while another has
//! none.
//!
//! Nodes with the same value keep their order by rank. The first node of each value comes before
//! the second node of any, regardless of rank. So for any number of replicas, the counts per value
//! differ by at most one, as long as each has enough nodes. As without spreading, a node that
//! leaves is replaced by a single node.

use std::collections::BTreeMap;

use wattle_contracts::id::{Labels, NodeId};

use super::Candidate;

/// Reorders the `ranked` nodes so that different values of `label` come first. Nodes without the
/// label count as one value.
pub(super) fn over(label: &str, ranked: Vec<NodeId>, candidates: &[Candidate<'_>]) -> Vec<NodeId> {
    let labels: BTreeMap<NodeId, &Labels> =
        candidates.iter().map(|candidate| (candidate.node, candidate.labels)).collect();
    let mut taken: BTreeMap<Option<&String>, u32> = BTreeMap::new();
    let mut rounds: Vec<(u32, NodeId)> = ranked
        .into_iter()
        .map(|node| {
            let place = labels.get(&node).and_then(|labels| labels.get(label));
            let round = taken.entry(place).or_default();
            let number = *round;
            *round = round.saturating_add(1);
            (number, node)
        })
        .collect();
    // Stable: within a round they stay in the order of their ranks.
    rounds.sort_by_key(|(round, _)| *round);
    rounds.into_iter().map(|(_, node)| node).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    /// Nodes in the order of their ranks, each in one of a few places, or in none.
    fn nodes() -> impl Strategy<Value = Vec<(NodeId, Labels)>> {
        proptest::collection::vec(0..5u8, 0..16).prop_map(|places| {
            let labels = |place: u8| match place {
                0 => Labels::new(),
                place => Labels::from([("site".to_owned(), place.to_string())]),
            };
            let node = |number: usize| NodeId::from_bytes([u8::try_from(number).unwrap(); 32]);
            places.into_iter().enumerate().map(|(at, place)| (node(at), labels(place))).collect()
        })
    }

    fn spread(nodes: &[(NodeId, Labels)]) -> Vec<NodeId> {
        let candidates: Vec<Candidate<'_>> =
            nodes.iter().map(|(node, labels)| Candidate { node: *node, labels }).collect();
        over("site", nodes.iter().map(|(node, _)| *node).collect(), &candidates)
    }

    proptest! {
        #[test]
        fn replicas_are_balanced_across_zones_that_have_free_nodes(nodes in nodes(), replicas in 0..9usize) {
            let order = spread(&nodes);
            prop_assert_eq!(order.len(), nodes.len());
            let runs: BTreeSet<NodeId> = order.into_iter().take(replicas).collect();
            // For each place: the number of replicas there, and its number of nodes.
            let mut places: BTreeMap<Option<&String>, (usize, usize)> = BTreeMap::new();
            for (node, labels) in &nodes {
                let (running, all) = places.entry(labels.get("site")).or_default();
                *running += usize::from(runs.contains(node));
                *all += 1;
            }
            let most = places.values().map(|(running, _)| *running).max().unwrap_or_default();
            for (running, all) in places.values() {
                prop_assert!(running == all || *running + 1 >= most, "{:?}", places);
            }
        }

        #[test]
        fn a_departed_node_is_replaced_by_one_node_and_no_other_replica_moves(
            nodes in nodes(), replicas in 0..9usize, leaver in 0..16usize,
        ) {
            let run = |nodes: &[(NodeId, Labels)]| -> BTreeSet<NodeId> {
                spread(nodes).into_iter().take(replicas).collect()
            };
            let before = run(&nodes);
            let mut left = nodes.clone();
            if leaver < left.len() {
                let (node, _) = left.remove(leaver);
                let stay: BTreeSet<NodeId> = before.into_iter().filter(|id| *id != node).collect();
                // The other way round, one that joins takes the place of one at most.
                let after = run(&left);
                prop_assert!(after.is_superset(&stay), "{:?} then {:?}", stay, after);
                prop_assert!(after.len() <= stay.len() + 1);
            }
        }
    }

    #[test]
    fn the_best_node_of_each_zone_comes_first() {
        let node = |number: u8| NodeId::from_bytes([number; 32]);
        let at = |site: &str| Labels::from([("site".to_owned(), site.to_owned())]);
        let nodes = [(1, "a"), (2, "a"), (3, "b"), (4, "a"), (5, "c"), (6, "b")];
        let nodes = nodes.map(|(number, site)| (node(number), at(site)));
        assert_eq!(spread(&nodes), [1, 3, 5, 2, 6, 4].map(node));
    }
}
