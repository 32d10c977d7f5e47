//! The files of an app on their way to a site behind a thin line. This test is skipped without root.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use wattle_tests::network::{Network, Shape};
use wattle_tests::requirement::networks;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up, paths};

/// Size of the app's ballast, which takes 6 seconds on the line.
const BALLAST_BYTES: u64 = 600_000;

/// The manifest of an app for both tills, whose ballast can't be compressed and ends with `version`.
async fn app(mesh: &TestMesh, version: u8) -> PathBuf {
    let mut section = vec![0; BALLAST_BYTES as usize];
    SmallRng::seed_from_u64(1).fill_bytes(&mut section);
    // A custom section: its id, its size in LEB128, and its name.
    let section = [b"\x01b", &section[..], &[version]].concat();
    let digit = |shift: u32| (section.len() >> shift & 0x7f) as u8;
    let head = vec![0, digit(0) | 0x80, digit(7) | 0x80, digit(14)];
    let component = [fs::read(paths::guest("hello")).unwrap(), head, section].concat();
    let signed = mesh.folder().join("web.wasm");
    mesh.publisher().sign(&mesh.write("unsigned.wasm", component), &signed).await;
    let place = "replicas = 2\non = { cell = \"north\" }";
    mesh.write("web.toml", format!("app = \"web\"\n[component.main]\nwasm = {signed:?}\n{place}\n"))
}

/// The size of all files in a folder of the tills.
fn bytes_in(folder: &str, tills: [&TestNode; 2]) -> u64 {
    let files = tills.into_iter().flat_map(|till| fs::read_dir(till.data().join(folder))).flatten();
    files.flatten().flat_map(|file| file.metadata()).map(|file| file.len()).sum()
}

#[tokio::test]
async fn a_file_crosses_once_despite_a_removal_and_a_restart_and_its_update_is_a_patch() {
    if !networks("a_file_crosses_once_despite_a_removal_and_a_restart_and_its_update_is_a_patch") {
        return;
    }
    let (mesh, mut network) = (TestMesh::new().await, Network::new());
    let here = network.place();
    network.lay_link();
    let places = [network.place_behind_link(), network.place_behind_link()];
    let office = mesh.node("office").label("cell", "hq").at(&here).discovery(["--no-mdns"]);
    let till = |name, place| {
        let till = mesh.node(name).label("cell", "north").at(place);
        till.discovery(["--no-mdns", "--join", &here.join_address()])
    };
    let [mut office, one, two] =
        Up::start_all([office, till("one", &places[0]), till("two", &places[1])]).await;
    let tills = [&one, &two];
    one.sees(&[&two, &office], PATIENCE).await;
    office.sees(&tills, PATIENCE).await;
    let manifest = app(&mesh, 1).await;
    let apply = ["apply", manifest.to_str().unwrap(), "--wait", "0"];
    let arrived = async |bytes| {
        eventually("a part has arrived", PATIENCE, async || {
            let partial = bytes_in("downloads", tills);
            holds(partial > bytes, partial)
        })
        .await;
    };
    let line = network.link();
    line.shape(Shape::new(200, 20, 0));
    let before = line.traffic();
    office.verb(apply).await.ok();
    arrived(20_000).await;

    office.verb(["rm", "web"]).await.ok();
    let stopped = eventually("the transfer has stopped", PATIENCE, async || {
        let earlier = bytes_in("downloads", tills);
        tokio::time::sleep(Duration::from_secs(2)).await;
        holds(bytes_in("downloads", tills) == earlier, earlier).map(|()| earlier)
    })
    .await;
    assert!(stopped > 20_000 && bytes_in("artifacts", tills) == 0, "{stopped}");

    line.shape(Shape::new(800, 20, 0));
    office.verb(apply).await.ok();
    arrived(BALLAST_BYTES / 2).await;
    office.kill();
    office.restart().await;
    office.sees_running("web/main", &tills).await;
    let received = (line.traffic() - before).received;
    println!("{received} bytes for the app");
    assert!(received < BALLAST_BYTES * 3 / 2, "{received}");

    let before = line.traffic();
    office.apply(&app(&mesh, 2).await).await.ok();
    eventually("both tills have both versions", PATIENCE, async || {
        let held = bytes_in("artifacts", tills);
        holds(held > 4 * BALLAST_BYTES, held)
    })
    .await;
    let received = (line.traffic() - before).received;
    println!("{received} bytes for the update");
    assert!(received < BALLAST_BYTES / 4, "{received}");
}
