//! Three machines, each with its own network namespace, disk and clock, that hold the replicas of three stores.

use std::ffi::OsStr;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::SmallRng;
use serde_json::Value;
use wattle_tests::clock::Clock;
use wattle_tests::disk::SmallDisk;
use wattle_tests::manifest::ManifestText;
use wattle_tests::network::{Network, Place};
use wattle_tests::node::meet;
use wattle_tests::wait::{eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up, requirement};

use super::gateway::Gateway;
use super::load::RECOVERY;

pub(super) const STORES: [&str; 3] = ["teller/keys", "teller/bank", "teller/files"];

const HTTP: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 8080);

/// The time after which a client gives up a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);

/// The timeout of a call. It also ends a transaction whose node was lost, which blocks the database until then.
const CALL_TIMEOUT: &str = "3s";

const DISK_MIB: u64 = 160;

/// The nodes come first, so that they end before their disks.
pub(super) struct Cluster {
    pub(super) nodes: [TestNode; 3],
    pub(super) disks: [SmallDisk; 3],
    pub(super) clocks: [Clock; 3],
    pub(super) places: [Place; 3],
    pub(super) network: Network,
    pub(super) mesh: TestMesh,
}

impl Cluster {
    /// Whether this machine can run one. If not, reports `test` as skipped.
    pub(super) fn is_available(test: &str) -> bool {
        requirement::networks(test) && requirement::block_devices(test) && Clock::is_available(test)
    }

    /// Starts the nodes and the app.
    pub(super) async fn start() -> Self {
        let (mesh, mut network) = (TestMesh::new().await, Network::new());
        let names = ["a", "b", "c"];
        let places = names.map(|_| network.place());
        let disks = names
            .map(|name| SmallDisk::ext4(&mesh.folder().join(format!("disk-{name}")), DISK_MIB));
        let clocks = names.map(|name| Clock::new(mesh.folder(), name));
        let up = |at: usize| {
            let node = mesh.node(names[at]).at(&places[at]).clock(&clocks[at]);
            node.data(disks[at].folder().join("data")).args(["--http", &HTTP.to_string()])
        };
        let nodes = Up::start_all([0, 1, 2].map(up)).await;
        meet(&nodes.each_ref(), RECOVERY).await;
        nodes[0].apply(&manifest(&mesh, "replicas = 3", CALL_TIMEOUT).await).await.ok();
        let mut cluster = Self { nodes, disks, clocks, places, network, mesh };
        cluster.is_whole("the start").await;
        cluster
    }

    pub(super) fn gateways(&self) -> Vec<Gateway> {
        let gateway = |place: &Place| Gateway {
            place: Some(place.clone()),
            address: HTTP,
            timeout: REQUEST_TIMEOUT,
        };
        self.places.iter().map(gateway).collect()
    }

    /// Takes the backups that [`Self::backup`] names.
    pub(super) async fn back_up(&self) {
        for (at, node) in self.nodes.iter().enumerate() {
            node.verb([OsStr::new("backup"), self.backup(at).as_os_str()]).await.ok();
        }
    }

    pub(super) fn backup(&self, at: usize) -> PathBuf {
        self.mesh.folder().join(format!("backup-{at}"))
    }

    /// Chooses a node, mostly the leader of a store, and describes it.
    pub(super) async fn choose_target(&self, rng: &mut SmallRng) -> (usize, String) {
        let (choice, any) = (rng.random_range(0..=STORES.len()), rng.random_range(0..3));
        let leaders = leaders(&self.nodes[0], &self.nodes).await;
        let target = leaders.get(choice).copied().unwrap_or(any);
        let led = STORES.into_iter().zip(leaders).filter(|(_, leader)| *leader == target);
        let led: Vec<&str> = led.map(|(store, _)| store).collect();
        (target, format!("{}, which leads {led:?}", self.nodes[target].name()))
    }

    /// Waits until each store has three sound voters. Fails if a node has exited.
    pub(super) async fn is_whole(&mut self, after: &str) {
        let what = format!("the stores are whole after {after}");
        let Self { nodes, .. } = self;
        eventually(&what, RECOVERY, async || {
            nodes.iter_mut().for_each(TestNode::assert_running);
            tokio::time::sleep(Duration::from_millis(100)).await;
            has_voters(&nodes[0], 3).await
        })
        .await;
    }
}

/// The app, with `replication` as the settings of all stores.
pub(super) async fn manifest(mesh: &TestMesh, replication: &str, timeout: &str) -> PathBuf {
    let text = format!(
        "app = \"teller\"\n\
         [component.teller]\nwasm = \"teller.wasm\"\nreplicas = \"all\"\nuses = [\"keys\", \"bank\", \"files\"]\n\
         limits = {{ time = \"{timeout}\" }}\n\
         [provider.keys]\ncontract = \"wasi:keyvalue\"\n{replication}\n\
         [provider.bank]\ncontract = \"wattle:sql\"\n{replication}\n\
         [provider.files]\ncontract = \"wasi:blobstore\"\n{replication}\n\
         [[http]]\ncomponent = \"teller\"\n"
    );
    ManifestText::new(text).write(mesh, "teller.toml").await
}

/// The indices of the nodes that lead [`STORES`], as `asked` reports them.
pub(super) async fn leaders(asked: &TestNode, nodes: &[TestNode]) -> [usize; 3] {
    eventually("each store has a leader", RECOVERY, async || {
        let sets = replica_sets(asked).await;
        let found =
            sets.each_ref().map(|set| nodes.iter().position(|node| set["leader"] == node.id()));
        holds(!found.contains(&None), &sets).map(|()| found.map(Option::unwrap))
    })
    .await
}

/// Whether `asked` reports exactly `count` members of each store, all of them sound voters.
pub(super) async fn has_voters(asked: &TestNode, count: usize) -> Result<(), String> {
    let is_sound = |member: &Value| {
        let has_data = member["role"] == "leader" || member["role"] == "follower";
        has_data
            && member["voter"] == true
            && member["reachable"] == true
            && member["problem"].is_null()
    };
    let is_whole = |set: &Value| {
        let members = set["members"].as_array();
        set["quorum"] == true
            && members.is_some_and(|all| all.len() == count && all.iter().all(is_sound))
    };
    let sets = replica_sets(asked).await;
    holds(sets.iter().all(is_whole), sets.map(|set| set.to_string()))
}

/// The replicas of [`STORES`]; null for a store that is not replicated.
pub(super) async fn replica_sets(asked: &TestNode) -> [Value; 3] {
    let stores = asked.api("/v1/stores").await;
    STORES.map(|name| {
        let store = stores.as_array().unwrap().iter().find(|store| store["store"] == name);
        store.map_or(Value::Null, |store| store["replication"].clone())
    })
}
