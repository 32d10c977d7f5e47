//! One HTTPS URL for a site: real nodes, keepalived and curl, each in a network namespace.

use std::path::{Path, PathBuf};

use serde_json::Value;
use wattle_tests::clock::Clock;
use wattle_tests::manifest::ManifestText;
use wattle_tests::network::{Network, Place};
use wattle_tests::process::Process;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up, command, http, paths, ports, requirement};

use crate::old_backups::{is_recorded, restore};

const ADDRESS: &str = "10.77.0.100";
const NAME: &str = "north.shops.internal";

const APP: &str = r#"app = "shop"

[site]
address = { default = "10.77.0.100" }

[component.streamer]
wasm = "streamer.wasm"
on = { role = "till" }
per = "cell"
replicas = "all"

[[http]]
component = "streamer"

[gateway]
on = { role = "till" }
address = { from_site = "address" }
name = "{site}.shops.internal"
https = true
"#;

/// An app with a name and no floating address, which needs no network of its own.
pub(crate) fn named_app(site: &str, port: u16) -> ManifestText {
    let on = format!("on = {{ cell = \"{site}\" }}");
    let gateway = format!(
        "[gateway]\n{on}\nname = \"{{site}}.shops.internal\"\nhttps = true\nport = {port}\n"
    );
    ManifestText::streamer()
        .with("streamer.wasm\"", &format!("streamer.wasm\"\n{on}"))
        .and(&gateway)
}

/// Gives the mesh a root through `node`, and returns the file that devices install.
pub(crate) async fn make_root(mesh: &TestMesh, node: &TestNode) -> PathBuf {
    mesh.run(node, "mesh https").await.ok();
    mesh.write("root.crt", mesh.run(node, "mesh https root").await.ok())
}

/// Posts to `host` at `address` with `curl`, which trusts only `root`. Succeeds if the app echoes the body.
pub(crate) async fn echoes(
    mut curl: std::process::Command,
    root: &Path,
    (host, address, port): (&str, &str, u16),
) -> Result<(), String> {
    curl.args([
        "--silent",
        "--show-error",
        "--noproxy",
        "*",
        "--connect-timeout",
        "2",
        "--max-time",
        "10",
    ]);
    curl.args(["--data", "hello", "--resolve", &format!("{host}:{port}:{address}"), "--cacert"]);
    curl.arg(root).arg(format!("https://{host}:{port}/"));
    let answer = command::run(curl.into()).await;
    holds(answer.stdout == "hello", answer)
}

/// Starts what the package's service `wattle-address` runs, for the node with `data`. Its files go to `folder`.
pub(crate) fn start_keeper(place: &Place, data: &Path, folder: &Path) -> Process {
    let mut command = place.command(&paths::wattle());
    command.args(["node", "keep-address", "--data"]).arg(data).env("RUNTIME_DIRECTORY", folder);
    Process::start(command, &folder.join(format!("keeper-{}.log", place.address())))
}

async fn gateway_of(node: &TestNode) -> Value {
    let all: Value = node.verb(["site", "gateways", "--json"]).await.json();
    let own = all["nodes"].as_array().unwrap().iter().find(|one| one["node"] == node.id());
    own.unwrap()["gateway"].clone()
}

/// Waits until the office's report about north has `part`.
async fn reports(office: &TestNode, part: &str) {
    eventually(part, PATIENCE, async || {
        let answer = office.verb(["site", "gateways", "--site", "north"]).await;
        holds(answer.stdout.contains(part), answer)
    })
    .await;
}

struct Shop {
    mesh: TestMesh,
    network: Network,
    office: TestNode,
    tills: [TestNode; 2],
    places: [Place; 2],
    tablet: Place,
    root: PathBuf,
}

