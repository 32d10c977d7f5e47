use std::time::Duration;

use chitchat::{ChitchatMessage, DeletionStatus, VersionedValue};
use proptest::prelude::*;
use wattle_contracts::id::NodeId;
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_net::gossip::{chitchat_config, synthetic};

use super::*;
use crate::rng::Seeded;
use crate::simulated_mesh::gossip::chitchat::server::Server;

const ROUND: Duration = Duration::from_millis(500);

fn node(number: u8) -> NodeId {
    NodeId::from_bytes([number; 32])
}

fn server(number: u8) -> Server {
    let config = chitchat_config(node(number), "sim", UnixMillis(1), ROUND);
    Server::start(config, vec![("about".into(), "x".into())]).unwrap()
}

/// A server that knows `nodes` nodes, each with an incompressible value of `bytes` bytes.
fn knowing(nodes: u8, bytes: usize) -> Server {
    let server = server(200);
    for number in 0..nodes {
        let id = ChitchatId::new(node(number).to_string(), 1, synthetic(node(number)));
        let mut rng = Seeded::new(u64::from(number));
        let text: String = (0..bytes).map(|_| char::from(rng.random_range(b'!'..=b'~'))).collect();
        let value = VersionedValue { value: text, version: 1, status: DeletionStatus::Set };
        server
            .with(|c| c.reset_node_state_if_update(&id, [("k".into(), value)].into_iter(), 1, 0))
            .unwrap();
    }
    server
}

fn read(bytes: &[u8]) -> ChitchatMessage {
    ChitchatMessage::deserialize(&mut &*bytes).unwrap()
}

/// The reply of a populated server to an empty one, and the number of nodes in its digest.
fn answer(nodes: u8, bytes: usize, seed: u64) -> (Vec<u8>, usize) {
    let (mut knows, mut asks) = (knowing(nodes, bytes), server(201));
    let now = Duration::from_millis(100);
    let syn = asks.greet(now, synthetic(node(200))).unwrap().remove(0);
    let mut rng = Seeded::new(seed);
    let syn = knows.with(|c| fit(syn, c, &mut rng)).unwrap().unwrap();
    let answer = knows.receive(now, synthetic(node(201)), read(&syn)).unwrap().remove(0);
    let straight = straighten(answer).unwrap();
    asks.receive(now, synthetic(node(200)), read(&straight)).unwrap();
    let known = |c: &mut Chitchat| c.node_states().values().filter(|s| s.max_version() > 0).count();
    (straight, asks.with(known).unwrap())
}

#[test]
fn the_randomness_of_chitchat_does_not_affect_a_message_that_fits() {
    let (one, known) = answer(30, 200, 1);
    // All thirty, the server's own node, and the requester.
    assert_eq!(known, 32);
    for _ in 0..5 {
        assert_eq!(answer(30, 200, 1).0, one);
    }
}

#[test]
fn the_seed_selects_the_part_of_an_oversized_message_that_is_sent() {
    let (one, known) = answer(40, 4000, 1);
    assert!((12..20).contains(&known), "{known}");
    for _ in 0..5 {
        assert_eq!(answer(40, 4000, 1).0, one);
    }
    assert_ne!(answer(40, 4000, 2).0, one);
}

#[test]
fn a_single_oversized_node_is_not_omitted() {
    let (answer, known) = answer(1, 60_000, 1);
    assert!(answer.len() < MAX_MESSAGE && known >= 2);
}

#[test]
fn a_message_that_is_in_order_is_left_as_chitchat_made_it() {
    let mut asks = server(201);
    let syn = asks.greet(Duration::from_millis(1), synthetic(node(1))).unwrap().remove(0);
    assert_eq!(straighten(syn.clone()).unwrap(), syn);
}

#[test]
fn a_decompressed_message_means_the_same() {
    let (compressed, _) = answer(30, 200, 1);
    let plain = decompressed(&compressed).unwrap();
    assert!(plain.len() > compressed.len());
    let operations = |message: &[u8]| unpack(split_delta(message).unwrap().unwrap().1).unwrap();
    assert_eq!(operations(&plain), operations(&compressed));
    read(&plain);
}

proptest! {
    #[test]
    fn arbitrary_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..200), kind in 0u8..4) {
        let message = [&[0x53, 0xb0, 0, kind], bytes.as_slice()].concat();
        let _ = straighten(message.clone());
        let _ = decompressed(&message);
        let server = server(1);
        let _ = server.with(|c| fit(message, c, &mut Seeded::new(1)));
    }
}
