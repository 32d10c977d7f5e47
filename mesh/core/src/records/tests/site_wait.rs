//! A node that is new at its site.

use wattle_contracts::bundle::RecordBatch;
use wattle_contracts::record::{OfflineSite, SiteRecord as _, SiteValues};
use wattle_contracts::trust::KeyRotationChain;

use super::leaves::{Chain, cell, id};
use super::rights::{came, mesh};
use super::*;
use crate::cells::role::CellRole;

/// The two nodes of the shop `b`.
const FIRST: usize = 3;
const SECOND: usize = 4;

/// A chain in which the office has `apps` apps and the values of the shop, whose nodes wait and are cut off.
fn chain(apps: u16) -> Chain {
    let mut chain = Chain::new();
    chain.cut_off = [FIRST, SECOND].into();
    chain.write(0, values(), SiteValues::default().to_body(), false);
    for app in 0..apps {
        chain.write(0, about(app), record(1, app, 0).body, false);
    }
    chain.nodes[FIRST].await_site_records(&Arrival::Joining);
    chain.nodes[SECOND].await_site_records(&Arrival::Joining);
    chain
}

fn values() -> RecordKey {
    SiteValues::key(&cell(FIRST))
}

fn has_exhausted_peers(node: &Records) -> bool {
    let exhausted = &node.site_wait().unwrap().exhausted_peers;
    !exhausted.is_empty() && node.all_peers().all(|peer| exhausted.contains(&peer))
}

/// Connects two nodes of different cells.
fn link(chain: &mut Chain, one: usize, other: usize) {
    for (from, to) in [(one, other), (other, one)] {
        chain.nodes[from].set_cell(id(to), cell(to));
        chain.nodes[from].remote_peer_up(chain.now, id(to), &mut Vec::new());
    }
}

fn unlink(chain: &mut Chain, one: usize, other: usize) {
    chain.nodes[one].peer_down(id(other));
    chain.nodes[other].peer_down(id(one));
}

#[test]
fn a_new_node_waits_until_it_has_all_that_a_hub_has_for_its_site() {
    // Few records are described by tags, and many by hashes.
    for apps in [1, 100] {
        let mut chain = chain(apps);
        // Two new nodes that agree with each other have proven nothing.
        chain.cut_off = [0].into();
        chain.run(5);
        assert!([FIRST, SECOND].iter().all(|at| chain.nodes[*at].awaits_site_records()));

        chain.cut_off.clear();
        for _ in 0..8 {
            chain.run(1);
            for node in [&chain.nodes[FIRST], &chain.nodes[SECOND]] {
                assert!(node.awaits_site_records() || node.get(&values()).is_some());
            }
        }
        assert!([FIRST, SECOND].iter().all(|at| !chain.nodes[*at].awaits_site_records()));
    }
}

#[test]
fn a_new_node_has_exhausted_its_peers_only_if_all_of_them_wait_too() {
    let mut chain = chain(0);
    chain.cut_off = [0].into();
    chain.run(5);
    assert!(!has_exhausted_peers(&chain.nodes[FIRST]), "the hub has not responded");

    for at in [FIRST, SECOND] {
        chain.nodes[at].peer_down(id(0));
    }
    chain.run(3);
    assert!(has_exhausted_peers(&chain.nodes[FIRST]));
    chain.nodes[FIRST].await_site_records(&Arrival::Joining);
    let asks = RecordMessage::Root(NO_ROOT);
    chain.nodes[FIRST].handle(chain.now, WALL, id(SECOND), asks, &mut chain.rng, &mut Vec::new());
    assert!(!has_exhausted_peers(&chain.nodes[FIRST]), "a neighbour that waits may have more too");
    chain.run(3);
    assert!(has_exhausted_peers(&chain.nodes[FIRST]));
}

#[test]
fn the_records_of_one_new_peer_do_not_count_for_another() {
    const THIRD: usize = 5;
    let mut chain = Chain::without_summaries();
    chain.cut_off = [0].into();
    unlink(&mut chain, FIRST, 0);
    for at in [FIRST, SECOND] {
        chain.nodes[at].await_site_records(&Arrival::Joining);
    }
    chain.run(5);
    assert!(has_exhausted_peers(&chain.nodes[FIRST]));

    // A third new neighbour has an app, and its first responses are lost.
    chain.cut_off.insert(THIRD);
    chain.write(THIRD, about(1), record(1, 1, 0).body, true);
    chain.nodes[THIRD].await_site_records(&Arrival::Joining);
    for (at, node) in [(THIRD, THIRD), (THIRD, FIRST), (FIRST, THIRD)] {
        chain.nodes[at].set_cell(id(node), cell(FIRST));
    }
    chain.nodes[FIRST].peer_up(chain.now, id(THIRD), &mut Vec::new());
    let asks = RecordMessage::Root(NO_ROOT);
    chain.nodes[FIRST].handle(chain.now, WALL, id(THIRD), asks, &mut chain.rng, &mut Vec::new());
    chain.run(3);
    assert!(!has_exhausted_peers(&chain.nodes[FIRST]));

    chain.cut_off = [0, 6].into();
    chain.run(4);
    assert!(has_exhausted_peers(&chain.nodes[FIRST]));
    assert!(chain.nodes[FIRST].get(&about(1)).is_some());
}