impl Shop {
    async fn open() -> Self {
        let (mesh, mut network) = (TestMesh::new().await, Network::new());
        network.lay_link();
        let (places, tablet) = ([network.place(), network.place()], network.place());
        let at_office = network.place_behind_link();

        let till = |name, place| {
            let up = mesh.node(name).label("cell", "north").label("role", "till").at(place);
            up.args(["--http", "0.0.0.0:8080"]).discovery(["--join", &at_office.join_address()])
        };
        let office = mesh.node("hq").label("cell", "hq").at(&at_office);
        let [office, first, second] =
            Up::start_all([office, till("till-1", &places[0]), till("till-2", &places[1])]).await;
        office.sees(&[&first, &second], PATIENCE).await;

        let root = make_root(&mesh, &office).await;
        office.apply(&ManifestText::new(APP).write(&mesh, "app.toml").await).await.ok();
        Self { mesh, network, office, tills: [first, second], places, tablet, root }
    }

    fn keeper(&self, till: usize) -> Process {
        start_keeper(&self.places[till], self.tills[till].data(), self.mesh.folder())
    }

    async fn serves(&self, host: &str, address: &str) {
        eventually("the URL serves", PATIENCE, async || {
            echoes(self.tablet.command(Path::new("curl")), &self.root, (host, address, 443)).await
        })
        .await;
    }

    /// Waits until both tills are ready and one has the address, and returns that one.
    async fn holder(&self) -> usize {
        eventually("one till has the address", PATIENCE, async || {
            let mut states = Vec::new();
            for till in &self.tills {
                states.push(gateway_of(till).await["endpoints"][0].clone());
            }
            let is_ready = |state: &Value| state.is_object() && state["not_ready"].is_null();
            let holders: Vec<usize> = (0..2).filter(|at| states[*at]["is_held"] == true).collect();
            holds(states.iter().all(is_ready) && holders.len() == 1, &states).map(|()| holders[0])
        })
        .await
    }
}

fn is_possible(test: &str) -> bool {
    requirement::networks(test) && requirement::programs(test, &["curl", "keepalived"])
}

#[tokio::test]
async fn the_url_of_a_site_survives_a_hung_node_a_pulled_cable_and_a_crash_with_the_line_down() {
    if !is_possible("the URL of a site") {
        return;
    }
    let mut shop = Shop::open().await;
    let _keepers = [shop.keeper(0), shop.keeper(1)];
    shop.serves(NAME, ADDRESS).await;
    shop.serves(ADDRESS, ADDRESS).await;

    let holder = shop.holder().await;
    let nodes = shop.tills[holder].nodes().await;
    let own = &nodes.get(shop.tills[holder].id()).unwrap().addresses;
    assert!(own.iter().all(|address| !address.contains(ADDRESS)), "{own:?}");

    shop.network.unplug_link();
    shop.tills[holder].process().pause();
    shop.serves(NAME, ADDRESS).await;
    shop.tills[holder].process().resume();

    let holder = shop.holder().await;
    shop.places[holder].unplug();
    shop.serves(NAME, ADDRESS).await;
    shop.places[holder].plug();

    let holder = shop.holder().await;
    shop.tills[holder].kill();
    shop.serves(NAME, ADDRESS).await;

    // A node that starts without the office signs its own certificate.
    shop.tills[holder].restart().await;
    shop.holder().await;
    shop.tills[1 - holder].kill();
    shop.serves(NAME, ADDRESS).await;
}

#[tokio::test]
async fn a_wrong_address_is_not_taken_and_a_corrected_one_gets_its_certificate() {
    if !is_possible("a wrong floating address") {
        return;
    }
    let shop = Shop::open().await;
    let set = async |address: &str| {
        shop.office.verb(["site", "set", "north", &format!("address={address}")]).await
    };
    reports(&shop.office, "nothing keeps the floating address").await;
    let _keepers = [shop.keeper(0), shop.keeper(1)];

    assert!(set("north").await.refused().contains("expected the IPv4 address"));
    for (address, reason) in [
        ("192.168.7.9", "outside of this machine's subnets (10.77.0.0/24)"),
        ("10.77.0.254", "is the address of this machine's router"),
        ("10.77.0.2", "is the own address of"),
    ] {
        set(address).await.ok();
        reports(&shop.office, reason).await;
    }
    eventually("the office lists the problem", PATIENCE, async || {
        let problems = shop.office.api("/v1/problems").await.to_string();
        holds(problems.contains("site-address/"), problems)
    })
    .await;

    set("10.77.0.101").await.ok();
    shop.serves("10.77.0.101", "10.77.0.101").await;

    shop.office.verb(["app", "rm", "shop"]).await.ok();
    for place in &shop.places {
        eventually("the address is given up", PATIENCE, async || {
            let mut ip = place.command(Path::new("ip"));
            ip.arg("address");
            let addresses = command::run(ip.into()).await.ok();
            holds(!addresses.contains("wattle:floating"), addresses)
        })
        .await;
    }
}

