mod draining;
mod gossip;
mod offline;
mod overload;

use std::collections::BTreeSet;

use proptest::prelude::*;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use wattle_contracts::control::{HolePunch, PeerHint, Probe};

use super::*;
use crate::redial::{DialTarget, HintSource};

/// A driver over whose connections nobody calls.
struct Idle;

impl Host<u64> for Idle {
    fn is_idle(&self, _: u64) -> bool {
        true
    }

    fn accepts_calls(&self, _: u64) -> bool {
        true
    }

    fn ask_to_drain(&self, _: u64) {}

    fn stop_calls(&self, _: u64) {}

    fn close_if_idle(&self, _: u64) -> bool {
        true
    }

    fn is_member(&self, _: NodeId) -> bool {
        true
    }

    fn may_write_records(&self) -> bool {
        true
    }
}

fn id(byte: u8) -> NodeId {
    NodeId::from_bytes([byte; 32])
}

fn address(byte: u8) -> String {
    format!("at {byte}")
}

fn node(byte: u8) -> MeshNode<u64> {
    let config = Config {
        id: id(byte),
        cell: CellName::default(),
        keep_alive: KeepAliveConfig {
            interval: Duration::from_millis(1500),
            idle_timeout: Duration::from_secs(5),
        },
        settle_time: Duration::from_secs(5),
        peer_exchange_interval: Duration::from_secs(30),
        punches_holes: true,
    };
    MeshNode::new(config, Time::ZERO, &[])
}

fn outputs(node: &mut MeshNode<u64>) -> Vec<Output<u64>> {
    std::iter::from_fn(|| node.poll_output()).collect()
}

fn connect(node: &mut MeshNode<u64>, now: Time, connection: u64, peer: u8) {
    let peer = (id(peer), &CellName::default(), address(peer));
    node.handle_connected(now, connection, peer, None);
    node.handle_usable(now, connection, &Idle);
}

#[test]
fn a_new_peer_learns_of_the_others_and_they_learn_when_it_leaves() {
    let (mut a, mut rng) = (node(1), SmallRng::seed_from_u64(1));
    let now = Time::since_start(Duration::from_secs(1));
    a.add_hint(now, DialTarget::Node(id(2)), [address(2)], HintSource::Mdns);
    a.dial_due(now, &mut rng);
    let dialled = outputs(&mut a).into_iter().find_map(|output| match output {
        Output::Dial(dial) => Some(dial),
        _ => None,
    });
    assert_eq!(
        dialled,
        Some(Dial { target: DialTarget::Node(id(2)), addresses: vec![address(2)] })
    );
    let target = DialTarget::Node(id(2));
    let dialled = Dialled { target: Some(&target), address: &address(2) };
    a.handle_connected(now, 7, (id(2), &CellName::default(), address(2)), Some(dialled));
    assert!(!a.is_connected(id(2)), "it can't be talked to yet");
    a.handle_usable(now, 7, &Idle);
    assert_eq!(a.route(id(2)), Some(Route { connection: 7, is_relayed: false }));
    outputs(&mut a);

    connect(&mut a, now, 8, 3);
    let told = |outputs: Vec<Output<u64>>, peer: u8| {
        let mut messages = outputs.into_iter().filter_map(|output| match output {
            Output::Send { to, message } if to == id(peer) => Some(message),
            _ => None,
        });
        messages.next()
    };
    let hint = PeerHint { node: id(2), addresses: vec![address(2)] };
    assert_eq!(told(outputs(&mut a), 3), Some(Control::Peers(vec![hint])));
}

#[derive(Debug, Clone)]
enum Input {
    Hint(u8),
    Connected(u8),
    Disconnected(u8),
    Closing(u8),
    Pong(u8),
    Gossip(BTreeSet<u8>, BTreeSet<u8>),
    Ping(u8),
    HolePunch(u8, u8),
    DialFailed(u8),
    UnfinishedHandshake(u8),
}

fn input() -> impl Strategy<Value = Input> {
    let peer = || 2u8..8;
    let peers = || prop::collection::btree_set(2u8..8, 0..4);
    prop_oneof![
        peer().prop_map(Input::Hint),
        peer().prop_map(Input::Connected),
        peer().prop_map(Input::Disconnected),
        peer().prop_map(Input::Closing),
        peer().prop_map(Input::Pong),
        (peers(), peers()).prop_map(|(live, dead)| Input::Gossip(live, dead)),
        peer().prop_map(Input::Ping),
        (peer(), peer()).prop_map(|(by, node)| Input::HolePunch(by, node)),
        peer().prop_map(Input::DialFailed),
        peer().prop_map(Input::UnfinishedHandshake),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    /// The simulator relies on this, since it skips the timeouts at which there is nothing to do.
    #[test]
    fn before_its_deadline_a_node_has_nothing_to_do(
        steps in prop::collection::vec((input(), 1u64..5_000_000), 1..40),
    ) {
        let (mut node, mut rng) = (node(1), SmallRng::seed_from_u64(7));
        node.start_gossip(Time::ZERO, Duration::from_millis(500));
        let wall = |now: Time| UnixMillis(u64::try_from(now.elapsed().as_millis()).unwrap());
        let (mut now, mut next_connection) = (Time::ZERO, 0);
        for (input, micros) in steps {
            match input {
                Input::Hint(peer) => {
                    node.add_hint(now, DialTarget::Node(id(peer)), [address(peer)], HintSource::Told);
                }
                Input::Connected(peer) => {
                    next_connection += 1;
                    connect(&mut node, now, next_connection, peer);
                }
                Input::Disconnected(peer) => {
                    for connection in node.connections_to(id(peer)) {
                        node.handle_disconnected(now, connection, &mut rng, &Idle);
                    }
                }
                Input::Closing(peer) => {
                    for connection in node.connections_to(id(peer)) {
                        node.handle_closing(now, connection, &Idle);
                    }
                }
                Input::Pong(peer) => {
                    for connection in node.connections_to(id(peer)) {
                        node.handle_received(now, connection, 60, Duration::from_millis(1));
                    }
                }
                Input::Gossip(live, dead) => {
                    let ids = |set: BTreeSet<u8>| set.into_iter().map(id).collect();
                    node.handle_verdicts(now, ids(live), ids(dead));
                }
                Input::Ping(peer) => {
                    for connection in node.connections_to(id(peer)) {
node.handle_probe(now, connection, Probe::Ping { nonce: 1 }, &mut rng);
}
                }
                Input::HolePunch(by, other) => {
                    let ask = HolePunch::Ask { node: id(other) };
                    node.handle_hole_punch(now, id(by), ask, &mut rng);
                }
                Input::DialFailed(peer) => {
                    node.handle_dial_failed(now, &DialTarget::Node(id(peer)), &mut rng);
                }
                Input::UnfinishedHandshake(peer) => {
                    node.handle_unfinished_handshake(now, id(peer));
                }
            }
            let until = now.plus(Duration::from_micros(micros));
            while now < until {
                outputs(&mut node);
                let due = node.next_deadline();
                let early = Time::since_start((due.elapsed() / 2 + now.elapsed() / 2).min(until.elapsed()));
                if now < early && early < due {
                    node.handle_timeout(early, wall(early), &mut rng, &Idle);
                    prop_assert!(!node.has_output(), "at {early:?}, before {due:?}");
                }
                now = due.max(now.plus(Duration::from_millis(200))).min(until);
                node.handle_timeout(now, wall(now), &mut rng, &Idle);
            }
        }
    }
}