#[test]
fn a_silent_leaf_holds_a_new_hub_up_only_until_an_older_leaf_has_responded() {
    let mut chain = chain(0);
    chain.state(5, CellRole::Hub);
    chain.run(5);
    [5, 6].into_iter().for_each(|at| unlink(&mut chain, 0, at));
    chain.nodes[0].await_site_records(&Arrival::Joining);

    chain.cut_off = [1, 2, 5, 6].into();
    chain.run(10);
    assert!(!has_exhausted_peers(&chain.nodes[0]), "the leaf that has responded is new too");
    chain.cut_off.remove(&1);
    chain.run(10);
    assert!(has_exhausted_peers(&chain.nodes[0]));
}

#[test]
fn a_relay_ends_the_wait_only_once_it_has_had_the_records_of_a_hub() {
    // The new node reaches only the second node of the relay, and the office returns to the first.
    for apps in [1, 300] {
        let mut chain = chain(apps);
        chain.run(10);
        (1..7).for_each(|at| unlink(&mut chain, 0, at));
        chain.cut_off = [0].into();
        chain.state(1, CellRole::Relay);
        link(&mut chain, 2, FIRST);
        chain.run(20);
        assert!(chain.nodes[FIRST].get(&about(0)).is_some());
        assert!(chain.nodes[FIRST].awaits_site_records());

        chain.cut_off.clear();
        link(&mut chain, 0, 1);
        for _ in 0..30 {
            chain.run(1);
            let node = &chain.nodes[FIRST];
            assert!(node.awaits_site_records() || node.get(&values()).is_some());
        }
        assert!(!chain.nodes[FIRST].awaits_site_records());
    }
}

#[test]
fn a_neighbour_in_a_relay_ends_the_wait_while_the_hub_is_away() {
    let mut chain = Chain::new();
    (1..7).for_each(|at| unlink(&mut chain, 0, at));
    chain.cut_off = [0].into();
    chain.state(FIRST, CellRole::Relay);
    chain.nodes[SECOND].await_site_records(&Arrival::Joining);
    chain.run(10);
    assert!(!chain.nodes[SECOND].awaits_site_records());
}

#[test]
fn two_new_hubs_end_each_others_wait_only_if_no_member_of_a_hub_is_away() {
    // The absent member is a neighbour of one of them, or in a third hub.
    for absent in [None, Some(2), Some(5)] {
        let mut chain = Chain::new();
        chain.state_with(1, CellRole::Hub, (absent == Some(2)).then(|| id(2)).as_slice());
        if absent == Some(5) {
            chain.state(5, CellRole::Hub);
        }
        chain.run(10);
        chain.cut_off = [2, 5, 6].into();
        for at in [0, 1] {
            chain.nodes[at].await_site_records(&Arrival::Joining);
        }
        chain.run(20);
        for at in [0, 1] {
            let awaited = chain.nodes[at].site_wait().map(|wait| wait.awaited_members.clone());
            assert_eq!(awaited, absent.map(|absent| [id(absent)].into()));
        }
    }
}

#[test]
fn two_new_hubs_whose_nodes_are_linked_in_pairs_end_each_others_wait() {
    let mut chain = Chain::new();
    chain.state_with(1, CellRole::Hub, &[id(2)]);
    chain.state_with(FIRST, CellRole::Hub, &[id(SECOND)]);
    chain.run(10);
    chain.state(0, CellRole::Leaf);
    chain.run(10);
    (1..7).for_each(|at| unlink(&mut chain, 0, at));
    chain.cut_off = [0].into();

    (1..=4).for_each(|at| chain.nodes[at].await_site_records(&Arrival::Joining));
    link(&mut chain, 1, FIRST);
    link(&mut chain, 2, SECOND);
    chain.run(20);
    assert!((1..=4).all(|at| !chain.nodes[at].awaits_site_records()));
}

