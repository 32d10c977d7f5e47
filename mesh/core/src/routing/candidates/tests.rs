use proptest::prelude::*;
use wattle_contracts::record::ProviderKind;

use super::*;
use crate::routing::fixture::{CURRENT, NodeFixture, labels, node, nodes, options};

fn component() -> ComponentId {
    "shop/pricing".parse().unwrap()
}

fn chosen(
    target: CallTarget<'_>,
    options: &LinkOptions,
    tried: &[NodeId],
    nodes: &[NodeFixture],
) -> Result<Vec<NodeId>, LabelsMissing> {
    let found = target.candidates(Some(CURRENT), options, tried, nodes.iter())?;
    Ok(found.into_iter().map(|candidate| candidate.node).collect())
}

proptest! {
    #[test]
    fn a_candidate_can_be_called_and_is_as_good_as_any_that_was_left_out(
        nodes in nodes(),
        options in options(),
        tried in proptest::collection::vec((0..8u8).prop_map(node), 0..3),
    ) {
        let id = component();
        let target = CallTarget { id: &id, provider: None, site: OwnSite::default(), hosts: None };
        let chosen = chosen(target, &options, &tried, &nodes);
        let may_answer =
            |node: &&NodeFixture| node.is_reachable && node.serves.is_some() && !tried.contains(&node.id);
        let is_missing = chosen.is_err();
        let chosen = chosen.unwrap_or_default();
        let (chosen, others): (Vec<&NodeFixture>, Vec<&NodeFixture>) =
            nodes.iter().partition(|node| chosen.contains(&node.id));
        for node in &chosen {
            prop_assert!(may_answer(node) && carries(&node.labels, &options.require));
        }
        // Every other callable node is worse by the first of the three criteria in which they
        // differ.
        let left_out = others.into_iter().filter(may_answer);
        let callable: Vec<&NodeFixture> =
            left_out.filter(|node| carries(&node.labels, &options.require)).collect();
        let rank = |node: &&NodeFixture| {
            (node.serves == Some(CURRENT), carries(&node.labels, &options.prefer), node.is_alive)
        };
        if let Some(first) = chosen.first() {
            prop_assert!(chosen.iter().all(|node| rank(node) == rank(first)));
            prop_assert!(callable.iter().all(|node| rank(node) < rank(first)));
        } else {
            // If current nodes lack the labels, an outdated one does not stand in for them.
            prop_assert!(callable.iter().all(|node| node.serves != Some(CURRENT)));
            prop_assert_eq!(is_missing, nodes.iter().any(|node| may_answer(&node)));
        }
    }

    #[test]
    fn the_local_node_serves_unless_the_link_prefers_another_available_one(
        nodes in nodes(),
        options in options(),
        own in prop::option::of(labels()),
    ) {
        let id = component();
        let target = CallTarget { id: &id, provider: None, site: OwnSite::default(), hosts: None };
        let answers = target.is_answered_here(&options, own.as_ref(), nodes.iter());
        let is_callable = target.is_callable(&options, own.as_ref(), nodes.iter());
        let is_chosen = !chosen(target, &options, &[], &nodes).unwrap_or_default().is_empty();
        prop_assert!(is_callable || !(answers || is_chosen));
        let Some(own) = own else {
            prop_assert!(!answers);
            return Ok(());
        };
        prop_assert!(answers || options.chooses_nodes());
        prop_assert!(!answers || carries(&own, &options.require));
        if !answers && carries(&own, &options.require) {
            prop_assert!(!carries(&own, &options.prefer));
            let is_preferred = |node: &NodeFixture| carries(&node.labels, &options.prefer);
            prop_assert!(nodes.iter().any(|node| node.is_reachable && is_preferred(node)));
        }
    }
}

#[test]
fn a_provider_is_served_by_its_home_or_by_all_that_carry_its_labels() {
    let in_zone = |zone: &str| Labels::from([("zone".into(), zone.into())]);
    let known = |(number, zone)| NodeFixture {
        id: node(number),
        is_reachable: true,
        is_alive: true,
        labels: in_zone(zone),
        serves: None,
        fails: None,
    };
    let nodes = [(0, "a"), (1, "a"), (2, "b")].map(known);
    let id = component();
    let on = in_zone("a");
    let kind = ProviderKind::HttpClient { hosts: Vec::new() };
    let stateless = ProviderSpec { on: on.into(), ..ProviderSpec::new(kind) };
    let home = Some(node(2));
    let store = ProviderSpec {
        kind: ProviderKind::KeyValue,
        node: home,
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
    for (spec, serving) in [(stateless, vec![node(0), node(1)]), (store, vec![node(2)])] {
        let target =
            CallTarget { id: &id, provider: Some(&spec), site: OwnSite::default(), hosts: None };
        assert_eq!(chosen(target, &LinkOptions::ONCE, &[], &nodes), Ok(serving));
    }
}
