//! Calls between two nodes that don't reach each other, through one that reaches both.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use wattle_contracts::call::{CallProof, ErrorKind, Relay};
use wattle_contracts::id::NodeId;
use wattle_contracts::key::SigningKey;
use wattle_mesh_net::{FetchError, NodeStatus, WallClock};

use crate::artifacts::Download;
use crate::common::raw::Raw;
use crate::common::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_goes_through_a_common_neighbour_who_vouches_for_its_caller() {
    let world = World::new();
    let service = Arc::<Echo>::default();
    let [one, two, middle] = chain(&world, service.clone()).await;
    let to = two.node_id();
    assert!(!one.view().node(to).unwrap().connected);
    let reply = one.call(to, header("echo"), "hello".into(), None).await.unwrap();
    assert_eq!(reply.payload, "hello");
    // The connection identifies the relay to the callee, and the signature identifies the caller.
    let who = one.call(to, header("who"), Bytes::new(), None).await.unwrap();
    assert_eq!(who.payload, middle.node_id().to_string());
    assert_eq!(service.path.lock().unwrap().as_slice(), [one.node_id()]);
    assert_eq!(one.metrics().calls_detoured, 2);
    assert_eq!(middle.metrics().calls_relayed, 2);
    // The relay was not the callee of either call.
    eventually("both are counted", || two.metrics().calls_in.succeeded == 2).await;

    let error = one.call(to, header("trap"), Bytes::new(), None).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Trapped);
    let late = within("hang", Duration::from_millis(200));
    let error = one.call(to, late, Bytes::new(), None).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Deadline);
    service.hanging.subscribe().wait_for(|count| *count == 0).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bodies_stream_through_and_a_caller_that_gives_up_stops_the_work_at_the_far_end() {
    const BIG: usize = 3 * 1024 * 1024;
    let world = World::new();
    let service = Arc::<Echo>::default();
    let [one, two, _middle] = chain(&world, service.clone()).await;
    let to = two.node_id();
    let reply = one.call(to, header("echo"), "p".into(), Some(body(BIG))).await.unwrap();
    assert_eq!(reply.body.unwrap().collect(BIG).await.unwrap().len(), BIG);

    let mut hanging = service.hanging.subscribe();
    let call = {
        let one = one.clone();
        tokio::spawn(async move { one.call(to, header("hang"), Bytes::new(), None).await })
    };
    hanging.wait_for(|count| *count == 1).await.unwrap();
    call.abort();
    let stopped = tokio::time::timeout(PATIENCE, hanging.wait_for(|count| *count == 0)).await;
    stopped.expect("the callee went on").unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_gets_an_error_when_its_relay_goes_down() {
    let world = World::new();
    let service = Arc::<Echo>::default();
    let [one, two, middle] = chain(&world, service.clone()).await;
    let to = two.node_id();
    let call = {
        let one = one.clone();
        tokio::spawn(async move { one.call(to, header("hang"), Bytes::new(), None).await })
    };
    service.hanging.subscribe().wait_for(|count| *count == 1).await.unwrap();
    drop(middle);
    let error = tokio::time::timeout(PATIENCE, call).await.unwrap().unwrap().unwrap_err();
    assert_eq!(error.kind, ErrorKind::Unreachable, "{error}");
    service.hanging.subscribe().wait_for(|count| *count == 0).await.unwrap();
    until(&one, "nobody is between", |view| view.node(to).is_some_and(|n| n.via.is_none())).await;
    let error = one.call(to, header("echo"), Bytes::new(), None).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Unreachable, "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_that_a_relay_cannot_pass_to_a_draining_node_is_unprocessed() {
    let world = World::new();
    let service = Arc::<Echo>::default();
    let [one, two, _middle] = chain(&world, service.clone()).await;
    let to = two.node_id();
    // This call keeps the node draining.
    let call = {
        let one = one.clone();
        tokio::spawn(async move { one.call(to, header("hang"), Bytes::new(), None).await })
    };
    service.hanging.subscribe().wait_for(|count| *count == 1).await.unwrap();
    let leaving = tokio::spawn(async move { two.leave(PATIENCE).await });

    let refused = async {
        loop {
            if let Err(error) = one.call(to, header("echo"), Bytes::new(), None).await {
                return error;
            }
        }
    };
    let error = tokio::time::timeout(PATIENCE, refused).await.expect("it takes new calls");
    assert!(error.is_unprocessed() && error.kind == ErrorKind::Unreachable, "{error}");
    call.abort();
    leaving.await.unwrap();
}

/// A peer sends calls with relay paths that no honest node creates.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_that_loops_or_exceeds_the_hop_limit_is_not_relayed() {
    let world = World::new();
    let (one, two, _) = pair(&world).await;
    let (me, to) = (one.node_id(), two.node_id());
    let ask = async |relay: Relay| {
        let mut header = header("echo");
        header.relay = Some(Box::new(relay));
        one.call(to, header, Bytes::new(), None).await.unwrap_err().kind
    };
    let elsewhere = NodeId::from_bytes([9; 32]);
    let now = WallClock::default().now().0;
    let member = Raw::admitted(8, &two, certificate(&world.authority, Raw::id(8), now, None)).await;
    let relay = |path: &[_]| Relay { to: elsewhere, call: 1, path: path.to_vec(), proof: None };
    assert_eq!(ask(relay(&[])).await, ErrorKind::Unreachable);
    assert_eq!(ask(relay(&[me])).await, ErrorKind::NotAllowed);
    assert_eq!(ask(relay(&[member.node; Relay::MAX])).await, ErrorKind::NotAllowed);
    // Back to where it came from.
    let back = Relay { to: me, call: 1, path: Vec::new(), proof: None };
    assert_eq!(ask(back).await, ErrorKind::NotAllowed);
    assert_eq!(two.metrics().relays_refused, 4);
}