#[test]
fn a_node_with_only_the_mesh_key_waits_if_its_peers_have_an_app() {
    for apps in [0, 1] {
        let mut chain = chain(apps);
        chain.nodes[SECOND] = Chain::without_summaries().nodes.swap_remove(SECOND);
        chain.nodes[SECOND].await_site_records(&Arrival::Unguided);
        assert!(chain.nodes[SECOND].site_wait().unwrap().may_be_founder);

        // Its neighbour gets the app, and stays new.
        for record in chain.nodes[0].get(&about(0)).map(|one| Record::clone(one)).into_iter() {
            let message = push(vec![record]);
            chain.nodes[FIRST].handle(
                chain.now,
                WALL,
                id(0),
                message,
                &mut chain.rng,
                &mut Vec::new(),
            );
        }
        chain.cut_off = [0].into();
        unlink(&mut chain, SECOND, 0);
        chain.run(5);
        assert_eq!(chain.nodes[SECOND].awaits_site_records(), apps > 0);
    }
}

#[test]
fn a_new_node_that_does_not_know_its_own_role_yet_has_not_exhausted_a_leaf() {
    let mut chain = Chain::without_summaries();
    chain.cut_off = [1, 2, SECOND, 5, 6].into();
    for at in [1, 2, SECOND, 5, 6] {
        chain.nodes[0].peer_down(id(at));
    }
    chain.nodes[0].await_site_records(&Arrival::Joining);
    chain.state(FIRST, CellRole::Leaf);
    let summary = chain.nodes[FIRST].get(&RecordKey::Cell(cell(FIRST))).unwrap();
    let message = push(vec![Record::clone(summary)]);
    chain.deliver(FIRST, vec![Output::Send { to: id(0), message }]);
    assert_ne!(chain.nodes[0].scope_of(&cell(FIRST)), RecordScope::All);
    assert!(!has_exhausted_peers(&chain.nodes[0]));
}

#[test]
fn another_leaf_does_not_end_the_wait() {
    let mut chain = chain(0);
    let root = chain.nodes[FIRST].root();
    let equal = Output::Send { to: id(FIRST), message: RecordMessage::Root(root) };
    chain.cut_off = [0].into();
    chain.deliver(1, vec![equal]);
    chain.run(3);
    assert!(chain.nodes[FIRST].awaits_site_records());
}

#[test]
fn a_bundle_for_the_site_ends_the_wait_of_its_node_and_then_of_the_neighbours() {
    let mut chain = chain(0);
    chain.cut_off = [0].into();
    for (site, is_over) in [(cell(1), false), (cell(FIRST), true)] {
        let wall = chain.wall();
        let at = Hlc { millis: wall.0, counter: 0 };
        let declared = Record::sign(&key(1), OfflineSite::key(&site), at, RecordBody::Tombstone);
        let records = RecordBatch { current: vec![declared.unwrap()], lost: Vec::new() };
        chain.nodes[FIRST].import(chain.now, wall, records, &mut chain.rng, &mut Vec::new());
        chain.run(10);
        assert!([FIRST, SECOND].iter().all(|at| chain.nodes[*at].awaits_site_records() != is_over));
    }
}

#[test]
fn declaring_an_app_ends_the_wait_only_if_it_is_the_first_and_there_is_no_other_cell_to_ask() {
    let mut with_app = Chain::without_summaries();
    with_app.write(SECOND, about(0), record(1, 0, 0).body, false);
    with_app.run(3);
    for (mut chain, arrival, is_over) in [
        (Chain::without_summaries(), Arrival::Joining, true),
        (with_app, Arrival::Joining, false),
        (Chain::new(), Arrival::Joining, false),
        (Chain::new(), Arrival::Unguided, true),
    ] {
        chain.cut_off = [FIRST].into();
        chain.nodes[FIRST].await_site_records(&arrival);
        chain.write(FIRST, about(1), record(1, 1, 0).body, false);
        chain.run(1);
        assert_eq!(chain.nodes[FIRST].awaits_site_records(), !is_over);
    }
}

#[test]
fn a_founder_that_has_had_the_records_of_another_cell_ends_its_wait_with_the_first_app() {
    let mut chain = Chain::new();
    chain.state(5, CellRole::Hub);
    chain.run(5);
    chain.cut_off = [5, 6].into();
    chain.nodes[0].await_site_records(&Arrival::Joining);
    chain.run(10);
    assert!(chain.nodes[0].awaits_site_records());

    chain.write(0, about(1), record(1, 1, 0).body, false);
    chain.run(1);
    assert!(!chain.nodes[0].awaits_site_records());
}

