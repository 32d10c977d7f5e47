//! Executes a scenario on real processes in network namespaces. Steps wait for conditions, never for the scenario's clock,
//! and no request is sent twice.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::time::Duration;

use tokio::task::JoinSet;
use wattle_contracts::key::SigningKey;
use wattle_mesh_core::routing::carries;
use wattle_sim::scenario::{Fault, FaultKind};
use wattle_sim::{Scenario, SimulatedMesh};
use wattle_tests::http::HttpConnection;
use wattle_tests::manifest::ManifestText;
use wattle_tests::network::{Network, Place};
use wattle_tests::view::{Apps, Nodes};
use wattle_tests::wait::{eventually, holds, within};
use wattle_tests::{TestMesh, TestNode};

use super::observed::{Observed, Placement, Response};
use super::outside::OutsideServers;
use super::steps::{self, Action, Connectivity};

/// The address of each node's gateway, in its own namespace.
const GATEWAY: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 8080));

/// Timeout of each awaited condition. Nodes compile at a low priority, which takes minutes on an overloaded machine.
const TIMEOUT: Duration = Duration::from_secs(300);

/// Runs `scenario`, whose only app has the file `manifest`.
pub(super) async fn run(scenario: &Scenario, manifest: &Path) -> Observed {
    let mut driver = Driver::start(scenario).await;
    driver.declare(manifest).await;
    let mut observed = Observed::default();
    for step in steps::of(scenario) {
        if step.is_settled {
            observed.responses.extend(std::mem::take(&mut driver.requests).join_all().await);
            let placement = driver.settle(step.at).await;
            observed.placements.extend(step.compares_placement().then_some((step.at, placement)));
        }
        match step.action {
            Action::Request(index) => driver.send(index).await,
            Action::Begin(fault) => driver.begin(fault, &mut observed).await,
            Action::End(fault) => driver.end(fault).await,
            Action::Finish => {}
        }
    }
    observed
}

struct Driver<'a> {
    scenario: &'a Scenario,
    nodes: Vec<TestNode>,
    places: Vec<Place>,
    network: Network,
    outside: OutsideServers,
    /// The requests in progress, each with its index in the scenario's load.
    requests: JoinSet<(usize, Response)>,
    mesh: TestMesh,
}

impl<'a> Driver<'a> {
    /// Starts the nodes with the keys of the simulated ones, since placement depends on node ids.
    async fn start(scenario: &'a Scenario) -> Self {
        let (mesh, mut network) = (TestMesh::new().await, Network::new());
        let places: Vec<Place> = scenario.nodes.iter().map(|_| network.place()).collect();
        let timeouts = scenario.load.iter().map(|load| steps::request(load).1.timeout());
        let timeout = timeouts.max().unwrap().as_secs().to_string();
        let keys = SimulatedMesh::keys_of(places.len());
        let mut nodes = Vec::new();
        for ((plan, place), key) in scenario.nodes.iter().zip(&places).zip(keys) {
            write_key(&mesh.folder().join(&plan.name), &key);
            let joins =
                plan.join.iter().map(|peer| format!("--join={}", places[*peer].join_address()));
            let up = mesh.node(&plan.name).at(place).discovery(joins).args(["--no-mdns"]);
            let up = up.args(["--http", &GATEWAY.to_string()]);
            let up = up.args(["--http-timeout", &timeout, "--drain", &timeout]);
            let up = plan.labels.iter().fold(up, |up, (key, value)| up.label(key, value));
            nodes.push(up.start().await);
        }
        let outside = OutsideServers::start(&scenario.outside, &places);
        Self { scenario, nodes, places, network, outside, requests: JoinSet::new(), mesh }
    }

    /// Applies the manifest, and waits until each node has the components that may move to it. The simulator does not
    /// transfer artifacts.
    async fn declare(&self, manifest: &Path) {
        let declared = &self.scenario.apps[0];
        let text = ManifestText::new(fs::read_to_string(manifest).unwrap());
        let signed = text.write(&self.mesh, "app.toml").await;
        self.settle(declared.at).await;
        let mut apply = self.nodes[declared.on.iter().next().unwrap()].command(["apply"]);
        let output = within("apply", TIMEOUT, apply.arg(signed).kill_on_drop(true).output()).await;
        assert!(output.as_ref().is_ok_and(|output| output.status.success()), "{output:?}");
        for (node, plan) in self.nodes.iter().zip(&self.scenario.nodes) {
            let specs = declared.app.components.values();
            let needed = specs.filter(|spec| carries(&plan.labels, &spec.on)).count();
            eventually(&format!("{} has its artifacts", plan.name), TIMEOUT, async || {
                let files = fs::read_dir(node.data().join("artifacts")).into_iter().flatten();
                let files: Vec<_> = files.flatten().map(|file| file.file_name()).collect();
                let complete =
                    files.iter().filter(|name| name.to_string_lossy().ends_with(".wasm"));
                holds(complete.count() >= needed, &files)
            })
            .await;
        }
    }

