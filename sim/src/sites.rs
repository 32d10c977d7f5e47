//! A retail chain of any size in the simulator, for the benchmark and the tests of large meshes.

use std::ops::Range;
use std::time::Duration;

use wattle_contracts::id::{ComponentId, Digest};
use wattle_contracts::record::{App, UpdatePolicy};

use crate::simulated_mesh::NodePlan;
use crate::simulated_mesh::fabric::Quality;
use crate::{GossipBy, Scenario, Settings, SimulatedMesh};

/// Number of nodes in the office. They are the first nodes of the mesh.
pub const OFFICE_NODES: usize = 3;

/// Number of tills in each shop.
pub const TILLS: usize = 2;

/// Number of shops that open in one second.
const OPENINGS_PER_SECOND: usize = 20;

const SECOND: Duration = Duration::from_secs(1);

const MANIFEST: &str = r#"
app = "chain"

[component.till]
wasm = "till.wasm"
on = { role = "till" }
per = "cell"
replicas = 2

[component.office]
wasm = "office.wasm"
on = { cell = "hq" }
replicas = 2

[provider.stock]
contract = "wasi:keyvalue"
on = { role = "till" }
per = "cell"

[provider.books]
contract = "wasi:keyvalue"
on = { cell = "hq" }

[provider.sales]
contract = "wattle:messaging"
subjects = ["sales.>"]

[[link]]
from = "till"
contract = "wasi:keyvalue"
to = "stock"

[[link]]
from = "till"
contract = "wattle:messaging"
to = "sales"

[[link]]
from = "office"
contract = "wasi:keyvalue"
to = "books"

[[subscribe]]
component = "office"
subjects = ["sales.>"]

[[timer]]
component = "till"
every = "5min"

[[http]]
component = "till"
"#;

/// The scenario from which the app is read. It has one shop.
const SCENARIO: &str = r#"
name = "chain"
run = "1h"
[[nodes]]
group = "hq"
count = 3
labels = { cell = "hq" }
[[nodes]]
group = "shop"
labels = { cell = "shop-0", role = "till" }
[[app]]
manifest = "chain.toml"
"#;

/// An office and its shops, with an app that has a component, a store and a timer in each shop.
#[derive(Debug)]
pub struct RetailChain {
    /// The mesh.
    pub mesh: SimulatedMesh,
    /// The app, in its latest version.
    pub app: App,
    /// The policy with which it is declared.
    pub policy: UpdatePolicy,
    till: ComponentId,
}

impl RetailChain {
    /// Starts the office, and declares the app there. The tills are down, and will join through the node that
    /// `door` returns for their number.
    pub fn new(seed: u64, shops: usize, door: impl Fn(usize) -> usize) -> anyhow::Result<Self> {
        let read = |name: &str| Ok((name.into(), MANIFEST.into()));
        let scenario = Scenario::parse("chain.toml", SCENARIO, &read)?;
        let declared = scenario.apps.first().ok_or_else(|| anyhow::anyhow!("there is no app"))?;
        let plan = |number: usize| {
            let (cell, role) = match number.checked_sub(OFFICE_NODES) {
                None => ("hq".to_owned(), "office"),
                Some(till) => (format!("shop-{}", till / TILLS), "till"),
            };
            NodePlan {
                name: format!("{cell}/{number}"),
                labels: [("cell".into(), cell), ("role".into(), role.into())].into(),
                join: vec![if number < OFFICE_NODES { 0 } else { door(number) }],
                ..NodePlan::default()
            }
        };
        let mut plans: Vec<NodePlan> = (0..OFFICE_NODES + shops * TILLS).map(plan).collect();
        plans.iter_mut().take(1).for_each(|founder| founder.join.clear());
        let links = Quality { latency: Duration::from_millis(20), ..Quality::default() };
        let settings = Settings { gossip_by: GossipBy::StandIn, ..Settings::default() };
        let mut chain = Self {
            mesh: SimulatedMesh::new(seed, &plans, links, settings),
            app: declared.app.clone(),
            policy: declared.update.clone(),
            till: "chain/till".parse()?,
        };
        (0..OFFICE_NODES).for_each(|number| chain.mesh.start(number));
        chain.run_for(5 * SECOND);
        chain.declare(0);
        Ok(chain)
    }

    /// The numbers of all tills.
    pub fn tills(&self) -> Range<usize> {
        OFFICE_NODES..self.mesh.len()
    }

    /// Starts the tills, shop by shop. Those of one shop discover each other by multicast.
    pub fn open_shops(&mut self) {
        for (shop, first) in self.tills().step_by(TILLS).enumerate() {
            (first..first + TILLS).for_each(|till| self.mesh.start(till));
            (first + 1..first + TILLS).for_each(|till| self.mesh.discover(till, first));
            if (shop + 1) % OPENINGS_PER_SECOND == 0 {
                self.run_for(SECOND);
            }
        }
    }

    /// Declares [`RetailChain::app`] at a node.
    pub fn declare(&mut self, number: usize) {
        self.mesh.declare(number, &self.app, &self.policy);
    }

    /// Declares a new version of both components at the office.
    pub fn deploy(&mut self) {
        for spec in self.app.components.values_mut() {
            spec.digest = Digest::of(spec.digest.as_bytes());
        }
        self.declare(0);
    }

    /// Waits until all tills run the latest version, and the office has that from each shop's summary. Returns the
    /// time that this took, or `None` after `limit`.
    pub fn wait_until_current(&mut self, limit: Duration) -> Option<Duration> {
        let wanted = self.app.components.get(&self.till.name).map(|spec| spec.digest);
        let (id, tills) = (self.till.clone(), self.tills());
        self.mesh.wait_for(SECOND / 4, limit, |mesh| {
            mesh.take_seen();
            let reported = |till: usize, by: usize| {
                mesh.mesh_state(by)?.runs(mesh.id_of(till)?)?.components.get(&id).copied()
            };
            let is_known =
                |till| reported(till, 0).is_some_and(|at| reported(till, till) == Some(at));
            tills.clone().all(|till| mesh.version_of(till, &id) == wanted && is_known(till))
        })
    }

    /// Advances time, and discards the events.
    pub fn run_for(&mut self, time: Duration) {
        self.mesh.wait_for(SECOND, time, |mesh| {
            mesh.take_seen();
            false
        });
    }

    /// Advances time, and returns the bytes per second that each node sent and received.
    pub fn traffic(&mut self, time: Duration) -> Vec<u64> {
        let total = |mesh: &SimulatedMesh, number| mesh.bytes_of(number) + mesh.bytes_to(number);
        let before: Vec<u64> =
            (0..self.mesh.len()).map(|number| total(&self.mesh, number)).collect();
        self.run_for(time);
        let rate = |(number, before)| (total(&self.mesh, number) - before) / time.as_secs().max(1);
        before.into_iter().enumerate().map(rate).collect()
    }
}
