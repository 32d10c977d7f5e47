//! The nodes of a schedule, with their labels and disks, and the store that they declare.

use std::path::PathBuf;
use std::rc::Rc;

use serde_json::Value;
use wattle_tests::disk::{FrozenDisk, SmallDisk};
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually};
use wattle_tests::{TestMesh, TestNode, Up};

use super::client::Client;
use super::schedule::{Declaration, NODES, SOUTH, Schedule, Step};

/// The fields are dropped in this order: the nodes end before their disks are unmounted.
pub(super) struct Cluster {
    pub(super) client: Rc<Client>,
    pub(super) store: Declaration,
    /// Whether each node is in each pool.
    pools: [[bool; 2]; NODES.len()],
    is_down: [bool; NODES.len()],
    pub(super) nodes: [TestNode; NODES.len()],
    /// Empty unless a disk hangs in this schedule.
    disks: Vec<SmallDisk>,
    pub(super) mesh: TestMesh,
}

impl Cluster {
    pub(super) async fn new(schedule: &Schedule) -> Self {
        let mesh = TestMesh::new().await;
        let mut disks = Vec::new();
        if schedule.turns.iter().any(|turn| turn.step == Step::Hang) {
            disks.extend(
                NODES.map(|it| SmallDisk::ext4(&mesh.folder().join(format!("disk-{it}")), 256)),
            );
        }
        let folder = |node: usize| {
            disks.get(node).map_or(mesh.folder(), SmallDisk::folder).join(NODES[node])
        };
        let client = Rc::new(Client::new(schedule, (0..NODES.len()).map(folder).collect()));

        let store = schedule.store;
        let pools = [[true, false], [true, true], [true, true], [store.is_per_site, true]];
        let nodes: [Up; NODES.len()] =
            std::array::from_fn(|node| up(&mesh, node, folder(node), pools[node]));
        let nodes = Up::start_all(nodes).await;
        meet(&nodes.each_ref(), PATIENCE).await;
        for node in &nodes {
            client.note(&format!("{} is {}, in {}", node.name(), node.id(), node.data().display()));
        }
        Self { client, store, pools, is_down: [false; NODES.len()], nodes, disks, mesh }
    }

    /// The index of the node with this id.
    pub(super) fn index(&self, id: &Value) -> usize {
        self.nodes.iter().position(|node| *id == node.id()).unwrap()
    }

    /// The nodes of `site` that `on` selects.
    pub(super) fn selected(&self, site: usize) -> Vec<usize> {
        let is_selected = |node: &usize| {
            self.store.site_of(*node) == site
                && self.store.pool.is_none_or(|pool| self.pools[*node][pool])
        };
        (0..NODES.len()).filter(is_selected).collect()
    }

    /// Writes the manifest of `store` with `more` sections, and returns its path.
    pub(super) fn manifest(&self, store: &Declaration, more: &str) -> String {
        let text = format!("{}\n{more}", store.manifest());
        self.client.note(&text.replace('\n', "; "));
        self.mesh.write("app.toml", text).to_str().unwrap().to_owned()
    }

    /// Applies the manifest with `more` sections. It does not wait for the store, which may need a remedy.
    pub(super) async fn declare(&self, node: usize, more: &str) {
        let manifest = self.manifest(&self.store, more);
        self.client.insist(node, &["apply", &manifest, "--wait", "0"]).await;
    }

    /// Stops `node`, and toggles its label for the selected pool. The last such node of a site changes nothing.
    pub(super) async fn relabel(&mut self, node: usize) {
        let pool = self.store.pool.unwrap_or(0);
        let site = self.store.site_of(node);
        let mut others =
            (0..NODES.len()).filter(|it| *it != node && self.store.site_of(*it) == site);
        let has_substitute = others.any(|other| self.pools[other][pool]);

        self.pools[node][pool] ^= has_substitute;
        self.stop(node).await;
    }

    pub(super) fn freeze(&self, node: usize) -> FrozenDisk<'_> {
        self.client.note(&format!("the disk of {} hangs", NODES[node]));
        self.disks[node].freeze()
    }

    pub(super) async fn stop(&mut self, node: usize) {
        self.client.note(&format!("{} stops", NODES[node]));
        let status = self.nodes[node].stop(PATIENCE).await;
        assert!(status.success(), "{} has ended with {status}", NODES[node]);
        self.is_down[node] = true;
    }

    pub(super) fn kill(&mut self, node: usize) {
        self.client.note(&format!("{} is killed", NODES[node]));
        self.nodes[node].assert_running();
        self.nodes[node].kill();
        self.is_down[node] = true;
    }

    /// Starts `node` with its present labels, if it is down.
    pub(super) async fn start(&mut self, node: usize) {
        if std::mem::take(&mut self.is_down[node]) {
            self.client
                .note(&format!("{} starts in the pools {:?}", NODES[node], self.pools[node]));
            let up = up(&self.mesh, node, self.nodes[node].data().into(), self.pools[node]);
            self.nodes[node] = up.admitted().start().await;
        }
    }

    /// Starts the nodes that are down, and waits until all know each other with their present labels.
    pub(super) async fn start_all(&mut self) {
        for node in 0..NODES.len() {
            self.start(node).await;
            self.nodes[node].assert_running();
        }

        let is_current = |seen: &&Value| {
            let mut pools = self.pools[self.index(&seen["id"])].into_iter().enumerate();
            seen["standing"] == "alive"
                && pools.all(|(pool, is_in)| {
                    (seen["labels"][format!("pool-{pool}")] == "true") == is_in
                })
        };
        for node in &self.nodes {
            eventually("the nodes have met", PATIENCE, async || {
                let seen = node.api("/v1/nodes").await;
                let count = seen["nodes"].as_array().unwrap().iter().filter(is_current).count();
                if count == NODES.len() { Ok(()) } else { Err(seen.to_string()) }
            })
            .await;
        }
    }
}

fn up(mesh: &TestMesh, node: usize, folder: PathBuf, pools: [bool; 2]) -> Up {
    mesh.node(NODES[node])
        .args(["--name", NODES[node]])
        .data(folder)
        .label("shop", if node == SOUTH { "south" } else { "north" })
        .label("pool-0", &pools[0].to_string())
        .label("pool-1", &pools[1].to_string())
}
