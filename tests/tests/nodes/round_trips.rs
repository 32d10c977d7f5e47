//! A site behind a satellite link. This test is skipped without root.

use std::time::Duration;

use wattle_tests::network::{Network, Shape};
use wattle_tests::requirement::networks;
use wattle_tests::wait::PATIENCE;
use wattle_tests::{TestMesh, Up};

#[tokio::test]
async fn a_node_joins_and_answers_queries_over_a_round_trip_of_seconds() {
    if !networks("a_node_joins_and_answers_queries_over_a_round_trip_of_seconds") {
        return;
    }
    let (mesh, mut network) = (TestMesh::new().await, Network::new());
    let (here, there) = (network.place(), network.place());
    // On a local network, a query times out after 3 s, and the two exchanges of admission after 5 s.
    there.line().shape(Shape { round_trip: Duration::from_millis(3100), ..Shape::default() });
    let office = mesh.node("office").at(&here).discovery(["--no-mdns"]);
    let ship =
        mesh.node("ship").at(&there).discovery(["--no-mdns", "--join", &here.join_address()]);
    let [office, ship] = Up::start_all([office, ship]).await;
    ship.sees(&[&office], 3 * PATIENCE).await;

    let listed = ship.verb(["store", "ls"]).await;
    assert_eq!(listed.stderr, "", "a node that does not respond is named");
    listed.ok();
}
