//! Real components with SQL databases and blob stores in a simulated mesh. They need `cargo xtask guests`.

use std::path::Path;
use std::time::Duration;

use wattle_contracts::id::Digest;
use wattle_contracts::record::{RecordBody, RecordKey};
use wattle_sim::simulated_mesh::RequestPlan;
use wattle_sim::simulated_mesh::event::SimEvent;
use wattle_sim::simulated_mesh::nodes::NodeSet;
use wattle_sim::wasm::Code;
use wattle_sim::{Scenario, Settings, SimulatedMesh};

use super::create;

/// The node of the components, and the home of the stores.
const FRONT: usize = 0;
const HOME: usize = 1;

/// Two nodes, and an app with these guests and the rest of a manifest.
fn scenario(guests: &[&str], app: &str, load: &str) -> Scenario {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/guests");
    let component = |name: &&str| {
        let file = folder.join(name).with_extension("wasm");
        format!("[component.{name}]\nwasm = \"{}\"\non = {{ at = \"front\" }}\n", file.display())
    };
    let manifest =
        format!("app = \"a\"\n{}{app}", guests.iter().map(component).collect::<String>());
    let node = |name| format!("[[nodes]]\ngroup = \"{name}\"\nlabels = {{ at = \"{name}\" }}\n");
    let text = format!(
        "name = \"stores\"\nrun = \"3min\"\n[mesh.links]\nlatency = \"20ms\"\n{}[[app]]\nmanifest = \"m\"\n{load}",
        ["front", "home"].map(node).concat()
    );
    Scenario::parse("s", &text, &|_| Ok(("m".into(), manifest.clone())))
        .unwrap_or_else(|error| panic!("{error}"))
}

fn provider(name: &str, contract: &str) -> String {
    format!("[provider.{name}]\ncontract = \"{contract}\"\non = {{ at = \"home\" }}\n")
}

fn link(from: &str, contract: &str, to: &str) -> String {
    format!("[[link]]\nfrom = \"{from}\"\ncontract = \"{contract}\"\nto = \"{to}\"\n")
}

struct Mesh(SimulatedMesh);

impl Mesh {
    fn new(scenario: &Scenario) -> Self {
        let code = Some(Code::load(scenario).unwrap().with_stores(scenario, create).unwrap());
        let settings = Settings { code, ..Settings::default() };
        let mut mesh = Self(SimulatedMesh::new(3, &scenario.nodes, scenario.usual, settings));
        [FRONT, HOME].into_iter().for_each(|node| mesh.0.start(node));
        mesh.wait(20);
        let app = scenario.apps[0].app.clone();
        mesh.0.edit(FRONT, RecordKey::App(app.name.clone()), RecordBody::of_app(app));
        mesh.wait(20);
        mesh
    }

    fn wait(&mut self, seconds: u64) {
        self.0.run_until(self.0.now().plus(Duration::from_secs(seconds)));
    }

    fn restart_home(&mut self) {
        self.0.kill(HOME);
        self.wait(2);
        self.0.start(HOME);
        self.wait(30);
    }

    /// Runs `act` while the home is partitioned.
    fn partitioned(&mut self, act: impl FnOnce(&mut Self)) {
        let cuts = [(FRONT, HOME), (HOME, FRONT)]
            .map(|(from, to)| self.0.block(NodeSet::of([from]), NodeSet::of([to])));
        self.wait(30);
        act(self);
        cuts.into_iter().for_each(|cut| self.0.undo(cut));
        self.wait(90);
    }

    /// The status of the response to a request, and the hash of its body.
    fn request(&mut self, method: &str, path: &str, body: &[u8]) -> (u16, Digest) {
        let request =
            http::Request::builder().method(method).uri(format!("http://localhost{path}"));
        let request = request.body(body.to_vec()).unwrap();
        self.0.take_seen();
        assert!(
            self.0.request(FRONT, &RequestPlan::new(&request, Duration::from_secs(20)).unwrap())
        );
        self.wait(21);
        let response = self.0.take_seen().into_iter().find_map(|event| match event.what {
            SimEvent::Responded { status, body, .. } => Some((status, body)),
            _ => None,
        });
        response.unwrap()
    }
}

fn response(status: u16, body: impl AsRef<[u8]>) -> (u16, Digest) {
    (status, Digest::of(body.as_ref()))
}

