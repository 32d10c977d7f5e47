//! The `--json` output of commands. A missing or mistyped field fails the test.

use std::collections::BTreeMap;

use serde::Deserialize;

/// `wattle nodes`.
#[derive(Debug, Clone, Deserialize)]
pub struct Nodes {
    /// The mesh's id.
    pub mesh: String,
    /// Every known node, including the queried one.
    pub nodes: Vec<Node>,
    /// Disagreements between other nodes and the queried one.
    pub differs: Vec<Difference>,
}

/// Two nodes that disagree on the status of a third.
#[derive(Debug, Clone, Deserialize)]
pub struct Difference {
    /// The node that disagrees.
    pub by: String,
    /// The observed node.
    pub of: String,
    /// Its status as seen by the queried node.
    pub here: String,
    /// Its status as seen by the other node.
    pub there: String,
}

/// A node as another sees it.
#[derive(Debug, Clone, Deserialize)]
pub struct Node {
    /// Its id.
    pub id: String,
    /// Whether it is the queried node.
    #[serde(rename = "self")]
    pub is_self: bool,
    /// The cell that it is in.
    pub cell: String,
    /// Whether it is known from its cell's summary.
    #[serde(rename = "told")]
    pub from_summary: bool,
    /// Whether it is a bridge of its cell.
    #[serde(rename = "ambassador")]
    pub bridge: bool,
    /// `alive`, `suspect`, `unreachable` or `left`.
    #[serde(rename = "standing")]
    pub status: String,
    /// The time of the last contact, in milliseconds since the Unix epoch, if it is not alive.
    pub last_contact: Option<u64>,
    /// Whether there is a connection to it.
    pub connected: bool,
    /// The transport of that connection: `quic` or `tcp`.
    pub transport: Option<String>,
    /// The node that relays calls to it.
    pub via: Option<String>,
    /// Whether its packets arrive here, but not the other way round.
    pub one_way: bool,
    /// Whether another node runs with the same key.
    pub duplicate_key: bool,
    /// Its reported view of the other nodes.
    pub sees: BTreeMap<String, String>,
    /// The way in which it was first discovered.
    pub found_by: String,
    /// Its labels, which only come by gossip.
    pub labels: BTreeMap<String, String>,
    /// Its addresses.
    pub addresses: Vec<String>,
    /// The address of its HTTP gateway.
    pub http: Option<String>,
    /// The components and providers that it serves, as `app/name`.
    pub runs: Vec<String>,
    /// Calls under way.
    pub busy: u32,
}

impl Nodes {
    /// The node `id`, if it is known.
    pub fn get(&self, id: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// The status of the node `id`, or `unknown`.
    pub fn status(&self, id: &str) -> &str {
        self.get(id).map_or("unknown", |node| &node.status)
    }
}

impl Node {
    /// Whether it is usable: connected, alive, and its statements have arrived.
    pub fn is_up(&self) -> bool {
        let heard = self.labels.contains_key("name");
        self.status == "alive" && heard && (self.connected || self.is_self)
    }
}

/// `wattle apps`.
#[derive(Debug, Clone, Deserialize)]
pub struct Apps {
    /// Every declared app.
    pub apps: Vec<App>,
}

/// An app.
#[derive(Debug, Clone, Deserialize)]
pub struct App {
    /// Its name.
    pub name: String,
    /// Its components.
    pub components: Vec<Component>,
    /// Its providers.
    pub providers: Vec<Provider>,
}

/// A component of an app.
#[derive(Debug, Clone, Deserialize)]
pub struct Component {
    /// `app/name`.
    pub id: String,
    /// Its publisher.
    pub publisher: String,
    /// The nodes on which it is placed.
    pub placed: Vec<String>,
    /// The nodes on which it runs.
    pub running: Vec<String>,
    /// The nodes on which it fails to start, each with the reason.
    pub failing: BTreeMap<String, String>,
    /// Its status on the queried node.
    pub here: Option<Status>,
    /// Its call statistics, by node.
    pub calls: BTreeMap<String, Calls>,
}

/// The call statistics of a component on one node.
#[derive(Debug, Clone, Deserialize)]
pub struct Calls {
    /// Number of calls.
    pub calls: u64,
    /// Number of failed calls.
    pub failures: u64,
    /// The last failure.
    pub last_failure: Option<LastFailure>,
}

/// A call that failed.
#[derive(Debug, Clone, Deserialize)]
pub struct LastFailure {
    /// Milliseconds since the Unix epoch.
    pub at: u64,
    /// The error.
    pub why: String,
}

/// The status of a component on a node where it is placed.
#[derive(Debug, Clone, Deserialize)]
pub struct Status {
    /// `starting`, `running` or `failed`.
    pub state: String,
    /// Why it failed.
    #[serde(default)]
    pub why: String,
}

/// A provider of an app.
#[derive(Debug, Clone, Deserialize)]
pub struct Provider {
    /// `app/name`.
    pub id: String,
    /// The node that holds its state.
    pub home: Option<String>,
}

impl Apps {
    /// Every component of every app.
    pub fn components(&self) -> impl Iterator<Item = &Component> {
        self.apps.iter().flat_map(|app| &app.components)
    }