#[tokio::test]
async fn a_root_is_replaced_only_on_request_and_new_office_machines_get_it_from_its_file() {
    if !requirement::programs("the HTTPS root", &["curl"]) {
        return;
    }
    let mesh = TestMesh::new().await;
    let mut first = mesh.node("first").label("cell", "hq").start().await;
    let port = ports::tcp().port();
    let app = named_app("north", port).write(&mesh, "app.toml").await;
    assert!(first.apply(&app).await.refused().contains("run wattle mesh https"));

    let root = make_root(&mesh, &first).await;
    let public = named_app("north", port).with(".shops.internal", ".example.com");
    let refused = first.apply(&public.write(&mesh, "public.toml").await).await.refused();
    assert!(refused.contains("does not cover"), "{refused}");
    assert!(mesh.run(&first, "mesh https --key other.key").await.refused().contains("--replace"));
    assert!(!mesh.folder().join("other.key").exists());

    let second = mesh.node("second").label("cell", "hq").start().await;
    let till = mesh.node("till").label("cell", "north").http().start().await;
    second.sees(&[&first, &till], PATIENCE).await;
    first.stop(PATIENCE).await;
    second.apply(&app).await.ok();
    reports(&second, "has no certificate for north.shops.internal yet").await;
    let ready = http::get(till.http().await, NAME, "/.well-known/wattle/ready").await;
    assert_eq!(ready.status, 503);

    let serves = async |root: &Path| {
        eventually("the name is served", PATIENCE, async || {
            echoes(std::process::Command::new("curl"), root, (NAME, "127.0.0.1", port)).await
        })
        .await;
    };
    // A machine that is bound to the office does not displace the one on which the command runs.
    let invite = mesh.invite(["--labels", "cell=hq"]).await;
    let mut bound = mesh.node("bound").invited(&invite.token).start().await;
    is_recorded(&second, &bound).await;
    bound.stop(PATIENCE).await;

    let shown: Value = mesh.run(&second, "mesh https --json").await.json();
    assert!(shown["issuers"].as_array().unwrap().contains(&second.id().into()), "{shown}");
    serves(&root).await;
    let ready = http::get(till.http().await, NAME, "/.well-known/wattle/ready").await;
    assert_eq!(ready.status, 200);

    assert!(mesh.run(&second, "mesh https --replace").await.refused().contains("a new file"));
    mesh.run(&second, "mesh https --key other.key --replace").await.ok();
    let next = mesh.run(&second, "mesh https root").await.ok();
    serves(&mesh.write("next.crt", &next)).await;
    echoes(std::process::Command::new("curl"), &root, (NAME, "127.0.0.1", port)).await.unwrap_err();
    let offered = http::get(till.http().await, NAME, "/.well-known/wattle/root.crt").await;
    assert_eq!(offered.text, next);
}