const ALBUM_ROUTE: &str = "[[http]]\ncomponent = \"album\"\n";

fn album(grant: &str) -> Mesh {
    let store = provider("photos", "wasi:blobstore") + &link("album", "wasi:blobstore", "photos");
    Mesh::new(&scenario(&["album"], &format!("{store}{grant}\n{ALBUM_ROUTE}"), ""))
}

#[test]
fn a_streamed_object_survives_a_crash_and_is_unavailable_in_a_partition() {
    let mut mesh = album("");
    // Several times the buffer between a component and its store.
    let photo: Vec<u8> = (0..1_000_000_u32).map(|at| (at % 251) as u8).collect();
    assert_eq!(mesh.request("PUT", "/cat", &photo), response(201, "kept cat\n"));
    mesh.restart_home();
    assert_eq!(mesh.request("GET", "/cat", b""), response(200, &photo));
    mesh.partitioned(|mesh| assert!(mesh.request("PUT", "/dog", b"x").0 >= 500));
    assert_eq!(mesh.request("GET", "/", b""), response(200, "cat\n"));
    assert_eq!(mesh.request("DELETE", "/cat", b""), response(200, "forgot cat\n"));
    assert_eq!(mesh.request("GET", "/cat", b"").0, 404);
}

#[test]
fn a_link_grants_only_its_containers() {
    assert_eq!(album("containers = [\"photos\"]").request("PUT", "/cat", b"x").0, 201);
    assert_eq!(album("containers = [\"other\"]").request("PUT", "/cat", b"x").0, 500);
}

#[test]
fn a_component_can_act_as_a_blob_store() {
    let app = [
        provider("values", "wasi:keyvalue"),
        link("shelf", "wasi:keyvalue", "values"),
        link("album", "wasi:blobstore", "shelf"),
        ALBUM_ROUTE.into(),
    ];
    let mut mesh = Mesh::new(&scenario(&["album", "shelf"], &app.concat(), ""));
    assert_eq!(mesh.request("PUT", "/cat", b"meow"), response(201, "kept cat\n"));
    assert_eq!(mesh.request("GET", "/cat", b""), response(200, "meow"));
    assert_eq!(mesh.request("GET", "/", b""), response(200, "cat\n"));
}

#[test]
fn a_scenario_with_postgres_is_refused() {
    let app = "[provider.db]\ncontract = \"wattle:sql\"\nbackend = \"postgres\"\n\
               settings = { url = \"postgres://db.example/a\" }\n";
    let scenario =
        scenario(&["guestbook"], &(app.to_owned() + &link("guestbook", "wattle:sql", "db")), "");
    let error = Code::load(&scenario).unwrap().with_stores(&scenario, create).unwrap_err();
    assert!(error.to_string().contains("backend `postgres` can't be simulated"), "{error}");
}

#[cfg(feature = "sqlite")]
mod sql {
    use wattle_sim::simulated_mesh::CallPlan;
    use wattle_sim::{Options, run};

    use super::*;

    fn guestbook(grant: &str, load: &str) -> Scenario {
        let app = provider("db", "wattle:sql") + &link("guestbook", "wattle:sql", "db") + grant;
        scenario(&["guestbook"], &app, load)
    }

    impl Mesh {
        fn begin_call(&mut self, function: &str, arguments: &str) {
            let plan = CallPlan {
                from: None,
                to: Some("a/guestbook".parse().unwrap()),
                contract: "wattle:any".parse().unwrap(),
                function: function.into(),
                bytes: 10,
                arguments: Some(arguments.into()),
                time: Duration::from_secs(20),
            };
            self.0.take_seen();
            assert!(self.0.call(FRONT, &plan));
        }

        #[track_caller]
        fn assert_call(&mut self, function: &str, arguments: &str, expected: &str) {
            self.begin_call(function, arguments);
            self.wait(21);
            let seen = self.0.take_seen();
            let expected = Ok(Digest::of(expected.as_bytes()));
            let is_it = |event: &SimEvent| matches!(event, SimEvent::Ran { outcome, .. } if *outcome == expected);
            assert!(seen.iter().any(|event| is_it(&event.what)), "{seen:#?}");
        }
    }