/// The node that admitted it writes its membership record, which may arrive after its first call.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_call_of_a_newcomer_waits_a_moment_until_it_is_known_here() {
    let world = World::new();
    let (friend, two, service) = pair(&world).await;
    let key = SigningKey::from_seed([9; 32]).unwrap();
    let (newcomer, to) = (NodeId::from_bytes(key.public()), two.node_id());
    let bring = async |path: Vec<NodeId>| {
        let (relay, now) = (Relay { to, call: 1, path, proof: None }, WallClock::default().now());
        let proof = CallProof::sign(&key, 1, now, &relay, &header("echo").route, b"a").unwrap();
        let mut header = header("echo");
        header.relay = Some(Box::new(Relay { proof: Some(Box::new(proof)), ..relay }));
        friend.call(to, header, "a".into(), None).await
    };
    let called = bring(vec![newcomer]);
    let comes = async {
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        let now = WallClock::default().now().0;
        Raw::admitted(9, &two, certificate(&world.authority, newcomer, now, None)).await
    };
    let (called, _newcomer) = tokio::join!(called, comes);
    called.unwrap();
    assert_eq!(service.calls.load(std::sync::atomic::Ordering::Relaxed), 1);
    let error = bring(vec![newcomer; Relay::MAX + 1]).await.unwrap_err();
    assert!(error.message.contains("more than"), "{error}");
}

