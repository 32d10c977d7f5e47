//! The manifest, a TOML file that declares an app, and its validation.
//!
//! Every error points to a line and column, and a manifest with an error is rejected as a whole.
//! This module does no I/O: the node reads the components and chooses homes for the providers.

mod backend;
mod bridge;
mod exactly_once;
mod followers;
mod gateway;
mod grant;
mod messaging;
mod migrations;
mod model;
mod parse;
mod position;
mod process;
mod quantities;
mod queue_limits;
mod raw;
mod replicas;
mod replication;
mod retries;
mod route;
mod schema;
mod site;
mod sockets;
mod spanned;
mod timer;
mod update;
mod uses;
mod values;
mod window;
mod write;
mod writers;
mod written;

use std::collections::BTreeMap;
use std::path::PathBuf;

pub use migrations::ManifestMigrations;
pub use model::ModelFolder;
pub use position::{ManifestError, Text};
pub use process::{Process, ProcessContract, ProcessError};
pub use schema::json_schema;
pub use uses::{ComponentInterfaces, UsesError};
pub use write::{quoted, quoted_pairs};
pub use written::{MAX_TEXT_FILE, as_toml, decode, read_limited, too_large, with_hint};

use crate::id::{AppName, LabelSelector, LocalName, SubjectPattern};
use crate::record::{
    BridgeSpec, FromNode, GatewaySpec, HttpRoute, LimitSpec, LinkSpec, ProviderKind, ReplicaRange,
    SiteInputs, SubscriptionSpec, TimerSpec, UpdatePolicy,
};

/// A checked manifest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Manifest {
    /// The app's name.
    pub app: AppName,
    /// Its components.
    pub components: BTreeMap<LocalName, ManifestComponent>,
    /// Its providers.
    pub providers: BTreeMap<LocalName, ManifestProvider>,
    /// The links that resolve imports.
    pub links: Vec<LinkSpec>,
    /// The HTTP routes that the gateway serves.
    pub http: Vec<HttpRoute>,
    /// The components' message subscriptions.
    pub subscriptions: Vec<SubscriptionSpec>,
    /// The bridges that carry messages to and from brokers.
    pub bridges: Vec<BridgeSpec>,
    /// Whether the app keeps its subjects and routes to itself.
    pub private: bool,
    /// The timers that call components on a schedule.
    pub timers: Vec<TimerSpec>,
    /// The values that it takes from each site.
    pub site: SiteInputs,
    /// The address and the name under which each site serves it.
    pub gateway: Option<Box<GatewaySpec>>,
    /// The policy for rolling out a new version.
    pub update: UpdatePolicy,
}

/// A component as declared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ManifestComponent {
    /// The signed component, relative to the manifest's folder.
    pub wasm: PathBuf,
    /// The 1-based line and column of `wasm`, or else of `source`, for errors from reading the file.
    pub position: (usize, usize),
    /// The folder of its source, relative to the manifest's folder. Only the command line reads it.
    pub source: Option<PathBuf>,
    /// The build command to run there instead of the language's toolchain. Only the command line reads it.
    pub build: Option<String>,
    /// Signed adapters to compose it with, relative to the manifest's folder. Each supplies imports
    /// that nodes don't serve.
    pub adapters: Vec<PathBuf>,
    /// The folder whose files it may read, relative to the manifest's folder. The files are shipped
    /// as its last adapter.
    pub files: Option<PathBuf>,
    /// The components in its `uses` that [`Manifest::link_used`] has yet to turn into links.
    pub uses: Vec<LocalName>,
    /// The number of replicas, or `ComponentSpec::ALL_REPLICAS`. With autoscaling, the number used by versions that don't support ranges.
    pub replicas: u32,
    /// The autoscaling range.
    pub range: Option<ReplicaRange>,
    /// The label whose value should differ between the replicas' nodes.
    pub spread: Option<String>,
    /// The labels that a node must carry.
    pub on: LabelSelector,
    /// The label for each of whose values there is an independent instance.
    pub per: Option<String>,
    /// Whether each replica keeps `wasi:cli/run` running.
    pub service: bool,
    /// Its `wasi:config` values.
    pub config: BTreeMap<String, String>,
    /// The values that it reads from the node that it runs on.
    pub from_node: FromNode,
    /// The resource limits of one call.
    pub limits: LimitSpec,
}

/// A provider as declared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ManifestProvider {
    /// The kind of provider.
    pub kind: ProviderKind,
    /// The 1-based line and column of its contract, for errors that a node detects.
    pub position: (usize, usize),
    /// The labels that a node must carry.
    pub on: LabelSelector,
    /// The label for each of whose values there is an independent instance.
    pub per: Option<String>,
    /// The migrations of its SQL databases.
    pub migrations: Option<ManifestMigrations>,
    /// The retention and size of a messaging provider's queue.
    pub queue: crate::record::QueueLimits,
    /// The time for which a messaging provider keeps a handled message, in milliseconds.
    pub retain_millis: Option<u64>,
    /// The SQL provider whose transactions publish a messaging provider's durable messages.
    pub outbox: Option<LocalName>,
    /// The replicas of an embedded store.
    pub replication: Option<Box<crate::record::Replication>>,
    /// Whether bundles carry a read-only copy of an embedded store from an offline site to its office.
    pub office_copy: bool,
    /// The labels of the nodes that may change an embedded store; `None` for all.
    pub writers: Option<LabelSelector>,
    /// The history and the read-only copies of an embedded store.
    pub followers: Option<Box<crate::record::FollowerSpec>>,
}

impl ManifestProvider {
    /// A provider of this kind that any node may serve, and that no file declares.
    pub fn new(kind: ProviderKind) -> Self {
        Self {
            kind,
            position: (0, 0),
            on: LabelSelector::new(),
            per: None,
            migrations: None,
            queue: Default::default(),
            retain_millis: None,
            outbox: None,
            replication: None,
            writers: None,
            office_copy: false,
            followers: None,
        }
    }
}

/// Whether a component's `wasm` or adapter is a URL, such as `oci://…`, instead of a path.
pub fn is_url(file: &std::path::Path) -> bool {
    let url = file.to_str().and_then(|text| text.split_once("://"));
    url.is_some_and(|(scheme, _)| scheme.chars().all(|c| c.is_ascii_alphanumeric()))
}

impl Manifest {
    /// Reads a manifest. `file` is its name in errors.
    pub fn parse(file: &str, text: &str) -> Result<Self, ManifestError> {
        parse::manifest(file, text)
    }

    /// Removes the app's brokers, for when they are unreachable, as in a rehearsal. Messages to and
    /// from them stay in the mesh instead.
    #[must_use]
    pub fn without_brokers(mut self) -> Self {
        for provider in self.providers.values_mut().filter(|provider| provider.kind.is_broker()) {
            provider.kind = ProviderKind::Messaging { subjects: vec![SubjectPattern::all()] };
        }
        for subscription in &mut self.subscriptions {
            subscription.provider = None;
        }
        self.bridges.clear();
        self
    }
}
