//! Tests of complete nodes in several cells, and of the data that crosses between cells.

use std::time::Duration;

use wattle_contracts::record::{ConfigRecord, RecordBody, RecordKey};
use wattle_mesh_core::time::Time;
use wattle_sim::simulated_mesh::CallPlan;
use wattle_sim::simulated_mesh::event::SimEvent;
use wattle_sim::simulated_mesh::nodes::NodeSet;
use wattle_sim::{Scenario, Settings, SimulatedMesh};

/// Creates `count` cells of `size` nodes. The first node of each knows the first nodes of the others.
fn cells(seed: u64, count: usize, size: usize, app: &str) -> (SimulatedMesh, Scenario) {
    let group = |cell: usize| {
        format!(
            "[[nodes]]\ngroup = \"c{cell}\"\ncount = {size}\nlabels = {{ cell = \"c{cell}\" }}\n"
        )
    };
    let groups: String = (0..count).map(group).collect();
    let text =
        format!("name = \"cells\"\nrun = \"1h\"\n{groups}[[app]]\nmanifest = \"app.toml\"\n");
    let read = |_: &str| Ok(("app.toml".to_string(), app.to_string()));
    let scenario = Scenario::parse("cells.toml", &text, &read).unwrap();
    let mut mesh = SimulatedMesh::new(seed, &scenario.nodes, scenario.usual, Settings::default());
    (0..mesh.len()).for_each(|number| mesh.start(number));
    (mesh, scenario)
}

fn run_to(mesh: &mut SimulatedMesh, seconds: u64) {
    mesh.run_until(Time::since_start(Duration::from_secs(seconds)));
}

fn edit(mesh: &mut SimulatedMesh, number: usize, name: &str) -> RecordKey {
    let key = RecordKey::Config(format!("test/load/{name}").parse().unwrap());
    let body = RecordBody::Config(ConfigRecord { value: "1".into() });
    assert!(mesh.edit(number, key.clone(), body));
    key
}

fn holders(mesh: &SimulatedMesh, key: &RecordKey) -> usize {
    (0..mesh.len()).filter(|number| mesh.record(*number, key).is_some()).count()
}

const APP: &str = "app = \"shop\"\n[component.prices]\nwasm = \"p.wasm\"\non = { cell = \"c0\" }\n";

#[test]
fn gossip_stays_in_its_cell_and_records_do_not() {
    let (mut mesh, _) = cells(1, 3, 6, APP);
    run_to(&mut mesh, 60);
    let key = edit(&mut mesh, 0, "k");
    run_to(&mut mesh, 65);
    assert_eq!(holders(&mesh, &key), 18);
    // In other cells, a node knows only its current and former peers. Most nodes have none.
    let known: Vec<usize> = (0..18).map(|number| mesh.membership_view(number).0).collect();
    assert!(known.iter().filter(|known| **known == 6).count() >= 9, "{known:?}");
    assert!(known.iter().all(|known| (6..18).contains(known)), "{known:?}");
}

#[test]
fn the_mesh_converges_after_bridges_die_and_a_cell_is_partitioned() {
    let (mut mesh, _) = cells(2, 4, 5, APP);
    run_to(&mut mesh, 60);
    // All nodes in turn, with at most three of each cell's five at once.
    for round in 0..5 {
        for cell in 0..4 {
            mesh.kill(cell * 5 + round);
        }
        run_to(&mut mesh, 80 + 60 * round as u64);
        let key = edit(&mut mesh, (round + 1) % 5, &format!("after-{round}"));
        run_to(&mut mesh, 85 + 60 * round as u64);
        assert_eq!(holders(&mesh, &key), 16, "round {round}");
        (0..4).for_each(|cell| mesh.start(cell * 5 + round));
        run_to(&mut mesh, 120 + 60 * round as u64);
    }
    let now = 360;
    let (inside, outside) = (NodeSet::of(10..15), NodeSet::of((0..10).chain(15..20)));
    let ways = [(inside.clone(), outside.clone()), (outside, inside)];
    let cut = ways.map(|(from, to)| mesh.block(from, to));
    run_to(&mut mesh, now + 10);
    let keys = [edit(&mut mesh, 11, "inside"), edit(&mut mesh, 3, "outside")];
    run_to(&mut mesh, now + 60);
    assert_eq!(keys.each_ref().map(|key| holders(&mesh, key)), [5, 15]);
    cut.into_iter().for_each(|id| mesh.undo(id));
    run_to(&mut mesh, now + 90);
    assert_eq!(keys.each_ref().map(|key| holders(&mesh, key)), [20, 20]);
}

#[test]
fn a_call_goes_to_another_cell() {
    let (mut mesh, scenario) = cells(3, 2, 4, APP);
    run_to(&mut mesh, 60);
    let app = scenario.apps[0].app.clone();
    mesh.edit(5, RecordKey::App(app.name.clone()), RecordBody::App(Box::new(app)));
    run_to(&mut mesh, 90);
    let prices = "shop/prices".parse().unwrap();
    let runs: Vec<usize> = (0..8).filter(|n| mesh.running(*n).contains(&prices)).collect();
    assert!(runs.len() == 1 && runs[0] < 4, "{runs:?}");
    mesh.take_seen();
    let plan = CallPlan {
        arguments: None,
        from: None,
        to: Some(prices),
        contract: "example:shop/pricing".parse().unwrap(),
        function: "price".into(),
        bytes: 10,
        time: Duration::from_secs(2),
    };
    // Nodes without a connection to that cell call through the bridge first, and then directly.
    for second in 0..10 {
        (4..8).for_each(|number| assert!(mesh.call(number, &plan)));
        run_to(&mut mesh, 91 + second);
    }
    run_to(&mut mesh, 105);
    let seen = mesh.take_seen();
    let count = |is: fn(&SimEvent) -> bool| seen.iter().filter(|one| is(&one.what)).count();
    assert_eq!(count(|what| matches!(what, SimEvent::CallBegan { .. })), 40);
    let answered = count(|what| matches!(what, SimEvent::CallEnded { outcome: Ok(()), .. }));
    assert!(answered >= 36, "{answered} of 40 calls were answered");
}

/// Two sites behind NATs connect to each other, introduced by a node that both reach.
#[test]
fn two_nodes_behind_nats_are_introduced() {
    let text = "name = \"nats\"\nrun = \"1h\"\n[[nodes]]\ngroup = \"open\"\n[[nodes]]\ngroup = \"a\"\nnat = true\n\
                [[nodes]]\ngroup = \"b\"\nnat = true\n";
    let scenario = Scenario::parse("nats.toml", text, &|name| Err(name.into())).unwrap();
    let mut mesh = SimulatedMesh::new(1, &scenario.nodes, scenario.usual, Settings::default());
    scenario.nats.iter().for_each(|inside| mesh.hide(inside.clone()));
    (0..3).for_each(|number| mesh.start(number));
    run_to(&mut mesh, 60);
    let (a, b) = (mesh.id_of(1).unwrap(), mesh.id_of(2).unwrap());
    let seen = mesh.take_seen();
    let linked = |node: usize, peer| {
        seen.iter().any(|one| one.node == node && one.what == SimEvent::Linked(peer))
    };
    assert!(linked(1, b) && linked(2, a));
}
