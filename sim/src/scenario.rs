//! Scenario files (TOML): nodes, links, apps, load, faults and expectations. As in a manifest, every error
//! points at a line and column.

mod app;
mod change;
mod courier;
mod fault;
mod migrations;
mod nodes;
mod outside;
mod parse;
mod quantity;
mod raw;
mod request;
mod work_name;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use wattle_contracts::id::{AppName, ComponentId, LocalName, Subject};
pub use wattle_contracts::manifest::ManifestError as ScenarioError;
use wattle_contracts::manifest::{MAX_TEXT_FILE, decode, read_limited};
use wattle_contracts::record::{App, UpdatePolicy};

pub use self::courier::Courier;
pub use self::fault::{Fault, FaultKind};
pub use self::migrations::MigrationFiles;
pub use self::work_name::{WorkName, WorkNameError};
use crate::machine::{Behaviour, GossipBy};
use crate::outside::OutsideHost;
use crate::simulated_mesh::fabric::{NetworkLink, Quality};
use crate::simulated_mesh::nodes::NodeSet;
use crate::simulated_mesh::{CallPlan, NodePlan, RequestPlan};

/// Returns the name and text of a file that a scenario refers to, or the reason why it can't be read.
pub type Read<'a> = dyn Fn(&str) -> Result<(String, String), String> + 'a;

/// Returns the local file of a component that a manifest names by a URL.
pub type Download<'a> = dyn Fn(&Path) -> std::io::Result<PathBuf> + 'a;

/// A validated scenario.
#[derive(Debug, Clone)]
pub struct Scenario {
    /// The name.
    pub name: String,
    /// The description.
    pub about: String,
    /// The duration, in virtual time.
    pub run: Duration,
    /// The default seed.
    pub seed: u64,
    /// The factor by which a node's periodic tasks are slowed down.
    pub pace: u32,
    /// Whether nodes gossip. Without gossip, each knows only the peers that it is connected to.
    pub gossip: bool,
    /// The gossip implementation.
    pub gossip_by: GossipBy,
    /// The nodes.
    pub nodes: Vec<NodePlan>,
    /// The start time of each node.
    pub starts: Vec<Duration>,
    /// The groups that they belong to, by name.
    pub groups: BTreeMap<String, NodeSet>,
    /// Sets of nodes behind a NAT.
    pub nats: Vec<NodeSet>,
    /// The default link quality.
    pub usual: Quality,
    /// Links with a different quality.
    pub links: Vec<NetworkLink>,
    /// The offline sites, each with its courier.
    pub couriers: Vec<Courier>,
    /// The app declarations, each with its time and node.
    pub apps: Vec<Declared>,
    /// The behaviour of stub components.
    pub behaviours: BTreeMap<ComponentId, Behaviour>,
    /// The components that remain stubs when real ones run.
    pub made_up: BTreeSet<ComponentId>,
    /// The scripts of external hosts and brokers, by name.
    pub outside: BTreeMap<String, OutsideHost>,
    /// The workload.
    pub load: Vec<ScheduledLoad>,
    /// The faults.
    pub faults: Vec<Fault>,
    /// The expectations.
    pub expect: Expect,
}

/// A declaration of an app.
#[derive(Debug, Clone)]
pub struct Declared {
    /// The app.
    pub app: App,
    /// The files of its components, by name.
    pub files: BTreeMap<LocalName, PathBuf>,
    /// The files of the adapters of each component.
    pub adapters: BTreeMap<LocalName, Vec<PathBuf>>,
    /// The migrations of its providers, by name.
    pub migrations: BTreeMap<LocalName, MigrationFiles>,
    /// The update policy, if an earlier version runs.
    pub update: UpdatePolicy,
    /// The nodes on which its new component versions fail to start.
    pub fails_on: NodeSet,
    /// The time of the declaration.
    pub at: Duration,
    /// The candidate nodes, of which one is used.
    pub on: NodeSet,
}

/// An action that is done once or repeatedly, each time on one of some nodes.
#[derive(Debug, Clone)]
pub struct ScheduledLoad {
    /// The candidate nodes, of which one is used.
    pub on: NodeSet,
    /// The average interval, or `None` for a single action at `start`.
    pub every: Option<Duration>,
    /// The start time.
    pub start: Duration,
    /// The end time.
    pub until: Duration,
    /// The action.
    pub what: LoadKind,
}

