//! The status of nodes, from the evidence about them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proptest::prelude::*;
use wattle_contracts::id::NodeId;
use wattle_contracts::key::SigningKey;
use wattle_contracts::signed_statement::SignedStatement;
use wattle_mesh_core::membership::probe::Probed;
use wattle_mesh_core::membership::reach::ReachReport;
use wattle_mesh_core::membership::*;
use wattle_mesh_core::time::Time;

const ME: NodeId = NodeId::from_bytes([5; 32]);

fn node(byte: u8) -> NodeId {
    NodeId::from_bytes([byte; 32])
}

fn at(seconds: u64) -> Time {
    Time::since_start(Duration::from_secs(seconds))
}

fn live(byte: u8) -> Evidence {
    Evidence::Gossip { live: [node(byte)].into(), dead: BTreeSet::new() }
}

fn dead(byte: u8) -> Evidence {
    Evidence::Gossip { live: BTreeSet::new(), dead: [node(byte)].into() }
}

/// The status of node 9 after each step.
fn story(steps: &[(u64, Evidence)]) -> Vec<NodeStatus> {
    let mut members = Membership::new(ME, Config::default(), at(0), []);
    let mut seen = Vec::new();
    for (second, evidence) in steps {
        members.tick(at(*second), &mut Vec::new());
        members.handle(at(*second), evidence.clone(), &mut Vec::new());
        seen.push(members.node(node(9)).unwrap().status());
    }
    seen
}

use Evidence::{Goodbye, Linked, Unlinked};
use NodeStatus::{Alive, Left, Suspect, Unreachable};

#[test]
fn a_partitioned_node_becomes_suspect_then_unreachable_and_alive_after_the_heal() {
    let seen = story(&[
        (1, Linked(node(9))),
        (2, Unlinked(node(9))),
        (3, live(9)),
        (8, dead(9)),
        (99, Linked(node(9))),
    ]);
    assert_eq!(seen, [Alive, Suspect, Suspect, Unreachable, Alive]);
}

#[test]
fn without_gossip_timeouts_decide_the_status() {
    let mut members = Membership::new(ME, Config::default(), at(0), []);
    let mut out = Vec::new();
    members.handle(at(1), Linked(node(9)), &mut out);
    members.handle(at(2), Unlinked(node(9)), &mut out);
    assert_eq!(members.wake_at(), at(12));
    members.tick(at(11), &mut out);
    assert_eq!(members.node(node(9)).unwrap().status(), Suspect);
    members.tick(members.wake_at(), &mut out);
    assert_eq!(members.wake_at(), Time::NEVER);
    let changes: Vec<_> = out
        .iter()
        .map(|change| match change {
            MembershipChange::NodeStatus { from, to, .. } => (*from, *to),
            other => panic!("{other:?}"),
        })
        .collect();
    let expected = [(None, Alive), (Some(Alive), Suspect), (Some(Suspect), Unreachable)];
    assert_eq!(changes, expected);
}

#[test]
fn a_node_that_others_still_hear_is_alive_though_not_linked() {
    let seen = story(&[(1, Linked(node(9))), (2, Unlinked(node(9))), (10, live(9)), (40, live(9))]);
    assert_eq!(seen, [Alive, Suspect, Suspect, Alive]);
}

#[test]
fn a_departed_node_is_revived_by_rejoining_but_not_by_stale_gossip() {
    let seen =
        story(&[(1, Linked(node(9))), (2, Goodbye(node(9))), (3, live(9)), (4, Unlinked(node(9)))]);
    assert_eq!(seen, [Alive, Left, Left, Left]);
    let seen = story(&[(1, Goodbye(node(9))), (3, live(9)), (4, dead(9)), (9, live(9))]);
    assert_eq!(seen, [Left, Left, Left, Alive]);
    let seen = story(&[(1, Linked(node(9))), (2, Goodbye(node(9))), (3, Linked(node(9)))]);
    assert_eq!(seen, [Alive, Left, Alive]);
}

#[test]
fn a_node_that_responds_is_alive_whatever_others_report() {
    let seen = story(&[(1, Linked(node(9))), (2, dead(9)), (25, dead(9)), (300, dead(9))]);
    assert_eq!(seen, [Alive; 4]);
}

#[test]
fn this_node_is_always_alive_to_itself() {
    let mut members = Membership::new(ME, Config::default(), at(0), [node(9)]);
    let mut out = Vec::new();
    for evidence in [Unlinked(ME), Goodbye(ME), dead(5)] {
        members.handle(at(1), evidence, &mut out);
    }
    members.tick(at(100), &mut out);
    assert_eq!(members.node(ME).unwrap().status(), Alive);
    assert_eq!(members.node(node(9)).unwrap().status(), Unreachable);
    assert!(out.is_empty());
}

