//! Two cells: gossip stays within each, records and calls cross.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{App, Hardening, MemberBinding, RecordBody, RecordKey};
use wattle_contracts::wire;
use wattle_mesh_core::cells::ranked;
use wattle_mesh_net::{Load, Mesh, MeshConfig, NodeStatus, NodeView, Runs, View};

use crate::common::*;

fn id(number: u8) -> NodeId {
    NodeId::from_bytes(SigningKey::from_seed([number; 32]).unwrap().public())
}

fn in_cell(mut config: MeshConfig, cell: &str) -> MeshConfig {
    config.about.labels.insert("cell".into(), cell.into());
    config
}

/// Three nodes in each of two cells, by rank in their cell, and the service that all share.
struct Cells {
    north: Vec<Mesh>,
    south: Vec<Mesh>,
    service: Arc<Echo>,
}

fn by_rank(cell: &str, numbers: [u8; 3]) -> Vec<u8> {
    let name: CellName = cell.parse().unwrap();
    let ranked = ranked(&name, numbers.map(id));
    ranked.iter().map(|node| *numbers.iter().find(|n| id(**n) == *node).unwrap()).collect()
}

impl Cells {
    /// Each cell's nodes join at its first bridge, and the south's bridge joins at the north's.
    /// With `hidden`, only bridges can be dialled.
    async fn start(world: &World, hidden: bool) -> Self {
        let service = Arc::<Echo>::default();
        let nowhere = |port: u16| format!("/ip4/127.0.0.1/udp/{port}/quic-v1").parse().unwrap();
        let mut cells = Self { north: Vec::new(), south: Vec::new(), service };
        for (cell, numbers) in [("north", [1, 2, 3]), ("south", [4, 5, 6])] {
            let mut meshes: Vec<Mesh> = Vec::new();
            for (place, number) in by_rank(cell, numbers).into_iter().enumerate() {
                let mut config = match (meshes.first(), cells.north.first()) {
                    (Some(first), _) | (None, Some(first)) => world.joining(number, first),
                    (None, None) => world.config(number),
                };
                if hidden && place == 2 {
                    config.advertise = vec![nowhere(u16::from(number))];
                }
                let config = in_cell(config, cell);
                let service = cells.service.clone();
                meshes.push(Mesh::start(config, Arc::<Disk>::default(), service).await.unwrap());
            }
            match cell {
                "north" => cells.north = meshes,
                _ => cells.south = meshes,
            }
        }
        for mesh in cells.all() {
            until(mesh, "all are known", |view| {
                let known = |cell: &str| {
                    let of = |node: &&NodeView| node.cell.as_str() == cell;
                    let up = |node: &&NodeView| {
                        node.status == NodeStatus::Alive && node.about.labels.contains_key("cell")
                    };
                    view.nodes.values().filter(of).filter(up).count()
                };
                known("north") == 3 && known("south") == 3
            })
            .await;
        }
        // A new node may consider itself a bridge until it has learned of all the others and checks again.
        tokio::time::sleep(Duration::from_secs(1)).await;
        // The connections that it then drains would refuse calls.
        for meshes in [&cells.north, &cells.south] {
            for (mesh, links) in meshes.iter().zip([1, 1, 0]) {
                until(mesh, "only bridges are joined", |view| remote_cells(view).len() == links)
                    .await;
            }
        }
        cells
    }

    fn all(&self) -> impl Iterator<Item = &Mesh> {
        self.north.iter().chain(&self.south)
    }
}

/// The nodes of the other cell to which `view` shows connections.
fn remote_cells(view: &View) -> Vec<NodeId> {
    let own = view.nodes.values().find(|node| node.is_self).unwrap().cell.clone();
    let far = view.nodes.values().filter(|node| node.cell != own && node.connected);
    far.map(|node| node.id).collect()
}

/// The number of times that a node has become a bridge.
fn terms(mesh: &Mesh) -> u64 {
    mesh.metrics().ambassador_terms
}

async fn declare(mesh: &Mesh, name: &str) -> RecordKey {
    let name = name.parse::<wattle_contracts::id::AppName>().unwrap();
    let key = RecordKey::App(name.clone());
    mesh.put_record(key.clone(), RecordBody::App(Box::new(App::new(name)))).await.unwrap();
    key
}

