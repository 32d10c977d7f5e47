//! Sites on metered links: quiet while idle, and as quick as others with changes.

mod line_cost;

use std::time::Duration;

use wattle_mesh_core::cells::metered;
use wattle_mesh_core::line::Transport;
use wattle_mesh_core::membership::NodeStatus;
use wattle_sim::simulated_mesh::NodePlan;
use wattle_sim::simulated_mesh::fabric::Quality;
use wattle_sim::simulated_mesh::nodes::NodeSet;
use wattle_sim::{Settings, SimulatedMesh};

use crate::common::*;
use crate::fallback::{failures, serve_at};

const HOUR: Duration = Duration::from_secs(3600);
const STEP: Duration = Duration::from_millis(100);

/// The nodes of an office, and those of two metered sites.
const CELLS: [&str; 4] = ["hq", "hq", "north", "south"];
const NORTH: usize = 2;
const SOUTH: usize = 3;

/// The mesh, some minutes after its start.
fn office_and_sites(hidden: &[usize]) -> SimulatedMesh {
    let plan = |(number, cell): (usize, &str)| {
        let mut labels = [("cell".into(), cell.into()), ("n".into(), number.to_string())].into();
        if number >= NORTH {
            metered::announce(&mut labels);
        }
        let join = if number == 0 { Vec::new() } else { vec![0] };
        NodePlan { name: format!("n{number}"), labels, join, ..NodePlan::default() }
    };
    let plans: Vec<NodePlan> = CELLS.into_iter().enumerate().map(plan).collect();
    let links = Quality { latency: 40 * MILLI, ..Quality::default() };
    let mut mesh = SimulatedMesh::new(1, &plans, links, Settings::default());
    hidden.iter().for_each(|number| mesh.hide(NodeSet::of([*number])));
    (0..mesh.len()).for_each(|number| mesh.start(number));
    mesh.run_for(300 * SECOND);
    mesh
}

fn status(mesh: &SimulatedMesh, by: usize, of: usize) -> Option<NodeStatus> {
    mesh.mesh_state(by)?.status(mesh.id_of(of)?)
}

fn all_see_each_other(mesh: &SimulatedMesh) -> bool {
    let sees_all = |by| (0..mesh.len()).all(|of| status(mesh, by, of) == Some(NodeStatus::Alive));
    (0..mesh.len()).all(sees_all)
}

#[test]
fn idle_sites_exchange_few_records_stay_alive_and_get_changes_at_once() {
    let mut mesh = office_and_sites(&[]);
    assert_eq!(mesh.links_between_cells(), 3, "one for each pair of cells");
    let north = mesh.id_of(NORTH).unwrap();
    assert!((0..2).any(|office| mesh.mesh_state(office).unwrap().is_metered(north)));
    let before = mesh.traffic().records_between_cells;
    // Longer than the lifetime of an ordinary summary, and long enough for one rewrite.
    assert_eq!(mesh.wait_for(10 * SECOND, HOUR, |mesh| !all_see_each_other(mesh)), None);
    let bytes = mesh.traffic().records_between_cells - before;
    assert!((1..15_000).contains(&bytes), "{bytes} bytes in an hour");

    for from in 0..mesh.len() {
        let keys: Vec<_> =
            (0..20).map(|nth| put(&mut mesh, from, &format!("{from}-{nth}"))).collect();
        let is_spread = |mesh: &mut SimulatedMesh| keys.iter().all(|key| holders(mesh, key) == 4);
        assert!(mesh.wait_for(STEP, 3 * SECOND, is_spread).is_some(), "from {from}");
        mesh.run_for(120 * SECOND);
    }

    mesh.set_record_loss(1_000_000);
    let key = put(&mut mesh, NORTH, "lost");
    mesh.run_for(2 * SECOND);
    mesh.set_record_loss(0);
    assert!(mesh.wait_for(STEP, 8 * SECOND, |mesh| holders(mesh, &key) == 4).is_some());

    // A call takes the bridges instead of a connection of its own.
    let callee = (0..2).find(|office| !mesh.is_linked(NORTH, *office)).unwrap();
    serve_at(&mut mesh, callee);
    assert_eq!(failures(&mut mesh, NORTH, 3), 0);
    assert!(!mesh.is_linked(NORTH, callee));
}