/// A member forwards calls in the name of another: without its signature, with its own, with the
/// signature of another call, and with one that has been here already.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_calls_in_the_name_of_another() {
    let world = World::new();
    let (liar, two, service) = pair(&world).await;
    let (victim_key, liar_key) =
        (SigningKey::from_seed([9; 32]).unwrap(), SigningKey::from_seed([1; 32]).unwrap());
    let victim = NodeId::from_bytes(victim_key.public());
    let to = two.node_id();
    let route = header("echo").route;
    let plain = |call| Relay { to, call, path: vec![victim], proof: None };
    let sign = |key: &SigningKey, call, payload: &[u8]| {
        let (relay, now) = (plain(call), WallClock::default().now());
        let proof = CallProof::sign(key, 1, now, &relay, &route, payload).unwrap();
        Relay { proof: Some(Box::new(proof)), ..relay }
    };
    let bring = async |relay: Relay, payload: &'static str| {
        let mut header = header("echo");
        header.relay = Some(Box::new(relay));
        liar.call(to, header, payload.into(), None).await
    };
    let forged = [
        (plain(1), "a"),
        (sign(&liar_key, 1, b"a"), "a"),
        (sign(&victim_key, 1, b"a"), "b"),
        (Relay { call: 2, ..sign(&victim_key, 1, b"a") }, "a"),
    ];
    // That node was never admitted, so its calls are refused whatever it signs.
    let error = bring(sign(&victim_key, 1, b"a"), "a").await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::NotAllowed, "{error}");
    assert!(error.message.contains("not a known member of this mesh"), "{error}");
    let now = WallClock::default().now().0;
    let _in = Raw::admitted(9, &two, certificate(&world.authority, victim, now, None)).await;
    for (relay, payload) in forged {
        let error = bring(relay, payload).await.unwrap_err();
        assert_eq!(error.kind, ErrorKind::NotAllowed, "{error}");
        assert!(error.message.contains("rule: speaker"), "{error}");
    }
    // A call that the other node did sign is accepted through any relay, but only once.
    let own = sign(&victim_key, 1, b"a");
    bring(own.clone(), "a").await.unwrap();
    assert_eq!(service.path.lock().unwrap().as_slice(), [victim]);
    let error = bring(own, "a").await.unwrap_err();
    assert!(error.message.contains("already received"), "{error}");
    assert_eq!(two.metrics().calls_forged, 5);
    assert_eq!(service.calls.load(std::sync::atomic::Ordering::Relaxed), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_leaves_right_after_joining_is_seen_as_left_by_all() {
    let world = World::new();
    let [one, two, middle] = chain(&world, Arc::<Echo>::default()).await;
    // Its peer receives the leave message, and relays it to the unconnected node.
    two.leave(Duration::from_secs(1)).await;
    for mesh in [&middle, &one] {
        until_standing(mesh, two.node_id(), NodeStatus::Left).await;
    }
    // Repeatedly, as soon as the connection is established or even earlier.
    let brief = start(world.joining(7, &middle)).await;
    let id = brief.node_id();
    until(&middle, "it came", |view| view.node(id).is_some()).await;
    brief.leave(Duration::from_secs(1)).await;
    for mesh in [&middle, &one] {
        until_standing(mesh, id, NodeStatus::Left).await;
    }
    // And it may come back.
    let back = start(world.joining(7, &middle)).await;
    for mesh in [&middle, &one] {
        until_standing(mesh, back.node_id(), NodeStatus::Alive).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_relay_forwards_an_artifact_without_storing_it_and_cannot_forge_it() {
    let world = World::new();
    let service = Arc::<Echo>::default();
    let [one, two, middle] = chain(&world, service.clone()).await;
    let bytes: Bytes = (0..3 * 1024 * 1024).map(|at| (at / 7) as u8).collect();
    let digest = wattle_contracts::id::Digest::of(&bytes);
    let file = Download::of(digest);
    let fetch = async || file.fetch(&one, &two).await;
    assert!(matches!(fetch().await, Err(FetchError::NotFound { .. })));
    service.artifacts.lock().unwrap().insert(digest, bytes.clone());
    assert!(fetch().await.unwrap() == bytes);
    eventually("it is counted", || middle.metrics().artifacts_relayed == 1).await;
    service.forged.lock().unwrap().insert(digest, Bytes::from(vec![0; 1000]));
    assert!(matches!(Download::of(digest).fetch(&one, &two).await, Err(FetchError::Wrong { .. })));
}