    #[test]
    fn a_crash_keeps_commits_and_loses_the_open_transaction() {
        let mut mesh = Mesh::new(&guestbook("", ""));
        mesh.assert_call("sign-all", r#"["anna", "ben"]"#, "ok");
        mesh.assert_call("sign", r#""anna""#, "ok(2)");
        let refused = r#"err("CHECK constraint failed: name <> \'\'")"#;
        mesh.assert_call("sign-all", r#"["dora", ""]"#, refused);
        // Each name takes a round trip of 40 ms, so the transaction is half done at the crash.
        mesh.begin_call("sign-all", &format!("{:?}", ["cleo"; 50]));
        mesh.wait(1);
        mesh.restart_home();
        mesh.assert_call("sign", r#""anna""#, "ok(3)");
        mesh.assert_call("guests", "", r#"ok([("anna", 3), ("ben", 1)])"#);
    }

    #[test]
    fn an_update_migrates_before_it_serves_and_is_rolled_back_if_that_fails() {
        let init = "CREATE TABLE guests (name text PRIMARY KEY, times integer); INSERT INTO guests VALUES ('anna', 10)";
        let version = |files: &[&str]| {
            let folder = tempfile::tempdir().unwrap();
            for (text, number) in files.iter().zip(1..) {
                std::fs::write(folder.path().join(format!("{number}.sql")), text).unwrap();
            }
            let db = format!("{}migrations = {:?}\n", provider("db", "wattle:sql"), folder.path());
            scenario(&["guestbook"], &(db + &link("guestbook", "wattle:sql", "db")), "")
        };
        let mut all = version(&[init]);
        let double = "UPDATE guests SET times = times * 2";
        all.apps.extend(
            [&[init, double, "SELEKT"][..], &[init, double, double]]
                .into_iter()
                .flat_map(|files| version(files).apps),
        );
        let mut mesh = Mesh::new(&all);
        mesh.assert_call("sign", r#""anna""#, "ok(11)");
        let mut update = |to: usize, expected: &str| {
            mesh.0.declare(FRONT, &all.apps[to].app, &all.apps[to].update);
            mesh.wait(30);
            let ended = format!("{:?}", mesh.0.take_seen());
            mesh.assert_call("guests", "", expected);
            ended
        };
        let ended = update(1, r#"ok([("anna", 11)])"#);
        assert!(
            ended.contains("WentBack") && ended.contains("migration failed: 3.sql:1: "),
            "{ended}"
        );
        assert!(!update(2, r#"ok([("anna", 44)])"#).contains("WentBack"));
        mesh.restart_home();
        mesh.assert_call("sign", r#""anna""#, "ok(45)");
    }

    #[test]
    fn a_writer_waits_for_an_open_transaction() {
        let mut mesh = Mesh::new(&guestbook("", ""));
        mesh.assert_call("sign", r#""anna""#, "ok(1)");
        mesh.begin_call("sign-all", &format!("{:?}", ["anna"; 50]));
        mesh.wait(1);
        mesh.assert_call("sign", r#""anna""#, "ok(52)");
    }

    #[test]
    fn a_statement_fails_in_a_partition_and_without_a_grant() {
        let mut mesh = Mesh::new(&guestbook("", ""));
        let unreachable = r#"err("the target is unreachable")"#;
        mesh.partitioned(|mesh| mesh.assert_call("sign", r#""anna""#, unreachable));
        mesh.assert_call("sign", r#""anna""#, "ok(1)");

        let mut mesh = Mesh::new(&guestbook("databases = [\"other\"]\n", ""));
        mesh.assert_call("sign", r#""anna""#, r#"err("no link grants the call")"#);
    }

    #[test]
    fn the_same_seed_gives_the_same_run() {
        let load = "[[call]]\nto = \"a/guestbook\"\nfunction = \"sign\"\narguments = '\"anna\"'\nevery = \"1s\"\n\
                    [[fault]]\nat = \"40s\"\nfor = \"10s\"\ncrash = \"home\"\n";
        let scenario = guestbook("", load);
        let code = Some(Code::load(&scenario).unwrap().with_stores(&scenario, create).unwrap());
        let options = Options { code, ..Options::default() };
        let [one, other] = [(); 2].map(|()| run(&scenario, &options, |_| {}));
        assert!(
            one.is_good() && one.counts.executed > 50,
            "{:?} {:?}",
            one.first_breach(),
            one.counts
        );
        assert_eq!(one.trace, other.trace);
    }
}