#[test]
fn only_newer_genuine_statements_are_taken() {
    let key = SigningKey::from_seed([2; 32]).unwrap();
    let id = NodeId::from_bytes(key.public());
    let statement =
        |sequence, text: &str| SignedStatement::sign(&key, "about", sequence, &text).unwrap();
    let mut members = Membership::new(ME, Config::default(), at(0), []);
    let mut out = Vec::new();
    let mut take = |statement: SignedStatement| {
        members.handle(at(1), Evidence::SignedStatement(Box::new(statement)), &mut out)
    };
    take(statement(2, "new"));
    take(statement(1, "old"));
    let mut forged = statement(3, "forged");
    forged.body.push(0);
    take(forged);
    assert_eq!(members.node(id).unwrap().statement::<String>("about").as_deref(), Some("new"));
    assert_eq!(members.node(id).unwrap().status(), Unreachable);
    let taken = out
        .iter()
        .filter(|change| matches!(change, MembershipChange::SignedStatement { .. }))
        .count();
    let refused = out
        .iter()
        .filter(|change| matches!(change, MembershipChange::StatementRefused { .. }))
        .count();
    assert_eq!((taken, refused), (1, 1));
}

#[test]
fn a_round_trip_ignores_single_delays_and_follows_a_lasting_change() {
    let mut members = Membership::new(ME, Config::default(), at(0), [node(9)]);
    for (millis, expected) in [(8, 8), (500, 8), (9, 8), (40, 9), (41, 9), (42, 40), (3, 3)] {
        let trip = Evidence::RoundTrip(node(9), Duration::from_millis(millis));
        members.handle(at(1), trip, &mut Vec::new());
        let known = members.node(node(9)).unwrap().round_trip();
        assert_eq!(known, Some(Duration::from_millis(expected)));
    }
}

fn live_one(node: NodeId) -> Evidence {
    Evidence::Gossip { live: [node].into(), dead: BTreeSet::new() }
}

fn dead_one(node: NodeId) -> Evidence {
    Evidence::Gossip { live: BTreeSet::new(), dead: [node].into() }
}

fn found(byte: u8, found: Probed) -> Evidence {
    Evidence::Probed(node(byte), found)
}

#[test]
fn a_node_is_alive_while_it_responds_through_a_relay() {
    let via = Probed::Via(node(8));
    let seen = story(&[
        (1, Linked(node(9))),
        (2, found(9, Probed::Silent)),
        (3, found(9, via)),
        (4, Unlinked(node(9))),
        (60, found(9, via)),
        (61, found(9, Probed::Silent)),
        (70, Linked(node(9))),
    ]);
    assert_eq!(seen, [Alive, Suspect, Alive, Alive, Alive, Unreachable, Alive]);
}

#[test]
fn a_probe_request_does_not_add_an_unknown_node() {
    let mut members = Membership::new(ME, Config::default(), at(0), []);
    let mut out = Vec::new();
    members.handle(at(1), found(9, Probed::Silent), &mut out);
    members.handle(at(1), Evidence::InboundHandshake(node(9)), &mut out);
    assert!(members.node(node(9)).is_none() && out.is_empty());
}

/// A node with a key, so that it can sign statements.
fn speaker(seed: u8) -> (SigningKey, NodeId) {
    let key = SigningKey::from_seed([seed; 32]).unwrap();
    let id = NodeId::from_bytes(key.public());
    (key, id)
}

fn says<T: serde::Serialize>(key: &SigningKey, topic: &str, sequence: u64, it: &T) -> Evidence {
    Evidence::SignedStatement(Box::new(SignedStatement::sign(key, topic, sequence, it).unwrap()))
}

#[test]
fn a_detour_uses_the_last_requester_or_else_the_nearest_connected_node() {
    let (near, near_id) = speaker(1);
    let (far, far_id) = speaker(2);
    let mut members = Membership::new(ME, Config::default(), at(0), [node(9), node(7)]);
    let mut out = Vec::new();
    let mut take = |members: &mut Membership, evidence| members.handle(at(1), evidence, &mut out);
    for id in [near_id, far_id, node(9)] {
        take(&mut members, Linked(id));
        take(&mut members, Evidence::RoundTrip(id, Duration::from_millis(1)));
    }
    assert!(members.detours().is_empty());
    let report = |rtt_millis| ReachReport::new([(node(9), reach::Seen::Direct { rtt_millis })]);
    take(&mut members, says(&near, reach::TOPIC, 1, &report(5)));
    take(&mut members, says(&far, reach::TOPIC, 1, &report(50)));
    assert!(members.detours().is_empty(), "who is linked is not gone around");
    // It falls silent, and nobody else has heard it: the connection is as good a guess as any.
    take(&mut members, found(9, Probed::Silent));
    assert!(members.detours().is_empty());
    take(&mut members, found(9, Probed::Via(far_id)));
    assert_eq!(members.detours(), [(node(9), far_id)].into());
    take(&mut members, Unlinked(node(9)));
    take(&mut members, found(9, Probed::Silent));
    assert_eq!(members.detours(), [(node(9), near_id)].into());
    let through = members.round_trip_through(near_id, node(9));
    assert_eq!(through, Some(Duration::from_millis(6)));
    // No node reports node 7, and a disconnected neighbour can't be a relay.
    take(&mut members, Unlinked(near_id));
    assert_eq!(members.detours(), [(node(9), far_id)].into());
    take(&mut members, Linked(node(9)));
    assert_eq!(members.detours(), BTreeMap::new());
    let seen = members.report(at(1), |_| true);
    assert!(seen.direct(node(9)).is_some());
    assert_eq!(seen.of(node(7)), Some(reach::Seen::Unreachable));
}

