//! A node's statements reach every other node.

use wattle_contracts::id::Digest;
use wattle_contracts::record::Hlc;
use wattle_mesh_net::{About, Declaration, Load, Mesh, Runs, SayError, View};

use crate::common::*;

fn runs(component: &str) -> Runs {
    let declaration = Declaration { app: Hlc { millis: 1, counter: 2 }, config: 3 };
    Runs {
        components: [(component.parse().unwrap(), declaration)].into(),
        artifacts: vec![Digest::of(b"wasm")],
        ..Runs::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_receives_the_statement_of_every_node() {
    let world = World::new();
    let hub = start(world.config(1)).await;
    let mut meshes = vec![hub.clone()];
    for number in 2..=5 {
        meshes.push(start(world.joining(number, &hub)).await);
    }
    for (nth, mesh) in meshes.iter().enumerate() {
        let labels = [("nth".to_owned(), nth.to_string())].into();
        let about = About { labels, version: "1.0".into(), http: Some("127.0.0.1:80".into()) };
        mesh.say_about(about).unwrap();
        mesh.say_runs(&runs(&format!("shop/c{nth}"))).unwrap();
        mesh.say_load(&Load { busy: nth as u32, ..Load::default() }).unwrap();
    }
    for mesh in &meshes {
        for (nth, other) in meshes.iter().enumerate() {
            until(mesh, "all is known", |view| {
                view.node(other.node_id()).is_some_and(|node| {
                    node.about.labels.get("nth") == Some(&nth.to_string())
                        && node.runs == runs(&format!("shop/c{nth}"))
                        && node.load.busy == nth as u32
                })
            })
            .await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_statements_of_a_restarted_node_are_accepted_again() {
    let world = World::new();
    let two = start(world.config(2)).await;
    let one = start(world.joining(1, &two)).await;
    one.say_load(&Load { busy: 7, ..Load::default() }).unwrap();
    let id = one.node_id();
    let busy = |mesh: &Mesh| mesh.view().node(id).map(|node| node.load.busy);
    until(&two, "heard", |_| busy(&two) == Some(7)).await;
    drop(one);
    let one = start(world.joining(1, &two)).await;
    one.say_load(&Load { busy: 8, ..Load::default() }).unwrap();
    until(&two, "heard again", |view| view.node(id).is_some_and(|node| node.load.busy == 8)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_oversized_statement_is_an_error() {
    let world = World::new();
    let one = start(world.config(1)).await;
    let artifacts = (0..10_000u32).map(|nth| Digest::of(&nth.to_le_bytes())).collect();
    let said = one.say_runs(&Runs { artifacts, ..Runs::default() });
    assert!(matches!(said, Err(SayError::TooLong { .. })));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_nodes_with_one_key_are_noticed_by_both_and_by_their_peers_until_one_stops() {
    let world = World::new();
    let hub = start(world.config(1)).await;
    let one = start(world.joining(2, &hub)).await;
    let copy = start(world.joining(2, &hub)).await;
    let id = one.node_id();
    let is_told = |view: &View| view.node(id).is_some_and(|node| node.duplicate_key);
    for mesh in [&hub, &one, &copy] {
        until(mesh, "two nodes have one key", is_told).await;
    }
    assert!(!hub.view().node(hub.node_id()).unwrap().duplicate_key);
    drop(copy);
    for mesh in [&hub, &one] {
        until(mesh, "one node has one key", |view| !is_told(view)).await;
    }
}