#[tokio::test]
async fn a_change_of_the_announced_version_reaches_the_node_itself_and_other_cells() {
    let world = World::new();
    let north = start(in_cell(world.config(1), "north")).await;
    let config = MeshConfig { reads: wire::RELEASE_0_3, ..world.joining(2, &north) };
    let south = start(in_cell(config, "south")).await;
    let all_see = async |version: u16| {
        for mesh in [&south, &north] {
            let is_known = |view: &View| view.node(id(2)).is_some_and(|it| it.reads == version);
            until(mesh, "the version is known", is_known).await;
        }
    };

    all_see(wire::RELEASE_0_3).await;
    south.say_reads(wire::NEWEST).await;
    all_see(wire::NEWEST).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gossip_stays_in_its_cell_and_records_cross() {
    let world = World::new();
    let cells = Cells::start(&world, false).await;
    for (mesh, place) in cells.all().zip([0, 1, 2, 0, 1, 2]) {
        let links = if place < 2 { 1 } else { 0 };
        until(mesh, "bridges alone are connected", |view| remote_cells(view).len() == links).await;
    }
    // Gossip stays within the cell, except for the contents of the summary.
    let runs = Runs {
        components: BTreeMap::from([("shop/basket".parse().unwrap(), Default::default())]),
        ..Runs::default()
    };
    let speaker = &cells.north[2];
    speaker.say_runs(&runs).unwrap();
    speaker.say_load(&Load { busy: 7, ..Load::default() }).unwrap();
    let me = speaker.node_id();
    for mesh in cells.all() {
        until(mesh, "what it runs", |view| {
            view.node(me).unwrap().runs.components == runs.components
        })
        .await;
    }
    until(&cells.north[0], "its load", |view| view.node(me).unwrap().load.busy == 7).await;
    for mesh in &cells.south {
        assert_eq!(mesh.view().node(me).unwrap().load.busy, 0);
        assert!(mesh.view().node(me).unwrap().from_summary);
    }
    // Records cross in both directions.
    for (writer, name) in [(&cells.north[2], "from-north"), (&cells.south[2], "from-south")] {
        let key = declare(writer, name).await;
        for mesh in cells.all() {
            let mut records = mesh.watch_records();
            let here = records.wait_for(|records| records.get(&key).is_some());
            tokio::time::timeout(PATIENCE, here).await.expect("the record crosses").unwrap();
        }
    }
    let written: u64 = cells.all().map(|mesh| mesh.metrics().summaries_written).sum();
    println!("summaries written: {written}");
    assert_eq!(cells.all().map(|mesh| mesh.metrics().gossip_refused).sum::<u64>(), 0);
    assert!(cells.north[0].metrics().cell_bytes_sent > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_called_node_in_another_cell_is_dialled() {
    let world = World::new();
    let cells = Cells::start(&world, false).await;
    let (caller, callee) = (&cells.north[2], &cells.south[2]);
    let to = callee.node_id();
    let before = terms(caller) + terms(callee);
    until(caller, "it can be called", |view| view.node(to).unwrap().is_reachable()).await;
    let reply = caller.call(to, header("echo"), "hello".into(), None).await.unwrap();
    assert_eq!(reply.payload, "hello");
    until(caller, "straight", |view| view.node(to).unwrap().connected).await;
    let detoured = caller.metrics().calls_detoured;
    let who = caller.call(to, header("who"), Bytes::new(), None).await.unwrap();
    assert_eq!(who.payload, caller.node_id().to_string());
    assert_eq!(caller.metrics().calls_detoured, detoured);
    // That makes neither a bridge.
    assert_eq!(terms(caller) + terms(callee), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_go_through_bridges_where_there_is_no_direct_path() {
    let world = World::new();
    let cells = Cells::start(&world, true).await;
    let (caller, callee) = (&cells.north[2], &cells.south[2]);
    let to = callee.node_id();
    until(caller, "it can be called", |view| view.node(to).unwrap().via.is_some()).await;
    for _ in 0..10 {
        let reply = caller.call(to, header("echo"), "hello".into(), None).await.unwrap();
        assert_eq!(reply.payload, "hello");
    }
    let path = cells.service.path.lock().unwrap().clone();
    assert_eq!(path.len(), 2, "{path:?}");
    assert_eq!(path[0], caller.node_id());
    assert_eq!(caller.metrics().calls_detoured, 10);
    let relayed: u64 = cells.all().map(|mesh| mesh.metrics().calls_relayed).sum();
    assert_eq!(relayed, 20);
    assert!(!caller.view().node(to).unwrap().connected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bridge_that_dies_is_replaced() {
    let world = World::new();
    let mut cells = Cells::start(&world, false).await;
    until(&cells.north[0], "they are joined", |view| remote_cells(view).len() == 1).await;
    until(&cells.north[1], "they are joined", |view| remote_cells(view).len() == 1).await;
    let before: Vec<u64> = cells.north[1..].iter().chain(&cells.south[1..]).map(terms).collect();
    // The first node of each cell: the writer of the summary, and its counterpart.
    let dead = [cells.north.remove(0), cells.south.remove(0)].map(|mesh| mesh.node_id());
    let key = declare(&cells.north[1], "after").await;
    for mesh in cells.all() {
        let mut records = mesh.watch_records();
        let here = records.wait_for(|records| records.get(&key).is_some());
        tokio::time::timeout(PATIENCE, here).await.expect("the record crosses").unwrap();
    }
    // The second node of each cell was a bridge and stays one. Gossip may briefly still report a
    // dead node as alive, so its successor may step down once more, but not repeatedly. `sim/tests`
    // checks the exact count.
    let new_terms = [0, 1, 0, 1];
    for ((mesh, before), new) in cells.all().zip(before).zip(new_terms) {
        until(mesh, "all are bridges now", |view| remote_cells(view).len() == 1).await;
        let expected = before + new..=before + new + 2;
        assert!(expected.contains(&terms(mesh)), "{} terms, not {expected:?}", terms(mesh));
        until(mesh, "the dead are told of no more", |view| {
            let gone = |id| view.node(id).is_none_or(|node| node.status != NodeStatus::Alive);
            dead.into_iter().all(gone)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hardened_mesh_sends_no_call_through_a_third_site_unless_that_is_central() {
    let world = World::new();
    let middle = start(in_cell(world.config(3), "west")).await;
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let port = silent.local_addr().unwrap().port();
    let hidden = |number: u8, cell| {
        let mut config = in_cell(world.joining(number, &middle), cell);
        config.advertise = vec![format!("/ip4/127.0.0.1/udp/{port}/quic-v1").parse().unwrap()];
        config
    };
    let caller = start(hidden(1, "north")).await;
    let callee = start(hidden(2, "south")).await;
    let to = callee.node_id();
    let is_relayed = |view: &View| view.node(to).is_some_and(|it| it.via == Some(id(3)));
    until(&caller, "the third site relays", is_relayed).await;

    let mut confirmed =
        [(1, "north"), (2, "south"), (3, "west")].map(|(number, cell)| MemberBinding {
            labels: [("cell".into(), cell.into())].into(),
            ..MemberBinding::new(id(number), None)
        });
    confirmed.sort_by_key(|one| one.member);
    let call_with_central = async |site: &str| {
        let settings =
            Hardening { confirmed: confirmed.to_vec(), ..Hardening::new([site.parse().unwrap()]) };
        let context = middle.causal_context(Hardening::key()).await.unwrap();
        let record = context.sign(&world.authority, Hardening::key(), settings.to_body()).unwrap();
        middle.take_record(record).await.unwrap();
        eventually("the caller knows it", || caller.rights().hardening() == Some(&settings)).await;
        caller.call(to, header("echo"), Bytes::new(), None).await
    };

    call_with_central("west").await.unwrap();

    // The caller refuses the route at once, and forgets it a moment later.
    let error = call_with_central("south").await.unwrap_err();
    let reasons = ["no central site relays", "there is no connection"];
    assert!(reasons.iter().any(|reason| error.message.contains(reason)), "{error}");

    until(&caller, "the route is gone", |view| !is_relayed(view)).await;
    let error = caller.call(to, header("echo"), Bytes::new(), None).await.unwrap_err();
    assert!(error.message.contains("the call was not begun"), "{error}");
    assert_eq!(middle.metrics().calls_relayed, 1);
}
