//! The connections between a hub and its leaves.

use proptest::prelude::*;
use wattle_mesh_core::cells::role::CellRole;

use super::*;

/// A world in which the first cell is a hub, and the others are leaves.
fn star(hub: usize, leaves: &[usize]) -> World {
    let mut world = World::new(&[&[hub], leaves].concat());
    let summaries = world.live.iter().enumerate().map(|(number, nodes)| {
        let mut summary = summary(nodes.iter().copied());
        if number == 0 { CellRole::Hub } else { CellRole::Leaf }.mark(&mut summary);
        (cell(number), written(summary.members[0].node, 1), summary)
    });
    let summaries: Vec<_> = summaries.collect();
    for (node, cells) in &mut world.nodes {
        let is_leaf = !world.live[0].contains(node);
        let held = summaries.iter().take(if is_leaf { 1 } else { usize::MAX });
        cells.hear(held.map(|(cell, version, what)| (cell, *version, what)), &BTreeMap::new());
        cells.set_leaf(is_leaf);
    }
    world
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn each_leaf_has_two_lasting_connections_to_the_hub_and_no_others(
        hub in 1usize..6,
        leaves in prop::collection::vec(1usize..4, 1..30),
    ) {
        let mut world = star(hub, &leaves);
        world.connect(at(0), |_, _| true);
        let links = world.links.clone();
        world.connect(at(60_000), |_, _| true);
        prop_assert_eq!(&world.links, &links);
        let expected = leaves.iter().map(|size| if hub == 1 && *size == 1 { 1 } else { 2 });
        let expected: Vec<usize> = expected.collect();
        let to_hub: Vec<usize> = (1..=leaves.len()).map(|leaf| world.links_between(0, leaf)).collect();
        prop_assert_eq!(links.len(), expected.iter().sum::<usize>());
        prop_assert_eq!(to_hub, expected);
        for (node, plan) in world.plans(at(60_001)) {
            prop_assert_eq!(&plan.remote_peers, &world.far_of(node));
            prop_assert_eq!(plan.cells.len(), if plan.is_leaf { 1 } else { leaves.len() });
            prop_assert!(plan.cells.values().all(|is_reached| *is_reached) && !plan.is_stranded);
        }
    }

    /// The hub is behind a NAT, and the leaves are not.
    #[test]
    fn a_hub_finds_and_keeps_the_leaves_that_cannot_dial_it_a_few_at_a_time(
        hub in 1usize..4,
        leaves in prop::collection::vec(1usize..3, 1..40),
    ) {
        let mut world = star(hub, &leaves);
        let hub_nodes = world.live[0].clone();
        for step in 0..12 {
            let mut links = BTreeSet::new();
            for node in &hub_nodes {
                let plan = world.plan(at(step * 10_000), *node);
                prop_assert!(plan.wanted.len() <= MAX_SOUGHT_LEAVES);
                links.extend(plan.wanted.iter().chain(&plan.kept).map(|far| pair(*node, *far)));
            }
            world.links = links;
        }
        for leaf in 1..=leaves.len() {
            prop_assert_eq!(world.links_between(0, leaf), 1);
        }
    }
}

#[test]
fn the_leaves_are_spread_over_the_nodes_of_the_hub() {
    let mut world = star(4, &[2; 100]);
    world.connect(at(0), |_, _| true);
    for node in &world.live[0] {
        let count = world.far_of(*node).len();
        assert!((35..=65).contains(&count), "{count} of 200");
    }
}

#[test]
fn a_leaf_keeps_its_way_through_another_leaf_only_while_it_reaches_no_hub() {
    let mut world = star(1, &[1, 1]);
    let (hub, door, me) = (node(0, 0), node(1, 0), node(2, 0));
    let announced = BTreeMap::from([(hub, cell(0)), (door, cell(1))]);
    let cells = world.nodes.get_mut(&me).unwrap();
    let mut wanted = |millis, linked: &[NodeId]| {
        let plan = cells.look(at(millis), WALL, &[], &linked.iter().copied().collect(), &announced);
        assert!(plan.wanted.contains(&hub));
        plan.wanted.contains(&door)
    };
    assert!(wanted(0, &[door]));
    assert!(!wanted(1_000, &[door, hub]));
    assert!(!wanted(2_000, &[]), "the hub may be back in a moment");
    assert!(wanted(12_000, &[]));
}
