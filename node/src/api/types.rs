//! What the API says, in both directions.

mod apps;
mod messages;

use std::collections::BTreeMap;

use libp2p::Multiaddr;
use serde::{Deserialize, Serialize};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{
    AppName, CellName, ComponentId, ContractId, Digest, Labels, LinkName, LocalName, NodeId,
    NodeValueName, PublisherKey,
};
use wattle_contracts::record::{LinkOptions, Publisher, VersionHealth};

pub(crate) use self::apps::*;
pub(crate) use self::messages::{
    OutboxGroup, OutboxReply, ParkedChange, ParkedInfo, ParkedReply, PublishReply, PublishRequest,
};
use super::Names;

/// The answer to anything that failed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ApiError {
    /// For an operator.
    pub(crate) error: String,
    /// Where a call failed: how.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) kind: Option<ErrorKind>,
}

impl From<CallError> for ApiError {
    fn from(error: CallError) -> Self {
        Self { kind: Some(error.kind), error: error.message }
    }
}

/// This node and all that it knows.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct NodesReply {
    pub(crate) mesh: String,
    pub(crate) nodes: Vec<NodeInfo>,
    /// Where another node sees one otherwise than the node that answers.
    pub(crate) differs: Vec<Difference>,
    /// The nodes that may renew certificates.
    pub(crate) renewers: Vec<NodeId>,
    /// How far the clock of the node that answers is off, if it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) clock_off: Option<String>,
    /// The peers that refuse to admit the node that answers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) refused_by: Vec<RefusalInfo>,
}

/// That a peer refuses to admit the node that answers.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct RefusalInfo {
    /// The peer.
    pub(crate) node: NodeId,
    /// Where it was dialled, if it was.
    pub(crate) address: Option<Multiaddr>,
    /// Whether it is of another mesh.
    pub(crate) other_mesh: bool,
    /// Why, as it says.
    pub(crate) reason: String,
}

/// How long a node belongs.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct CertificateInfo {
    /// Until when its certificate is valid, in milliseconds since 1970.
    pub(crate) until: u64,
    /// The node that renewed it last.
    pub(crate) renewed_by: Option<NodeId>,
    /// Whether it expires soon, and should have been renewed.
    pub(crate) late: bool,
    /// Whether it has expired, by the clock of the node that answers.
    #[serde(default)]
    pub(crate) expired: bool,
}

/// Two nodes that don't see a third alike.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Difference {
    /// The node that sees it otherwise.
    pub(crate) by: NodeId,
    /// The node that is seen.
    pub(crate) of: NodeId,
    /// How the node that answers sees it.
    pub(crate) here: String,
    /// How the other does.
    pub(crate) there: String,
}

/// One node.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct NodeInfo {
    pub(crate) id: NodeId,
    /// Its name. Others may be called the same, and nodes of version 0.1 have none.
    #[serde(default)]
    pub(crate) name: Option<String>,
    /// Whether it is the node that answers.
    #[serde(rename = "self")]
    pub(crate) is_self: bool,
    /// The cell that it is in.
    pub(crate) cell: CellName,
    /// Whether it is told of by the summary of its cell, another one than that of the node that
    /// answers.
    #[serde(rename = "told")]
    pub(crate) from_summary: bool,
    /// Whether it is a bridge of its cell.
    #[serde(rename = "ambassador")]
    pub(crate) bridge: bool,
    /// `alive`, `suspect`, `unreachable` or `left`.
    #[serde(rename = "standing")]
    pub(crate) status: String,
    pub(crate) connected: bool,
    /// Through whom calls to it go, where it is not reached directly.
    pub(crate) via: Option<NodeId>,
    /// Whether its packets arrive while it does not hear the answers.
    pub(crate) one_way: bool,
    /// Whether another node runs with the same key.
    #[serde(default)]
    pub(crate) duplicate_key: bool,
    /// The stores in which it has found damage.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) damaged: Vec<ComponentId>,
    /// How it says that it sees the others: `direct`, `relayed`, `one-way`, `heard-of`, `suspect`,
    /// `unreachable` or `left`.
    pub(crate) sees: BTreeMap<NodeId, String>,
    /// The measured round trip, in microseconds.
    pub(crate) rtt_micros: Option<u64>,
    pub(crate) addresses: Vec<String>,
    /// How the answering node first heard of it.
    pub(crate) found_by: String,
    pub(crate) labels: Labels,
    pub(crate) version: String,
    /// The newest version of the protocol between nodes that it reads. Nodes of version 0.1 don't tell.
    #[serde(default)]
    pub(crate) reads: Option<u16>,
    /// Where it serves HTTP.
    pub(crate) http: Option<String>,
    /// The components and providers that it serves.
    pub(crate) runs: Vec<ComponentId>,
    /// Calls under way.
    pub(crate) busy: u32,
    /// Resident memory, in bytes.
    pub(crate) memory_bytes: u64,
    /// Its certificate, if that is known and expires.
    #[serde(rename = "paper")]
    pub(crate) certificate: Option<CertificateInfo>,
}