#[test]
fn sites_behind_nats_soon_stop_dialling_each_other_but_return_after_an_outage() {
    let mut mesh = office_and_sites(&[NORTH, SOUTH]);
    mesh.run_for(HOUR / 4);
    let before = mesh.traffic().dials;
    mesh.run_for(HOUR / 4);
    let packets = mesh.traffic().dials - before;
    assert!(packets <= 16, "{packets} handshake packets");

    let (site, rest) = (NodeSet::of([NORTH]), NodeSet::of([0, 1, SOUTH]));
    let blocks = [mesh.block(site.clone(), rest.clone()), mesh.block(rest, site)];
    mesh.run_for(HOUR / 4);
    assert_eq!(status(&mesh, 0, NORTH), Some(NodeStatus::Unreachable));
    blocks.into_iter().for_each(|block| mesh.undo(block));
    let is_back = |mesh: &mut SimulatedMesh| status(mesh, 0, NORTH) == Some(NodeStatus::Alive);
    assert!(mesh.wait_for(SECOND, HOUR / 4 / 8 + 20 * SECOND, is_back).is_some());
}

/// The longest time until all three nodes of an office have missed both tills of an idle shop that vanishes, over the
/// phases of its keep-alives.
fn time_to_notice_a_fire(is_metered: bool, transport: Transport) -> Duration {
    let office = 0..3;
    let shop = 3..5;
    let plan = |number: usize| {
        let cell = if shop.contains(&number) { "north" } else { "hq" };
        let mut labels = [("cell".into(), cell.into())].into();
        if is_metered && shop.contains(&number) {
            metered::announce(&mut labels);
        }
        let join = if number == 0 { Vec::new() } else { vec![0] };
        NodePlan { name: format!("n{number}"), labels, join, ..NodePlan::default() }
    };
    let plans: Vec<NodePlan> = (0..shop.end).map(plan).collect();

    let time = |phase: u32| {
        let links = Quality { latency: 40 * MILLI, ..Quality::default() };
        let settings = Settings { tcp: true, ..Settings::default() };
        let mut mesh = SimulatedMesh::new(phase.into(), &plans, links, settings);
        let inside = NodeSet::of(shop.clone());
        let outside = NodeSet::of(office.clone());
        if transport == Transport::Tcp {
            mesh.block_udp(inside.clone(), outside.clone());
            mesh.block_udp(outside.clone(), inside.clone());
        }
        (0..mesh.len()).for_each(|number| mesh.start(number));
        mesh.run_for(200 * SECOND);
        // The last traffic before the fire restarts the interval of the keep-alives.
        put(&mut mesh, 0, "price");
        mesh.run_for((1 + 12 * phase) * SECOND);
        assert!(all_see_each_other(&mesh));

        mesh.block(inside.clone(), outside.clone());
        mesh.block(outside, inside);
        let is_missed = |mesh: &mut SimulatedMesh| {
            let is_alive = |by, of| status(mesh, by, of) == Some(NodeStatus::Alive);
            !office.clone().any(|by| shop.clone().any(|of| is_alive(by, of)))
        };
        mesh.wait_for(STEP, HOUR, is_missed).unwrap()
    };
    (0..5).map(time).max().unwrap()
}

#[test]
fn the_office_misses_a_burnt_shop_within_15_seconds_and_a_metered_one_within_a_minute() {
    let times = [(false, 15 * SECOND), (true, 60 * SECOND)].map(|(is_metered, limit)| {
        let over = |transport| time_to_notice_a_fire(is_metered, transport);
        (over(Transport::Quic), over(Transport::Tcp), limit)
    });
    assert!(times.iter().all(|(quic, tcp, limit)| quic.max(tcp) <= limit), "{times:?}");
}
