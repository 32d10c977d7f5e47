//! Discovery of nodes on one machine, without multicast.

use std::time::{Duration, Instant};

use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up, ports};

/// Timeout for a node to rejoin or be discovered. The target is ten seconds, but here it includes starting the
/// nodes and a process per check, on a machine that is busy with other tests.
const SOON: Duration = PATIENCE;

async fn three(mesh: &TestMesh) -> [TestNode; 3] {
    let begun = Instant::now();
    let nodes = Up::start_all(["a", "b", "c"].map(|name| mesh.node(name))).await;
    meet(&nodes.each_ref(), rest(begun)).await;
    nodes
}

/// The remainder of [`SOON`].
fn rest(begun: Instant) -> Duration {
    SOON.saturating_sub(begun.elapsed())
}

#[tokio::test]
async fn three_nodes_find_each_other_without_addresses_and_one_that_was_killed_comes_back() {
    let mesh = TestMesh::new().await;
    let [a, mut b, c] = three(&mesh).await;
    let id = b.id().to_owned();
    // It discovered some peers, and others discovered it.
    let seen = a.nodes().await;
    let found_by = |node: &TestNode| seen.get(node.id()).unwrap().found_by.clone();
    for way in [found_by(&b), found_by(&c)] {
        assert!(["host-directory", "knocked", "peer"].contains(&&*way), "{seen:#?}");
    }

    b.kill();
    for other in [&a, &c] {
        eventually("the others notice", PATIENCE, async || {
            let nodes = other.nodes().await;
            holds(!nodes.get(&id).is_some_and(|node| node.connected), nodes)
        })
        .await;
    }
    // It rejoins from its data folder alone, with its old name and labels, and not as a fourth node.
    let begun = Instant::now();
    b.restart_without_flags().await;
    assert_eq!(b.id(), id);
    let everybody = [&a, &b, &c];
    for node in everybody {
        eventually("all are connected again", rest(begun), async || {
            let nodes = node.nodes().await;
            let up = |other: &&TestNode| {
                let seen = nodes.get(other.id());
                seen.is_some_and(|seen| {
                    let connected = seen.connected || seen.is_self;
                    seen.status == "alive" && connected && !seen.labels.is_empty()
                })
            };
            holds(nodes.nodes.len() == 3 && everybody.iter().all(up), nodes)
        })
        .await;
    }
}

#[tokio::test]
async fn a_node_that_stops_is_seen_to_have_left_at_once() {
    let mesh = TestMesh::new().await;
    let [a, mut b, c] = three(&mesh).await;
    let status = b.stop(PATIENCE).await;
    assert_eq!(status.code(), Some(0), "{status}");
    for other in [&a, &c] {
        eventually("it has left", PATIENCE, async || {
            let nodes = other.nodes().await;
            holds(nodes.status(b.id()) == "left", nodes)
        })
        .await;
    }
    // Gossip does not bring it back.
    for _ in 0..10 {
        for other in [&a, &c] {
            assert_eq!(other.nodes().await.status(b.id()), "left");
        }
    }
    b.restart().await;
    meet(&[&a, &b, &c], SOON).await;
}

#[tokio::test]
async fn one_address_to_join_at_is_enough_and_is_not_needed_again() {
    let mesh = TestMesh::new().await;
    let alone = ["--no-mdns", "--host-directory", "off"];
    let first = ports::udp();
    let join = first.to_string();
    let a = mesh.node("a").discovery(alone).listen(first);
    let begun = Instant::now();
    let joining = alone.into_iter().chain(["--join", &join]);
    let b = mesh.node("b").discovery(joining.clone());
    let c = mesh.node("c").discovery(joining);
    let [a, b, mut c] = Up::start_all([a, b, c]).await;
    meet(&[&a, &b, &c], rest(begun)).await;
    assert_eq!(b.nodes().await.get(a.id()).unwrap().found_by, "join");

    // The node remembers its peers, even when its initial contact is gone.
    c.has_saved(&a).await;
    c.kill();
    c.discover(alone.into_iter().chain(["--join", "off"]));
    let begun = Instant::now();
    c.restart().await;
    meet(&[&a, &b, &c], rest(begun)).await;
}

#[tokio::test]
async fn a_node_can_join_before_there_is_anybody_to_join() {
    let mesh = TestMesh::new().await;
    let alone = ["--no-mdns", "--host-directory", "off"];
    let address = ports::udp();
    let join = address.to_string();
    let early = mesh.node("early").discovery(alone.into_iter().chain(["--join", &join]));
    let early = early.start().await;
    assert_eq!(early.nodes().await.nodes.len(), 1);
    let late = mesh.node("late").discovery(alone).listen(address).start().await;
    meet(&[&early, &late], SOON).await;
}