#[test]
fn a_new_machine_of_the_only_hub_needs_only_the_records_of_a_leaf_even_a_restored_one() {
    let mut chain = Chain::new();
    chain.cut_off = [1, 2, SECOND, 5, 6].into();
    chain.nodes[FIRST].begin_catch_up();
    chain.nodes[0].await_site_records(&Arrival::Joining);
    chain.run(50);
    assert!(!chain.nodes[0].awaits_site_records());
    assert!(chain.nodes[FIRST].has_caught_up());
}

#[test]
fn a_new_machine_of_the_only_hub_waits_for_an_absent_member_unless_that_is_at_another_site() {
    const OFFICE: usize = 0;
    const THIRD_SHOP: usize = 5;
    let absent = NodeId::from_bytes(key(20).public());
    let cases = [
        (None, &[][..], true),
        (None, &[FIRST], false),
        // After a move, the summary of the former site may be out of date.
        (None, &[FIRST, OFFICE], true),
        (Some((FIRST, OFFICE)), &[FIRST], true),
        // It has the office's records until it has arrived.
        (Some((OFFICE, FIRST)), &[], true),
        (Some((OFFICE, FIRST)), &[FIRST, OFFICE], false),
        (Some((FIRST, THIRD_SHOP)), &[], false),
    ];
    // Shops that reach each other become relays while the office is away.
    let cases = [CellRole::Leaf, CellRole::Relay].map(|role| cases.map(|case| (role, case)));
    for (shop, (moved, listed_by, waits)) in cases.into_iter().flatten() {
        let mut chain = Chain::new();
        chain.cut_off = [1, 2, SECOND, 5, 6].into();
        let admissions = push(vec![came(4, 1, 4), came(20, 2, 20)]);
        for (from, to) in [(FIRST, OFFICE), (OFFICE, FIRST)] {
            chain.deliver(from, vec![Output::Send { to: id(to), message: admissions.clone() }]);
        }
        for at in [OFFICE, FIRST] {
            chain.nodes[at].enforce_rights(mesh(), KeyRotationChain::default(), &mut Vec::new());
        }

        let listed = |at: usize| listed_by.contains(&at).then_some(absent);
        for (at, role) in [(OFFICE, CellRole::Hub), (FIRST, CellRole::Leaf)] {
            chain.state_with(at, role, listed(at).as_slice());
        }
        if let Some((from, to)) = moved {
            let mut binding = chain.nodes[OFFICE].rights().unwrap().binding_to_change(absent);
            binding.move_between(&cell(from), &cell(to));
            chain.write(OFFICE, binding.key(), binding.to_body(), false);
        }
        chain.run(10);

        chain.nodes[OFFICE].await_site_records(&Arrival::Joining);
        assert!(!has_exhausted_peers(&chain.nodes[OFFICE]));
        chain.state_with(FIRST, shop, listed(FIRST).as_slice());
        chain.run(50);

        let awaited = chain.nodes[OFFICE].site_wait().map(|wait| wait.awaited_members.clone());
        assert_eq!(awaited, waits.then(|| [absent].into()), "{shop:?} {moved:?} {listed_by:?}");
        assert!(!waits || has_exhausted_peers(&chain.nodes[OFFICE]));
    }
}

#[test]
fn a_hub_that_waits_itself_does_not_end_the_wait_of_a_leaf() {
    let mut chain = chain(0);
    // A second hub, which is away, keeps the first one waiting.
    chain.state(1, CellRole::Hub);
    chain.run(5);
    chain.cut_off = [1, 2].into();
    chain.nodes[0].await_site_records(&Arrival::Joining);
    chain.run(10);
    assert!([0, FIRST, SECOND].iter().all(|at| chain.nodes[*at].awaits_site_records()));

    chain.cut_off.clear();
    chain.run(20);
    assert!([0, FIRST, SECOND].iter().all(|at| !chain.nodes[*at].awaits_site_records()));
}

#[test]
fn a_node_with_another_label_waits_only_if_it_was_in_a_leaf() {
    let waits = |mut chain: Chain, at: usize| {
        chain.nodes[at].await_site_records(&Arrival::From(cell(at)));
        chain.nodes[at].awaits_site_records()
    };
    assert!(waits(Chain::new(), FIRST));
    let mut with_relay = Chain::new();
    with_relay.state(FIRST, CellRole::Relay);
    assert!(waits(with_relay, FIRST));
    assert!(!waits(Chain::new(), 0));
    assert!(!waits(Chain::without_summaries(), FIRST));
}
