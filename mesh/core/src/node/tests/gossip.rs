use wattle_contracts::key::SigningKey;
use wattle_contracts::signed_statement::SignedStatement;
use wattle_contracts::wire::RELEASE_0_3;

use super::*;
use crate::statement::{About, AboutStatement, Topic};
use crate::versions::Versions;

const ROUND: Duration = Duration::from_millis(500);

fn about(key: &SigningKey, sequence: u64, version: &str) -> SignedStatement {
    let mut about = About { version: version.into(), ..About::default() };
    if version == "0.3.0" {
        Versions::announce(&mut about.labels, RELEASE_0_3);
    }
    let statement = AboutStatement { about, addresses: Vec::new() };
    SignedStatement::sign(key, "about", sequence, &statement).unwrap()
}

/// A gossiping node, and the key of its only peer.
fn pair() -> (MeshNode<u64>, SigningKey, NodeId) {
    let (mut node, key) = (node(1), SigningKey::from_seed([2; 32]).unwrap());
    let peer = NodeId::from_bytes(key.public());
    node.start_gossip(Time::ZERO, ROUND);
    node.handle_connected(Time::ZERO, 1, (peer, &CellName::default(), address(2)), None);
    node.handle_usable(Time::ZERO, 1, &Idle);
    (node, key, peer)
}

#[test]
fn a_node_gossips_in_every_round_only_while_a_neighbour_runs_an_older_release() {
    for (version, expected) in [("0.2.0", 200..=200), ("0.3.0", 4..=14)] {
        let ((mut node, key, peer), mut rng) = (pair(), SmallRng::seed_from_u64(1));
        node.handle_pushed(Time::ZERO, peer, vec![about(&key, 1, version)], &mut rng);
        let mut exchanges = |rounds: std::ops::Range<u32>| {
            rounds.for_each(|round| node.check_gossip(Time::ZERO.plus(ROUND * round), &mut rng));
            outputs(&mut node).iter().filter(|output| matches!(output, Output::Gossip(_))).count()
        };
        exchanges(0..20);
        let count = exchanges(20..220);
        assert!(expected.contains(&count), "{count} with {version}");
    }
}

#[test]
fn a_peer_that_pushes_an_outdated_statement_gets_the_later_one_back() {
    let ((mut node, key, peer), mut rng) = (pair(), SmallRng::seed_from_u64(1));
    let later = about(&key, 9, "0.3.0");
    for statement in [later.clone(), about(&key, 1, "0.3.0")] {
        outputs(&mut node);
        node.handle_pushed(Time::ZERO, peer, vec![statement], &mut rng);
    }
    let returned = Control::Goodbye(Box::new(later));
    let is_returned = |output: &Output<u64>| matches!(output, Output::Send { message, .. } if *message == returned);
    assert!(outputs(&mut node).iter().any(is_returned));
}

#[test]
fn each_exchange_repeats_the_notes_on_timers() {
    let (mut node, key, peer) = pair();
    let mut rng = SmallRng::seed_from_u64(1);
    node.handle_pushed(Time::ZERO, peer, vec![about(&key, 1, "0.3.0")], &mut rng);
    let author = SigningKey::from_seed([3; 32]).unwrap();
    let notes = crate::timers::TimerNotes::default();
    let notes = SignedStatement::sign(&author, Topic::Timers.name(), 1, &notes).unwrap();
    node.handle_pushed(Time::ZERO, peer, vec![notes.clone()], &mut rng);
    node.check_gossip(Time::ZERO, &mut rng);
    outputs(&mut node);

    node.check_gossip(Time::ZERO.plus(ROUND), &mut rng);
    let repeated = Control::Statements(vec![notes]);
    let is_repeated = |output: &Output<u64>| matches!(output, Output::Send { to, message } if *to == peer && *message == repeated);
    assert!(outputs(&mut node).iter().any(is_repeated));
}