#[test]
fn a_one_way_partition_is_detected_by_unfinished_handshakes() {
    let mut members = Membership::new(ME, Config::default(), at(0), [node(9)]);
    members.handle(at(1), Evidence::InboundHandshake(node(9)), &mut Vec::new());
    assert!(members.is_one_way(at(2), node(9)));
    assert_eq!(members.report(at(2), |_| true).of(node(9)), Some(reach::Seen::OneWay));
    assert!(!members.is_one_way(at(99), node(9)));
    members.handle(at(100), Evidence::InboundHandshake(node(9)), &mut Vec::new());
    members.handle(at(101), Linked(node(9)), &mut Vec::new());
    members.handle(at(102), Unlinked(node(9)), &mut Vec::new());
    assert!(!members.is_one_way(at(102), node(9)));
}

#[test]
fn a_relayed_goodbye_holds_until_the_node_sends_a_later_statement() {
    let (key, id) = speaker(3);
    let mut members = Membership::new(ME, Config::default(), at(0), []);
    let mut take = |evidence| {
        members.handle(at(1), evidence, &mut Vec::new());
        members.node(id).unwrap().status()
    };
    take(says(&key, "about", 5, &"here"));
    assert_eq!(take(says(&key, LEFT, 6, &())), Left);
    assert_eq!(take(says(&key, "about", 5, &"stale")), Left);
    assert_eq!((take(dead_one(id)), take(live_one(id))), (Left, Left));
    // It came back, and is heard through others only.
    assert_eq!(take(says(&key, "about", 9, &"back")), Alive);
    assert_eq!(take(says(&key, LEFT, 6, &())), Alive);
    take(Linked(id));
    // While there is a connection, only what comes over it counts.
    assert_eq!(take(says(&key, LEFT, 10, &())), Alive);
    assert_eq!(take(Goodbye(id)), Left);
}

#[test]
fn an_invalid_report_is_refused() {
    let (key, id) = speaker(4);
    let mut members = Membership::new(ME, Config::default(), at(0), [id]);
    let mut out = Vec::new();
    members.handle(at(1), says(&key, reach::TOPIC, 1, &"nonsense"), &mut out);
    assert!(matches!(out.as_slice(), [MembershipChange::StatementRefused { .. }]));
    assert!(members.node(id).unwrap().report().is_none());
}

proptest! {
    #[test]
    fn no_evidence_removes_a_node_that_was_admitted(
        steps in prop::collection::vec((0u8..10, 0u8..30, 0u64..30), 0..200),
    ) {
        let mut members = Membership::new(ME, Config::default(), at(0), []);
        let (mut second, mut admitted) = (0, BTreeSet::new());
        let mut status: BTreeMap<NodeId, NodeStatus> = BTreeMap::new();
        for (what, id, later) in steps {
            second += later;
            let mut out = Vec::new();
            let evidence = match what {
                0 => {
                    admitted.insert(node(id));
                    Linked(node(id))
                }
                1 => Unlinked(node(id)),
                2 => live(id),
                3 => dead(id),
                4 => Goodbye(node(id)),
                5 => found(id, Probed::Silent),
                6 => found(id, Probed::Direct),
                7 => found(id, Probed::Via(node(later as u8))),
                8 => Evidence::InboundHandshake(node(id)),
                _ => Evidence::RoundTrip(node(id), Duration::from_millis(later)),
            };
            members.tick(at(second), &mut out);
            members.handle(at(second), evidence, &mut out);
            for change in out {
                if let MembershipChange::NodeStatus { node, from, to } = change {
                    prop_assert_eq!(status.insert(node, to), from, "changes make a chain");
                }
            }
        }
        for id in admitted {
            prop_assert!(members.node(id).is_some());
        }
        for member in members.nodes().filter(|member| member.id() != ME) {
            prop_assert_eq!(status.get(&member.id()), Some(&member.status()));
        }
    }
}

#[test]
fn second_hand_reports_are_bounded() {
    let mut members = Membership::new(ME, Config::default(), at(0), [node(9)]);
    for nth in 0..3000u32 {
        let mut bytes = [1; 32];
        bytes[..4].copy_from_slice(&nth.to_be_bytes());
        let live = [NodeId::from_bytes(bytes)].into();
        let evidence = Evidence::Gossip { live, dead: BTreeSet::new() };
        members.handle(at(1), evidence, &mut Vec::new());
    }
    assert!(members.nodes().count() <= MAX_HINTED + 2);
    assert!(members.node(node(9)).is_some());
}