#[tokio::test]
async fn a_name_outlasts_a_rename_and_restores_that_bring_no_root_back_and_ends_with_a_revocation()
{
    if !requirement::programs("the life of a site's name", &["curl"]) {
        return;
    }
    let mesh = TestMesh::new().await;
    let node = |name, site| mesh.node(name).label("cell", site).http();
    let [mut office, mut till] = Up::start_all([node("hq", "hq"), node("till", "north")]).await;
    is_recorded(&office, &till).await;
    let backup = |name: &str| mesh.folder().join(name);
    mesh.run(&office, "node backup without-root").await.ok();

    let port = ports::tcp().port();
    let curl = async |root: &Path| {
        echoes(std::process::Command::new("curl"), root, (NAME, "127.0.0.1", port)).await
    };
    let serves = async |root: &Path| {
        eventually("the name is served", PATIENCE, async || curl(root).await).await;
    };
    let stolen = make_root(&mesh, &office).await;
    office.apply(&named_app("north", port).write(&mesh, "app.toml").await).await.ok();
    mesh.run(&office, "site rename north Harbour --yes").await.ok();
    serves(&stolen).await;
    mesh.run(&office, "node backup with-stolen-root").await.ok();
    mesh.run(&till, "node backup of-till").await.ok();

    mesh.run(&office, "mesh https --key next.key --replace").await.ok();
    let present = mesh.run(&office, "mesh https root").await.ok();
    let root = mesh.write("next.crt", &present);
    serves(&root).await;
    restore(&mut till, &backup("of-till")).await;
    serves(&root).await;

    for (name, file) in [("without-root", "third.key"), ("with-stolen-root", "https.key")] {
        till.kill();
        restore(&mut office, &backup(name)).await;
        let refused = mesh.run(&office, &format!("mesh https --key {file}")).await.refused();
        assert!(refused.contains("restored from a backup"), "{refused}");

        till.restart().await;
        eventually("the office has the present root", PATIENCE, async || {
            let answer = mesh.run(&office, "mesh https root").await;
            holds(answer.stdout == present, answer)
        })
        .await;
        serves(&root).await;
    }
    assert!(!mesh.folder().join("third.key").exists());
    let refused = mesh.run(&office, "mesh https --replace").await.refused();
    assert!(refused.contains("may have been stolen"), "{refused}");
    eventually("a mistaken replacement is undone", PATIENCE, async || {
        let answer = mesh.run(&office, "mesh https --replace --not-stolen").await;
        holds(answer.code == Some(0), answer)
    })
    .await;
    serves(&stolen).await;

    office.verb(["access", "revoke", till.id(), "--key", mesh.key().to_str().unwrap()]).await.ok();
    eventually("the revoked gateway no longer listens", PATIENCE, async || {
        let ready = http::get(till.http().await, NAME, "/.well-known/wattle/ready").await;
        holds(ready.status == 503 && curl(&stolen).await.is_err(), ready.text)
    })
    .await;
}

#[tokio::test]
async fn a_gateway_whose_clock_starts_in_1970_serves_a_certificate_that_devices_accept() {
    let test = "a gateway in 1970";
    if !Clock::is_available(test) || !requirement::programs(test, &["curl"]) {
        return;
    }
    let mesh = TestMesh::new().await;
    let clock = Clock::new(mesh.folder(), "till");
    let mut till = mesh.node("till").label("cell", "north").clock(&clock).http().start().await;
    let (root, port) = (make_root(&mesh, &till).await, ports::tcp().port());
    till.apply(&named_app("north", port).write(&mesh, "app.toml").await).await.ok();

    let serves = async || {
        eventually("the name is served", PATIENCE, async || {
            echoes(std::process::Command::new("curl"), &root, (NAME, "127.0.0.1", port)).await
        })
        .await;
    };
    serves().await;
    till.kill();
    clock.set_unix_time(60);
    till.restart().await;
    serves().await;
}

#[tokio::test]
async fn the_only_node_of_a_mesh_with_operators_certifies_its_own_site() {
    if !requirement::programs("HTTPS on a single node", &["curl"]) {
        return;
    }
    let mesh = TestMesh::new().await;
    let node = mesh.node("till").label("cell", "north").http().start().await;
    mesh.admin(&node).await;
    let port = ports::tcp().port();
    named_app("north", port).write(&mesh, "app.toml").await;

    for line in ["mesh https", "apply app.toml"] {
        mesh.run(&node, &format!("{line} --operator-key admin.key")).await.ok();
    }
    let root = mesh.write("root.crt", mesh.run(&node, "mesh https root").await.ok());
    eventually("the name is served", PATIENCE, async || {
        echoes(std::process::Command::new("curl"), &root, (NAME, "127.0.0.1", port)).await
    })
    .await;
}