impl NodesReply {
    /// What the nodes are called.
    pub(crate) fn names(&self) -> Names {
        self.nodes.iter().filter_map(|node| Some((node.id, node.name.clone()?))).collect()
    }
}

/// The nodes that a secret is to be sealed to.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SecretNodes {
    pub(crate) nodes: Vec<NodeId>,
}

/// The secrets that there are.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SecretsReply {
    pub(crate) secrets: Vec<SecretInfo>,
}

/// One secret, without its value.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SecretInfo {
    pub(crate) component: ComponentId,
    pub(crate) name: String,
    /// The node through which it was put.
    pub(crate) writer: NodeId,
    /// When, in milliseconds since the Unix epoch.
    pub(crate) at: u64,
    /// The nodes that it was sealed to.
    pub(crate) sealed_to: Vec<NodeId>,
    /// Those that may run its component since, and are handed it when that asks.
    pub(crate) not_sealed_to: Vec<NodeId>,
    /// Which value of the node it is on which its component runs, if it is one: it is sealed to nobody then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) from_node: Option<NodeValueName>,
}

/// Where imports go.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LinksReply {
    pub(crate) links: Vec<LinkInfo>,
}

/// One link.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LinkInfo {
    pub(crate) from: ComponentId,
    pub(crate) contract: ContractId,
    /// Tells apart several links of one import.
    pub(crate) name: LinkName,
    pub(crate) to: ComponentId,
    pub(crate) options: LinkOptions,
    /// `manifest`, or `record` for one of its own.
    pub(crate) origin: String,
    /// The node through which it was written.
    pub(crate) writer: NodeId,
    /// When, by that node's clock, in milliseconds since the Unix epoch.
    pub(crate) at: u64,
    /// Where the app's own link of this name would go.
    pub(crate) instead_of: Option<ComponentId>,
    /// The nodes that serve it now.
    pub(crate) served_by: Vec<NodeId>,
}

/// What components read as their configuration.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ConfigReply {
    pub(crate) values: Vec<ConfigInfo>,
}

/// One value.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ConfigInfo {
    pub(crate) component: ComponentId,
    pub(crate) name: String,
    /// Empty for a value of the node on which the component runs.
    pub(crate) value: String,
    /// Which value of its node it is, if it is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) from_node: Option<NodeValueName>,
    /// `manifest`, or `record` for one of its own.
    pub(crate) origin: String,
    /// The node through which it was written.
    pub(crate) writer: NodeId,
    /// When, by that node's clock, in milliseconds since the Unix epoch.
    pub(crate) at: u64,
    /// What the app says in its place.
    pub(crate) instead_of: Option<String>,
}

/// What a change of links or configuration values answers.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ChangeReply {
    /// What was put or removed, by its whole name.
    pub(crate) changed: Vec<String>,
    /// Notes for the operator who changed it.
    pub(crate) notes: Vec<String>,
}

/// What `PUT /v1/artifacts/DIGEST` answers.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ArtifactReply {
    pub(crate) digest: Digest,
    /// Who is trusted and has signed it.
    pub(crate) publishers: Vec<PublisherKey>,
}

