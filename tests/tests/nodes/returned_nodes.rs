//! A node that was cut off, as another cell sees its return. The simulator tests how soon that is.

use serde_json::Value;
use wattle_tests::http::HttpConnection;
use wattle_tests::manifest::ManifestText;
use wattle_tests::network::{Network, Place};
use wattle_tests::requirement::networks;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

/// Waits until the gateway of `node` serves `host`. It may be unavailable until then, but must not refuse.
async fn serves(node: &TestNode, place: &Place, host: &str) {
    let gateway = node.http().await;
    eventually(&format!("{} serves {host}", node.name()), PATIENCE, async || {
        let stream = place.tcp_socket().connect(gateway).await.unwrap();
        let response = HttpConnection::over(stream).await.get(host, "/").await;
        assert_ne!(response.status, 403, "{response:?}");
        holds(response.status == 200, response)
    })
    .await;
}

#[tokio::test]
async fn the_returned_writer_of_a_summary_calls_another_cell_and_is_called_without_a_refusal() {
    let test =
        "the_returned_writer_of_a_summary_calls_another_cell_and_is_called_without_a_refusal";
    if !networks(test) {
        return;
    }
    let (mesh, mut network) = (TestMesh::new().await, Network::new());
    let places = [(); 3].map(|()| network.place());
    let up = |at: usize, name: &str, cell: &str| {
        mesh.node(name).at(&places[at]).label("cell", cell).http()
    };
    let nodes = [up(0, "office", "hq"), up(1, "one", "north"), up(2, "two", "north")];
    let nodes = Up::start_all(nodes).await;
    let office = &nodes[0];
    let writer = async || {
        let history = office.verb(["history", "cell/north", "--json"]).await;
        let history: Value = serde_json::from_str(&history.stdout).unwrap_or_default();
        let writer = nodes.iter().position(|node| history["current"]["writer"] == node.id());
        writer.ok_or(history.to_string())
    };
    let sees = async |node: &TestNode, status: &str| {
        // A node that has just started lists its neighbours for some time, whether it reaches them or not.
        eventually(&format!("{} is {status}", node.name()), 2 * PATIENCE, async || {
            let nodes = office.nodes().await;
            holds(nodes.status(node.id()) == status, nodes)
        })
        .await;
    };
    sees(&nodes[1], "alive").await;
    sees(&nodes[2], "alive").await;
    let at = eventually("the north has a summary", PATIENCE, async || writer().await).await;
    let (node, place) = (&nodes[at], &places[at]);
    for on in [office, node] {
        let name = on.name();
        let app = ManifestText::of_example("counter").named(name).at_host(name);
        let app = app.on("component.counter", name).on("provider.counts", "office");
        let app = app.write(&mesh, &format!("{name}.toml")).await;
        on.run(&app, &format!("{name}/counter"), on).await;
    }
    serves(node, place, "office").await;
    serves(office, &places[0], node.name()).await;

    place.unplug();
    eventually("its neighbour replaces the summary", PATIENCE, async || {
        writer().await.and_then(|writer| holds(writer != at, writer))
    })
    .await;
    sees(node, "unreachable").await;
    place.plug();
    serves(node, place, "office").await;
    serves(office, &places[0], node.name()).await;
    sees(node, "alive").await;
}