    /// Waits until each node sees exactly the nodes that it reaches just before `at`, and sees every component running on
    /// the nodes where it places it. Returns what the nodes run.
    async fn settle(&self, at: Duration) -> Placement {
        let connectivity = Connectivity::before(self.scenario, at);
        let is_declared = at > self.scenario.apps[0].at;
        eventually(&format!("the mesh has settled at {at:?}"), TIMEOUT, async || {
            let mut placement = Placement::new();
            for node in (0..self.nodes.len()).filter(|node| connectivity.is_up(*node)) {
                for id in self.settled_view(node, &connectivity, is_declared).await? {
                    placement.entry(id.parse().unwrap()).or_default().insert(node);
                }
            }
            Ok(placement)
        })
        .await
    }

    /// The components and stores of one node, or the reason why its view has not settled.
    async fn settled_view(
        &self,
        number: usize,
        connectivity: &Connectivity<'_>,
        is_declared: bool,
    ) -> Result<Vec<String>, String> {
        let (node, name) = (&self.nodes[number], self.nodes[number].name());
        let view: Nodes = serde_json::from_value(node.api("/v1/nodes").await).unwrap();
        for (other, peer) in self.nodes.iter().enumerate() {
            let seen = view.get(peer.id());
            let is_expected = if connectivity.reaches(number, other) {
                seen.is_some_and(|seen| seen.is_up())
            } else {
                seen.is_none_or(|seen| seen.status != "alive" && !seen.connected)
            };
            holds(is_expected, (name, peer.name(), seen))?;
        }
        let apps: Apps = serde_json::from_value(node.api("/v1/apps").await).unwrap();
        holds(apps.apps.is_empty() != is_declared, (name, &apps))?;
        let running = |id: &String| -> BTreeSet<&String> {
            let hosts = view.nodes.iter().filter(|seen| seen.is_up() && seen.runs.contains(id));
            hosts.map(|seen| &seen.id).collect()
        };
        for component in apps.components() {
            let running = running(&component.id);
            holds(running == component.placed.iter().collect(), (name, component, &running))?;
        }
        for store in apps.apps.iter().flat_map(|app| &app.providers) {
            let home = store.home.iter().filter(|id| view.get(id).is_some_and(|seen| seen.is_up()));
            holds(running(&store.id) == home.collect(), (name, store))?;
        }
        Ok(view.get(node.id()).unwrap().runs.clone())
    }

    async fn send(&mut self, index: usize) {
        let (gateway, plan) = steps::request(&self.scenario.load[index]);
        let stream = self.places[gateway].tcp_socket().connect(GATEWAY).await;
        let mut connection = HttpConnection::over(stream.expect("the gateway listens")).await;
        let plan = plan.clone();
        self.requests.spawn(async move {
            let answer = connection.request(plan.method().as_str(), plan.host(), plan.path()).await;
            (index, Response::new(answer.status, answer.error.is_some(), answer.text.as_bytes()))
        });
    }

    async fn begin(&mut self, fault: &Fault, observed: &mut Observed) {
        for node in fault.on.iter() {
            match &fault.what {
                FaultKind::Cut { others, out: true, inward: true, flap: None } => {
                    for other in others.iter() {
                        self.network.cut_between(&self.places[node], &self.places[other]);
                    }
                }
                FaultKind::Crash { wipe: false, .. } => self.nodes[node].kill(),
                FaultKind::Leave { upgrade: false, .. } => self.terminate(node, observed).await,
                other => panic!("{other:?} is not implemented for real nodes"),
            }
        }
    }

    /// Sends SIGTERM once all open requests are inside their components, and waits until the node has begun to stop.
    async fn terminate(&mut self, node: usize, observed: &mut Observed) {
        eventually("each request has reached its outside host", TIMEOUT, async || {
            while let Some(finished) = self.requests.try_join_next() {
                observed.responses.extend([finished.unwrap()]);
            }
            holds(self.outside.in_progress() >= self.requests.len(), self.requests.len())
        })
        .await;
        self.nodes[node].process().terminate();
        eventually("the gateway closes", TIMEOUT, async || {
            let connection = self.places[node].tcp_socket().connect(GATEWAY).await;
            holds(connection.is_err(), connection)
        })
        .await;
    }

    async fn end(&mut self, fault: &Fault) {
        if matches!(fault.what, FaultKind::Cut { .. }) {
            return self.network.heal();
        }
        for node in fault.on.iter() {
            let status = self.nodes[node].end(TIMEOUT).await;
            assert_eq!(status.success(), matches!(fault.what, FaultKind::Leave { .. }), "{status}");
            self.nodes[node].restart().await;
        }
    }
}

fn write_key(data: &Path, key: &SigningKey) {
    DirBuilder::new().mode(0o700).create(data).unwrap();
    let file = File::options().write(true).create_new(true).mode(0o600).open(data.join("node.key"));
    file.unwrap().write_all(key.to_text().as_bytes()).unwrap();
}