/// Whose components may run.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PublishersReply {
    pub(crate) publishers: Vec<PublisherInfo>,
    /// Whom the node that answers trusts by itself.
    pub(crate) own: Vec<PublisherKey>,
}

/// A publisher that a record names.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PublisherInfo {
    pub(crate) key: PublisherKey,
    pub(crate) publisher: Publisher,
    /// The node through which it was written.
    pub(crate) writer: NodeId,
    /// When, by that node's clock, in milliseconds since the Unix epoch.
    pub(crate) at: u64,
}

/// What `POST /v1/apps` answers.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ApplyReply {
    pub(crate) app: AppName,
    /// Notes for the operator who applied it.
    pub(crate) notes: Vec<String>,
}

/// Which machines may fail, and what breaks if others do.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SurviveReply {
    /// In one sentence.
    pub(crate) summary: String,
    /// How many machines are there.
    pub(crate) machines: usize,
    /// What is broken already.
    pub(crate) missing: Vec<Loss>,
    /// What breaks with one machine, and then what breaks with two that fail at once.
    pub(crate) failures: Vec<FailureInfo>,
    /// What the nodes are called.
    pub(crate) names: Names,
}

/// What breaks if these nodes fail together.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FailureInfo {
    pub(crate) nodes: Vec<NodeId>,
    pub(crate) breaks: Vec<Loss>,
}

/// Something that an app needs and has not, or would not have.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Loss {
    /// `store`, `component`, `files` (those of a component), `provider` or `http`.
    pub(crate) kind: String,
    /// The component or provider; the app, where it answers HTTP.
    pub(crate) of: String,
    /// For operators.
    pub(crate) why: String,
}

/// What `POST /v1/leave` answers: the node finishes the calls under way, says goodbye and ends.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LeaveReply {
    pub(crate) node: NodeId,
}

/// What is counted on a node since it started.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct MetricsReply {
    pub(crate) uptime_seconds: u64,
    pub(crate) memory_bytes: u64,
    pub(crate) allocator: String,
    pub(crate) counters: BTreeMap<String, u64>,
}

/// What is known of the changes of one key.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct HistoryReply {
    pub(crate) key: String,
    /// What holds now.
    pub(crate) current: Option<Change>,
    /// What lost against a change made at the same time, the oldest first.
    pub(crate) lost: Vec<Change>,
    /// What is from the future, and is held back until then.
    pub(crate) held_back: Vec<Change>,
    /// Of an app, the number of the version that holds; 0 where none is declared. Nodes of version 0.1 don't count, and
    /// neither does a mesh with one of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) version: Option<u64>,
    /// Of an app, the versions that are kept, the latest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) versions: Vec<VersionInfo>,
}

/// One version of an app.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct VersionInfo {
    pub(crate) number: u64,
    /// Whether it holds now.
    pub(crate) is_current: bool,
    /// Its health now, or when it was replaced. Nodes of version 0.2 don't report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) health: Option<VersionHealth>,
    /// When it was declared, by its writer's clock: milliseconds since the Unix epoch.
    pub(crate) at_millis: u64,
    /// The key that signed it.
    pub(crate) writer: NodeId,
    /// Who that is, as in [`Change`].
    pub(crate) by: String,
    /// The artifacts of its components.
    pub(crate) artifacts: BTreeMap<LocalName, Digest>,
    /// What it declared; none where that was too large to be kept.
    pub(crate) body: Option<serde_json::Value>,
}

/// One change.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Change {
    /// When, by its writer's clock: milliseconds since the Unix epoch.
    pub(crate) at_millis: u64,
    /// Orders changes within one millisecond.
    pub(crate) counter: u32,
    /// The key that signed it: that of the node on which it was made, or an operator's.
    pub(crate) writer: NodeId,
    /// Who that is: `the authority`, an operator's name, or else the node's id.
    pub(crate) by: String,
    /// Whether it deleted what the key names.
    pub(crate) is_delete: bool,
    /// What it declared.
    pub(crate) body: Option<serde_json::Value>,
}
