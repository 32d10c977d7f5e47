//! Regression tests for bugs found by `wattle sim explore`, each with its seed and random faults.

use std::path::Path;
use std::time::Duration;

use wattle_contracts::record::{App, RecordBody, RecordKey};
use wattle_mesh_core::time::Time;
use wattle_sim::explore::swarm;
use wattle_sim::simulated_mesh::CallPlan;
use wattle_sim::simulated_mesh::event::SimEvent;
use wattle_sim::{Options, Scenario, Settings, SimulatedMesh, run};

/// Asserts that the scenario passes with this seed and the random faults in `keep`, counted from 1.
fn holds(scenario: &str, seed: u64, keep: &[usize]) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios").join(scenario);
    let scenario = Scenario::load(&file).unwrap();
    let all = swarm(&scenario, seed);
    let faults = keep.iter().map(|number| all[number - 1].clone()).collect();
    let outcome =
        run(&scenario, &Options { seed: Some(seed), faults, ..Options::default() }, |_| {});
    assert!(outcome.is_good(), "{:#?}", outcome.first_breach());
}

/// A node with pending rumours never compared records. With a write every second, records that it missed
/// during a partition or restart did not arrive for minutes.
#[test]
fn rumours_do_not_keep_nodes_from_comparing() {
    holds("rolling-restart.toml", 3, &[1]);
    holds("branch-behind-nat.toml", 4, &[1]);
    holds("slow-disk.toml", 20, &[2, 3]);
    holds("one-way-firewall.toml", 12, &[4, 5, 6, 7]);
}

/// A simulated node wrote each message's records separately, while a real one batches them. With writes that
/// take over a second, the queue overflowed and a change was refused.
#[test]
fn records_that_arrive_during_a_slow_write_go_with_the_next_write() {
    holds("slow-disk.toml", 25025, &[2]);
}

/// A node whose clock was set back holds records from its future. It used to refuse changes after a restart.
#[test]
fn a_node_with_its_clock_set_back_takes_changes_after_a_restart_too() {
    holds("clock-off.toml", 108_013, &[1]);
}

/// The node that can't start a version is down until the others have adopted it. They don't roll back.
#[test]
fn a_node_that_missed_an_update_does_not_roll_it_back() {
    holds("updates.toml", 20, &[4]);
}

/// A machine without a clock battery boots with an earlier time. Its node's statements then had lower sequence
/// numbers and were ignored, so its peers believed that it ran nothing until its clock caught up. Found
/// through a run of `clock-off` in which a component ran twice.
#[test]
fn the_statements_of_a_node_restarted_with_its_clock_set_back_are_accepted() {
    let app = "app = \"shop\"\n[component.till]\nwasm = \"till.wasm\"\non = { role = \"till\" }\n";
    let text = "name = \"battery\"\nrun = \"1h\"\n[[nodes]]\ngroup = \"office\"\ncount = 2\n[[nodes]]\n\
                group = \"till\"\nlabels = { role = \"till\" }\n[[app]]\nmanifest = \"app.toml\"\n";
    let read = |_: &str| Ok(("app.toml".to_string(), app.to_string()));
    let scenario = Scenario::parse("battery.toml", text, &read).unwrap();
    let mut mesh = SimulatedMesh::new(1, &scenario.nodes, scenario.usual, Settings::default());
    let run_to = |mesh: &mut SimulatedMesh, seconds| {
        mesh.run_until(Time::since_start(Duration::from_secs(seconds)));
    };
    (0..3).for_each(|number| mesh.start(number));
    run_to(&mut mesh, 10);
    let app = scenario.apps[0].app.clone();
    mesh.edit(0, RecordKey::App(app.name.clone()), RecordBody::App(Box::new(app.clone())));
    run_to(&mut mesh, 20);
    mesh.kill(2);
    mesh.set_clock(2, -3_600_000, 0);
    run_to(&mut mesh, 40);
    mesh.start(2);
    run_to(&mut mesh, 60);
    // Declare another app on that node: its clock is too far behind to accept the others' writes.
    let other = App { name: "other".parse().unwrap(), ..app };
    mesh.edit(2, RecordKey::App(other.name.clone()), RecordBody::App(Box::new(other)));
    run_to(&mut mesh, 70);
    let plan = CallPlan {
        arguments: None,
        from: None,
        to: Some("other/till".parse().unwrap()),
        contract: "example:shop/till".parse().unwrap(),
        function: "open".into(),
        bytes: 10,
        time: Duration::from_secs(2),
    };
    mesh.take_seen();
    assert!(mesh.call(0, &plan));
    run_to(&mut mesh, 75);
    let is_answer = |what: &SimEvent| matches!(what, SimEvent::CallEnded { outcome: Ok(()), .. });
    assert!(mesh.take_seen().iter().any(|one| is_answer(&one.what)));
}
