//! Real components on replicated stores, in the mesh of `scenarios/replicated-stores.toml`.

use wattle_sim::simulated_mesh::nodes::NodeSet;

use super::http_requests::ask;
use super::*;

const OFFICE: usize = 0;
const NORTH: [usize; 2] = [1, 2];
const SOUTH: [usize; 2] = [3, 4];

fn chain() -> SimulatedMesh {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios/replicated-stores.toml");
    mesh(&Scenario::load(&file).unwrap())
}

#[track_caller]
fn counts(mesh: &mut SimulatedMesh, till: usize, path: &str, count: u32) {
    let got = ask(mesh, till, "GET", path, b"");
    assert!(got.is(200, format!("{count}\n")), "{got:?}");
}

/// The northern till that leads the shop's store, and the other one.
fn northern_roles(mesh: &SimulatedMesh) -> [usize; 2] {
    let serves = NORTH.map(|till| mesh.serves_store(till, &"chain/numbers".parse().unwrap()));
    assert_ne!(serves[0], serves[1]);
    if serves[0] { NORTH } else { [NORTH[1], NORTH[0]] }
}

#[test]
fn a_majority_store_fails_over_and_stops_without_a_majority() {
    let mut mesh = chain();
    counts(&mut mesh, NORTH[0], "/receipts", 1);
    counts(&mut mesh, NORTH[1], "/receipts", 2);
    counts(&mut mesh, SOUTH[0], "/receipts", 1);

    let [leader, other] = northern_roles(&mesh);
    mesh.kill(leader);
    mesh.wipe(leader);
    counts(&mut mesh, other, "/receipts", 3);
    mesh.start(leader);
    passes(&mut mesh, 30);

    // Only a replica that has been repaired can be handed the lead.
    assert_eq!(northern_roles(&mesh), [other, leader]);
    mesh.leave(other);
    passes(&mut mesh, 1);
    assert_eq!(northern_roles(&mesh), [leader, other]);
    counts(&mut mesh, leader, "/receipts", 4);

    mesh.kill(OFFICE);
    passes(&mut mesh, 10);
    let got = ask(&mut mesh, leader, "GET", "/receipts", b"");
    assert!([503, 504].contains(&got.status), "{got:?}");
    mesh.start(other);
    passes(&mut mesh, 20);
    counts(&mut mesh, other, "/receipts", 5);
}

#[test]
fn both_sides_of_a_partition_count_in_an_each_side_store_and_the_totals_merge() {
    let mut mesh = chain();
    counts(&mut mesh, NORTH[0], "/visits", 1);
    let (south, others) = (NodeSet::of(SOUTH), NodeSet::of(0..SOUTH[0]));
    let blocks = [mesh.block(south.clone(), others.clone()), mesh.block(others, south)];
    counts(&mut mesh, NORTH[1], "/visits", 2);
    counts(&mut mesh, SOUTH[0], "/visits", 2);
    counts(&mut mesh, SOUTH[1], "/visits", 3);
    blocks.into_iter().for_each(|block| mesh.undo(block));
    passes(&mut mesh, 60);
    counts(&mut mesh, NORTH[0], "/visits", 5);
    counts(&mut mesh, SOUTH[0], "/visits", 6);
}

#[test]
fn the_counts_of_an_offline_site_merge_only_when_a_courier_comes() {
    let wasm = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/guests/counter.wasm");
    let manifest = format!(
        "app = \"a\"\ncomponent.visits = {{ wasm = {wasm:?}, per = \"cell\" }}\n\
         provider.totals = {{ contract = \"wasi:keyvalue\", replicas = \"all\", during_partition = \"each-side\" }}\n\
         link = [{{ from = \"visits\", contract = \"wasi:keyvalue\", to = \"totals\" }}]\n\
         http = [{{ component = \"visits\", path = \"/\" }}]\n"
    );
    // The bundles that leave the office at 140 s and 260 s are taken there 35 s later, and at the ship after 15 s.
    let visits = [
        ("office", 100, 1),
        ("office", 105, 2),
        ("ship", 110, 1),
        ("ship", 170, 4),
        ("office", 200, 4),
        ("ship", 300, 6),
    ];
    let request = |(on, at, _)| format!("[[request]]\non = \"{on}\"\nat = \"{at}s\"\n");
    let text = format!(
        "name = \"ship\"\nrun = \"11min\"\napp = [{{ manifest = \"a\", on = \"office\" }}]\n\
         nodes = [{{ group = \"office\", labels.cell = \"office\" }}, {{ group = \"ship\", labels.cell = \"ship\" }}]\n\
         courier = [{{ site = \"ship\", via = \"office\", every = \"2min\", travel = \"10s\" }}]\n{}",
        visits.map(request).concat()
    );
    let scenario =
        Scenario::parse("s", &text, &|name| Ok((name.into(), manifest.clone()))).unwrap();
    let code = Some(Code::load(&scenario).unwrap());
    let outcome = run(&scenario, &Options { code, ..Options::default() }, |_| {});
    assert!(outcome.is_good(), "{:?}", outcome.first_breach());
    let bodies: Vec<Digest> = outcome.single_responses.values().map(|one| one.body).collect();
    assert_eq!(bodies, visits.map(|(.., count)| Digest::of(format!("{count}\n").as_bytes())));
}