    /// The component `id`, if it is declared.
    pub fn component(&self, id: &str) -> Option<&Component> {
        self.components().find(|component| component.id == id)
    }

    /// The provider `id`, if it is declared.
    pub fn provider(&self, id: &str) -> Option<&Provider> {
        let mut providers = self.apps.iter().flat_map(|app| &app.providers);
        providers.find(|provider| provider.id == id)
    }
}

/// `wattle link ls`.
#[derive(Debug, Clone, Deserialize)]
pub struct Links {
    /// Every link of every app.
    pub links: Vec<Link>,
}

/// The options of calls along a link.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct LinkOptions {
    /// The functions that may be called more than once.
    pub idempotent: Vec<String>,
    /// The delay after which a call is hedged.
    pub hedge_millis: Option<u32>,
}

/// A link.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Link {
    /// The importing component.
    pub from: String,
    /// The imported contract.
    pub contract: String,
    /// Its name.
    pub name: String,
    /// The target.
    pub to: String,
    /// `manifest` or `record`.
    pub origin: String,
    /// The node through which it was written.
    pub writer: String,
    /// The time of the write, in milliseconds since the Unix epoch.
    pub at: u64,
    /// The target in the manifest, if this link overrides it.
    pub instead_of: Option<String>,
    /// The nodes that serve it.
    pub served_by: Vec<String>,
    /// The options of its calls.
    pub options: LinkOptions,
}

/// `wattle config ls`.
#[derive(Debug, Clone, Deserialize)]
pub struct Config {
    /// Every value of every component.
    pub values: Vec<Value>,
}

/// A configuration value.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Value {
    /// The component that reads it.
    pub component: String,
    /// Its name.
    pub name: String,
    /// The value.
    pub value: String,
    /// `manifest` or `record`.
    pub origin: String,
    /// The node through which it was written.
    pub writer: String,
    /// The time of the write, in milliseconds since the Unix epoch.
    pub at: u64,
    /// The value in the manifest, if this one overrides it.
    pub instead_of: Option<String>,
}

/// `wattle metrics`.
#[derive(Debug, Clone, Deserialize)]
pub struct Metrics {
    /// The counters since the node started.
    pub counters: BTreeMap<String, u64>,
}

impl Metrics {
    /// The value of a counter, which must exist.
    pub fn counter(&self, name: &str) -> u64 {
        let value = self.counters.get(name).copied();
        value.unwrap_or_else(|| panic!("there is no counter `{name}` in {self:#?}"))
    }
}

/// A line of `wattle logs`.
#[derive(Debug, Clone, Deserialize)]
pub struct LogLine {
    /// The node that it was logged on.
    pub node: String,
    /// Milliseconds since the Unix epoch.
    pub at: u64,
    /// The component that logged it, as `app/name`.
    pub component: String,
    /// `info` and the like.
    pub level: String,
    /// The context that the component passed, or `stderr`.
    pub context: String,
    /// The message.
    pub message: String,
}

/// The result of `wattle call`.
#[derive(Debug, Clone, Deserialize)]
pub struct CallResult {
    /// In WAVE.
    pub result: String,
}

/// A failed `wattle call`.
#[derive(Debug, Clone, Deserialize)]
pub struct CallFailure {
    /// The human-readable message.
    pub error: String,
    /// `trapped` and the like.
    pub kind: String,
}

/// `wattle outbox`.
#[derive(Debug, Clone, Deserialize)]
pub struct Outbox {
    /// Every group that has or had waiting messages.
    pub groups: Vec<OutboxGroup>,
}

/// The waiting messages of a group.
#[derive(Debug, Clone, Deserialize)]
pub struct OutboxGroup {
    /// `app/group`.
    pub group: String,
    /// Number of waiting messages.
    pub waiting: u64,
    /// Their size, in bytes.
    pub bytes: u64,
    /// The age of the oldest message.
    pub oldest_millis: Option<u64>,
    /// Number of parked messages.
    pub parked: u64,
}

/// `wattle outbox parked`.
#[derive(Debug, Clone, Deserialize)]
pub struct Parked {
    /// Every parked message.
    pub messages: Vec<ParkedMessage>,
}

/// A message whose handler failed too often.
#[derive(Debug, Clone, Deserialize)]
pub struct ParkedMessage {
    /// `app/group`.
    pub group: String,
    /// The message's sequence number.
    pub sequence: u64,
    /// The subject.
    pub subject: String,
    /// The last error of its handler.
    pub why: String,
}