/// The kind of action in a load.
#[derive(Debug, Clone)]
pub enum LoadKind {
    /// A call.
    Call(CallPlan),
    /// An HTTP request from outside the mesh.
    Request(RequestPlan),
    /// A durable message.
    Publish {
        /// The subject.
        subject: Subject,
        /// The size, in bytes.
        size: usize,
        /// The body, if a real component reads it.
        text: Option<Arc<str>>,
        /// The provider from whose broker it arrives, unless it is published in the mesh.
        broker: Option<ComponentId>,
    },
    /// A change of a record: a configuration value, or the target of a link.
    Edit {
        /// Number of keys to choose from.
        keys: u32,
        /// The share of deletes, in millionths.
        deletes_ppm: u32,
    },
}

/// The expectations of a scenario. Times count from the end of the last fault, and include two round trips of the slowest
/// courier.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expect {
    /// Time until all nodes hold every acknowledged record.
    pub converge: Duration,
    /// Time until every message is handled.
    pub deliver: Duration,
    /// Time until every declared component has the right number of replicas.
    pub place: Duration,
    /// The packet loss up to which no live node may be considered dead, in millionths.
    pub loss_ppm: u32,
    /// Maximum traffic of a node, in bytes per second over a minute.
    pub bytes: u64,
    /// Maximum number of records on a node.
    pub records: usize,
    /// The names of the disabled oracles.
    pub off: Vec<String>,
    /// The work that is meant to fail.
    pub failures: Vec<WorkName>,
}

impl Expect {
    /// Whether the failure of `name` is expected.
    pub(crate) fn expects(&self, name: &WorkName) -> bool {
        self.failures.iter().any(|expected| expected.covers(name))
    }
}

impl Default for Expect {
    fn default() -> Self {
        Self {
            converge: Duration::from_secs(30),
            deliver: Duration::from_secs(60),
            place: Duration::from_secs(60),
            loss_ppm: 100_000,
            bytes: 100_000,
            records: 10_000,
            off: Vec::new(),
            failures: Vec::new(),
        }
    }
}

/// An error from loading a scenario.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ScenarioFileError {
    /// A file can't be read.
    #[error("can't read the scenario {file}: {error}")]
    Read {
        /// The file.
        file: String,
        /// The cause.
        error: std::io::Error,
    },
    /// The scenario is invalid.
    #[error(transparent)]
    Wrong(#[from] ScenarioError),
}

impl Scenario {
    /// Reads a scenario, and the manifests that it names, relative to its folder.
    pub fn load(path: &Path) -> Result<Self, ScenarioFileError> {
        Self::load_with(path, &no_download)
    }

    /// Like [`Scenario::load`], and downloads the components whose interfaces it needs. URLs remain in
    /// [`Declared`].
    pub fn load_with(path: &Path, download: &Download<'_>) -> Result<Self, ScenarioFileError> {
        let file = path.display().to_string();
        let read_file = |path: &Path| read_limited(std::fs::File::open(path)?, MAX_TEXT_FILE);
        let bytes = read_file(path);
        let bytes = bytes.map_err(|error| ScenarioFileError::Read { file: file.clone(), error })?;
        let text = decode(&file, &bytes)?;
        let folder = path.parent().unwrap_or(Path::new("."));
        let read = |name: &str| {
            let place = folder.join(name);
            let (file, bytes) = (place.display().to_string(), read_file(&place));
            let bytes = bytes.map_err(|error| format!("can't read {file}: {error}"))?;
            decode(&file, &bytes).map(|text| (file, text)).map_err(|error| error.to_string())
        };
        Ok(parse::scenario(&file, &text, &read, download)?)
    }

    /// Parses a scenario. `file` is its name in errors; `read` returns the name and text of a manifest that it
    /// refers to.
    pub fn parse(file: &str, text: &str, read: &Read<'_>) -> Result<Self, ScenarioError> {
        parse::scenario(file, text, read, &no_download)
    }

    /// The declared versions of an app, the latest first.
    pub(crate) fn versions_of(&self, name: &AppName) -> impl Iterator<Item = &App> {
        self.apps.iter().rev().map(|declared| &declared.app).filter(move |app| app.name == *name)
    }
}

fn no_download(_: &Path) -> std::io::Result<PathBuf> {
    Err(std::io::ErrorKind::Unsupported.into())
}
