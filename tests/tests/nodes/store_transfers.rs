//! Stores that travel over a thin line, and the progress that commands show. These tests are skipped without root.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use serde_json::Value;
use wattle_contracts::id::Digest;
use wattle_tests::http::{HttpConnection, Pieces};
use wattle_tests::manifest::ManifestText;
use wattle_tests::network::{Network, Place, Shape};
use wattle_tests::node::meet;
use wattle_tests::process::Process;
use wattle_tests::requirement::networks;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

const STORE: &str = "album/photos";

/// The size of the blob, which compresses to about half.
const SIZE: usize = 3 << 20;

fn blob() -> Bytes {
    let digests = (0..SIZE / 64).map(|number| Digest::of(&number.to_le_bytes()));
    digests.flat_map(|digest| [*digest.as_bytes(), [0; 32]]).flatten().collect()
}

/// Sends a request for the blob to the node in `place`, and returns the body of the response.
async fn request(place: &Place, method: &str, body: Bytes) -> Bytes {
    let (sender, pieces) = Pieces::new();
    tokio::spawn(async move { sender.send(body).await.is_ok() });
    let stream = place.tcp_socket().connect((place.address(), 8080).into()).await.unwrap();
    let mut connection = HttpConnection::over(stream).await;
    let response = connection.send(method, "a", "/blob", pieces).await;
    assert!(response.status().is_success(), "{method}: {}", response.status());
    response.into_body().collect().await.unwrap().to_bytes()
}

/// Waits until `wattle status` on `node` shows the time left of a transfer to `to` that has done `bytes`.
async fn shows_progress(node: &TestNode, to: &str, bytes: usize) {
    eventually("the status has the progress", 2 * PATIENCE, async || {
        let all =
            node.verb(["status", "album", "--json"]).await.json::<Value>()["transfers"].take();
        let is_it = |one: &Value| {
            (one["name"] == STORE && one["to"] == to && one["seconds_left"].is_u64())
                && one["done_bytes"].as_u64() >= Some(bytes as u64)
        };
        holds(all.as_array().is_some_and(|all| all.iter().any(is_it)), all)
    })
    .await;
}

/// The bytes of stores that `node` has sent to `to` since it started.
async fn sent(node: &TestNode, to: &TestNode) -> usize {
    node.api("/v1/traffic").await["peers"][to.id()]["stores"]["sent"].as_u64().unwrap() as usize
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_to_another_cell_shows_its_progress_and_resumes_after_restarts() {
    if !networks("a_move_to_another_cell_shows_its_progress_and_resumes_after_restarts") {
        return;
    }
    let (mesh, mut network) = (TestMesh::new().await, Network::new());
    let (here, there) = (network.place(), network.place());
    let office = mesh.node("office").at(&here).args(["--http", "0.0.0.0:8080"]);
    let mut office = office.label("cell", "hq").start().await;
    let app = ManifestText::of_example("album").on("component.album", "office");
    office.apply(&app.write(&mesh, "app.toml").await).await.ok();
    request(&here, "PUT", blob()).await;
    let shop =
        mesh.node("shop").at(&there).discovery(["--no-mdns", "--join", &here.join_address()]);
    let mut shop = shop.label("cell", "north").start().await;
    meet(&[&office, &shop], PATIENCE).await;

    there.line().shape(Shape::new(1000, 40, 0));
    let to = shop.id().to_owned();
    let arguments = ["store", "mv", STORE, "--to", &to];
    let mut moving =
        Process::start(office.command(arguments).into_std(), &mesh.folder().join("mv.log"));
    shows_progress(&shop, &to, SIZE / 4).await;
    shop.kill();
    // Slower, so that the last third leaves time for the next kill.
    there.line().shape(Shape::new(500, 40, 0));
    shop.restart().await;
    shows_progress(&office, &to, SIZE * 2 / 3).await;
    office.kill();
    there.line().shape(Shape::new(1000, 40, 0));
    assert!(!moving.end(PATIENCE).await.success());

    office.restart().await;
    meet(&[&office, &shop], PATIENCE).await;
    office.verb(arguments).await.ok();
    let resent = sent(&office, &shop).await;
    assert!(resent < SIZE * 2 / 5, "{resent} bytes were sent again");
    there.line().shape(Shape::default());
    assert!(request(&here, "GET", Bytes::new()).await == blob());
    office.verb(["store", "check"]).await.ok();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_copy_for_a_new_replica_is_compressed_reported_and_stops_with_its_app() {
    if !networks("the_copy_for_a_new_replica_is_compressed_reported_and_stops_with_its_app") {
        return;
    }
    let (mesh, mut network) = (TestMesh::new().await, Network::new());
    let [here, near, there] = [(); 3].map(|()| network.place());
    let office = mesh.node("office").at(&here).args(["--http", "0.0.0.0:8080"]).start().await;
    let app = || ManifestText::of_example("album").on("component.album", "office");
    office.apply(&app().write(&mesh, "app.toml").await).await.ok();
    request(&here, "PUT", blob()).await;
    let node = |name: &str, place: &Place| {
        mesh.node(name).at(place).discovery(["--no-mdns", "--join", &here.join_address()])
    };
    let [spare, shop] = Up::start_all([node("spare", &near), node("shop", &there)]).await;
    meet(&[&office, &spare, &shop], PATIENCE).await;

    there.line().shape(Shape::new(200, 40, 0));
    let app = app().with("[provider.photos]", "[provider.photos]\nreplicas = 3");
    let app = app.write(&mesh, "replicated.toml").await;
    let app = app.to_str().unwrap();
    spare.verb(["apply", "--wait", "0", app]).await.ok();
    shows_progress(&spare, shop.id(), 0).await;
    spare.verb(["rm", "album"]).await.ok();
    eventually("the line is quiet", PATIENCE, async || {
        let before = sent(&office, &shop).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        holds(sent(&office, &shop).await == before && before < SIZE / 2, before)
    })
    .await;

    there.line().shape(Shape::new(1600, 40, 0));
    let apply = spare.command(["apply", app]).into_std();
    let mut apply = Process::start(apply, &mesh.folder().join("apply.log"));
    assert!(apply.end(3 * PATIENCE).await.success(), "{}", apply.log());
    assert!(apply.log().contains("wattle: album/photos from "), "{}", apply.log());
    let sent = sent(&office, &shop).await;
    assert!((SIZE / 2..SIZE * 3 / 4).contains(&sent), "{sent} bytes");
    office.verb(["store", "check"]).await.ok();
}
