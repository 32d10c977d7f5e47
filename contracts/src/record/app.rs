//! An app as it is replicated: a manifest with its files resolved and its one-time choices made.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{
    AdapterSpec, Backend, BridgeSpec, FromNode, GatewaySpec, HttpRoute, LinkOptions, Migrations,
    ReplicaRange, Retries, SiteInputs, TimerSpec, Update,
};
use crate::id::{
    AppName, ContractId, Digest, LabelSelector, LinkName, LocalName, NodeId, PublisherKey, Subject,
    SubjectPattern,
};

/// An app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct App {
    /// Its name in the mesh.
    pub name: AppName,
    /// Its components, by name.
    pub components: BTreeMap<LocalName, ComponentSpec>,
    /// Its providers, by name.
    pub providers: BTreeMap<LocalName, ProviderSpec>,
    /// The links that resolve its components' imports.
    pub links: Vec<LinkSpec>,
    /// The HTTP routes that gateways serve for it.
    pub http: Vec<HttpRoute>,
    /// Its components' message subscriptions.
    pub subscriptions: Vec<SubscriptionSpec>,
    /// The bridges that carry messages to and from brokers. Not part of the 0.1 record format.
    #[serde(default, skip_serializing_if = "Vec::is_empty", with = "super::in_text")]
    pub bridges: Vec<BridgeSpec>,
    /// Whether it keeps its subjects and routes to itself. Needs Wattle 0.4.
    #[serde(default, skip_serializing_if = "std::ops::Not::not", with = "super::in_text")]
    pub private: bool,
    /// The timers that call its components. Not part of the 0.1 record format.
    #[serde(default, skip_serializing_if = "Vec::is_empty", with = "super::in_text")]
    pub timers: Vec<TimerSpec>,
    /// The values that it takes from each site. Needs Wattle 0.4.
    #[serde(default, skip_serializing_if = "SiteInputs::is_empty", with = "super::in_text")]
    pub site: SiteInputs,
    /// The address and the name under which each site serves it. Needs Wattle 0.4.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "super::in_text")]
    pub gateway: Option<Box<GatewaySpec>>,
    /// The rollout from the previous version, unless the change applies at once. Not part of the 0.1 record format.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "super::in_text")]
    pub update: Option<Box<Update>>,
}

/// The specification of a component to run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComponentSpec {
    /// The artifact: the SHA-256 of the signed file.
    pub digest: Digest,
    /// The publisher that signed it.
    pub publisher: PublisherKey,
    /// Its size in bytes, so that a node knows what it fetches.
    pub size: u64,
    /// The contracts it exports, so that a node without it can route to it.
    pub exports: Vec<ContractId>,
    /// The interfaces it imports for which there must be links, so that a link can be checked on
    /// a node without it.
    pub imports: Vec<ImportSpec>,
    /// The number of replicas, or [`Self::ALL_REPLICAS`].
    pub replicas: u32,
    /// The labels that such a node must carry.
    pub on: LabelSelector,
    /// Its `wasi:config` values.
    pub config: BTreeMap<String, String>,
    /// The resource limits of one call.
    pub limits: LimitSpec,
    /// The adapters that it is composed with before compilation. `imports` and `exports` describe
    /// the composed component. Not part of the 0.1 record format.
    #[serde(default, skip_serializing_if = "Vec::is_empty", with = "super::in_text")]
    pub adapters: Vec<AdapterSpec>,
    /// The values that it reads from the node that it runs on. Not part of the 0.1 record format.
    #[serde(default, skip_serializing_if = "FromNode::is_empty", with = "super::in_text")]
    pub from_node: FromNode,
    /// The autoscaling range. If it is set, `replicas` is only for versions that don't support
    /// ranges. Not part of the 0.1 record format.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "super::in_text")]
    pub range: Option<ReplicaRange>,
    /// The label whose value should differ between the replicas' nodes, where possible. Not part of
    /// the 0.1 record format.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "super::in_text")]
    pub spread: Option<String>,
    /// The label for each of whose values there is an independent set of replicas. Needs Wattle 0.3.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "super::in_text")]
    pub per: Option<String>,
    /// Whether each replica keeps `wasi:cli/run` running. Needs Wattle 0.4.
    #[serde(default, skip_serializing_if = "std::ops::Not::not", with = "super::in_text")]
    pub service: bool,
}

/// An interface that a component imports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportSpec {
    /// Its contract.
    pub contract: ContractId,
    /// The names of the functions that the component imports from it.
    pub functions: Vec<String>,
}

/// The resource limits of one call. Unset limits use the node's defaults.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LimitSpec {
    /// Linear memory, in bytes.
    pub memory_bytes: Option<u64>,
    /// The timeout.
    pub time: Option<Duration>,
    /// The maximum number of concurrent calls on one node.
    pub concurrency: Option<u32>,
    /// The maximum number of consecutive calls that one instance serves.
    pub reuse: Option<u32>,
}

impl LimitSpec {
    /// The upper bound on any call's timeout. A call occupies a slot and its memory on the node for
    /// its whole duration.
    pub const MAX_TIME: Duration = Duration::from_secs(3600);
}

/// A capability provider that an app declares.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderSpec {
    /// The kind of a provider.
    pub kind: ProviderKind,
    /// The node that holds its state. It is chosen once, when the app is declared, and does not
    /// fail over: a store that moved during a partition would become two stores. The record of an
    /// [elected](Self::is_elected) store has none, and a node's desired state fills it in.
    pub node: Option<NodeId>,
    /// The labels that a node must carry to serve it, if it is stateless.
    pub on: LabelSelector,
    /// The label for each of whose values there is an independent instance. Needs Wattle 0.3.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "super::in_text")]
    pub per: Option<String>,
    /// The migrations of its SQL databases. Needs Wattle 0.3.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "super::in_text")]
    pub migrations: Option<Migrations>,
    /// The retention and size of a messaging provider's queue. Needs Wattle 0.3.
    #[serde(
        default,
        skip_serializing_if = "super::QueueLimits::is_empty",
        with = "super::in_text"
    )]
    pub queue: super::QueueLimits,
    /// The time for which a messaging provider keeps a handled message, in milliseconds; 0 keeps none. Needs Wattle 0.4.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "super::in_text")]
    pub retain_millis: Option<u64>,
    /// The SQL provider whose transactions publish a messaging provider's durable messages. Needs Wattle 0.3.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "super::in_text")]
    pub outbox: Option<LocalName>,
    /// The replicas of an embedded store. Its home then only creates the first one. Needs Wattle 0.3.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "super::in_text")]
    pub replication: Option<Box<super::Replication>>,
    /// The labels of the nodes that may change an embedded store; `None` for all. Needs Wattle 0.4.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "super::in_text")]
    pub writers: Option<LabelSelector>,
    /// Whether bundles carry a read-only copy of an embedded store from an offline site to its office. Needs Wattle 0.3.
    #[serde(default, skip_serializing_if = "std::ops::Not::not", with = "super::in_text")]
    pub office_copy: bool,
    /// The history and the read-only copies of an embedded store. Needs Wattle 0.4.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "super::in_text")]
    pub followers: Option<Box<super::FollowerSpec>>,
}

impl ProviderSpec {
    /// A provider of this kind without a home, which any node may serve.
    pub fn new(kind: ProviderKind) -> Self {
        Self {
            kind,
            node: None,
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

/// The contract of key-value stores.
const KEY_VALUE: &str = "wasi:keyvalue";
/// The contract of blob stores.
const BLOBS: &str = "wasi:blobstore";
/// The contract of SQL databases.
const SQL: &str = "wattle:sql";
/// The contract of models that embed, classify and generate text.
const INFERENCE: &str = "wattle:inference";
/// The contract of messages.
const MESSAGING: &str = "wattle:messaging";

/// The kind of a provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ProviderKind {
    /// `wasi:keyvalue` on the embedded database of one node.
    KeyValue,
    /// `wasi:http/outgoing-handler`: requests to hosts outside the mesh.
    HttpClient {
        /// The allowed hosts, as `name`, `name:port`, or `*.name` for all subdomains. `*` is everything except the
        /// serving node's own machine, which must be listed by address or as `localhost`.
        hosts: Vec<String>,
    },
    /// `wattle:messaging/producer` on the outbox of the node where the publisher runs.
    Messaging {
        /// The subjects that may be published to.
        subjects: Vec<SubjectPattern>,
    },
    /// A contract on a named backend, or on the embedded backend of a contract that version 0.1
    /// does not know. Not part of the 0.1 record format.
    Backend(Box<Backend>),
    /// `wasi:sockets`: outbound TCP and UDP from the node where the component runs. Needs Wattle 0.3.
    Sockets {
        /// The allowed hosts as for outgoing HTTP, each with a port or `*` after a colon.
        hosts: Vec<String>,
    },
}

impl ProviderKind {
    /// The embedded provider for a contract, if there is one.
    pub fn embedded(contract: &str) -> Option<Self> {
        let all = [
            ProviderKind::KeyValue,
            ProviderKind::HttpClient { hosts: Vec::new() },
            ProviderKind::Sockets { hosts: Vec::new() },
            ProviderKind::Messaging { subjects: Vec::new() },
            ProviderKind::Backend(Box::new(Backend::embedded(BLOBS))),
            ProviderKind::Backend(Box::new(Backend::embedded(SQL))),
        ];
        all.into_iter().find(|kind| kind.contract() == contract)
    }

    /// The kind of provider that a component stands in for when it serves the resource-based `contract`. Links to
    /// that component take the same grants as links to such a provider. A `wattle:messaging` link counts only if it
    /// lists subjects; otherwise it may lead to a handler, which is called like any component.
    pub fn in_whose_place(contract: &ContractId, names_subjects: bool) -> Option<Self> {
        let package = format!("{}:{}", contract.namespace(), contract.package());
        match package.as_str() {
            KEY_VALUE | BLOBS | SQL => Self::embedded(&package),
            MESSAGING if names_subjects => Self::embedded(&package),
            _ => None,
        }
    }

    /// Whether it provides `wasi:keyvalue`.
    pub fn is_key_value(&self) -> bool {
        self.contract() == KEY_VALUE
    }

    /// Whether it provides `wasi:blobstore`.
    pub fn is_blob_store(&self) -> bool {
        self.contract() == BLOBS
    }

    /// Whether it provides `wasi:sockets`.
    pub fn is_sockets(&self) -> bool {
        matches!(self, Self::Sockets { .. })
    }

    /// Whether it provides `wattle:sql`.
    pub fn is_sql(&self) -> bool {
        self.contract() == SQL
    }

    /// Whether it provides `wattle:inference`.
    pub fn is_inference(&self) -> bool {
        self.contract() == INFERENCE
    }

    /// Whether it provides `wattle:messaging`.
    pub fn is_messaging(&self) -> bool {
        self.contract() == MESSAGING
    }

    /// The mesh's own subjects that may be published through it.
    pub fn subjects(&self) -> &[SubjectPattern] {
        match self {
            Self::Messaging { subjects } => subjects,
            _ => &[],
        }
    }

    /// Whether it provides `wattle:messaging` on a broker outside of the mesh.
    pub fn is_broker(&self) -> bool {
        matches!(self, Self::Backend(backend) if !backend.is_embedded()) && self.is_messaging()
    }

    /// Whether it holds state that ties it to one node.
    pub fn is_stateful(&self) -> bool {
        match self {
            ProviderKind::KeyValue => true,
            ProviderKind::Backend(backend) => backend.is_embedded(),
            ProviderKind::HttpClient { .. }
            | ProviderKind::Sockets { .. }
            | ProviderKind::Messaging { .. } => false,
        }
    }

    /// The contract as a manifest names it.
    pub fn contract(&self) -> &str {
        match self {
            ProviderKind::KeyValue => KEY_VALUE,
            ProviderKind::HttpClient { .. } => "wasi:http/outgoing-handler",
            ProviderKind::Sockets { .. } => "wasi:sockets",
            ProviderKind::Messaging { .. } => MESSAGING,
            ProviderKind::Backend(backend) => &backend.contract,
        }
    }
}

/// A link, which resolves an import to a component or provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkSpec {
    /// The component that imports.
    pub from: LocalName,
    /// The contract imported.
    pub contract: ContractId,
    /// Distinguishes several links of one import.
    pub name: LinkName,
    /// The component or provider, of the same app, that serves it.
    pub to: LocalName,
    /// The options for calls over a link.
    pub options: LinkOptions,
}

/// A component's subscription to messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubscriptionSpec {
    /// The component.
    pub component: LocalName,
    /// The subjects.
    pub subjects: Vec<SubjectPattern>,
    /// The consumer group. A group has one component, whose replicas share the messages.
    pub group: LocalName,
    /// The provider whose broker delivers the messages; `None` for the mesh's own subjects. Not
    /// part of the 0.1 record format.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "super::in_text")]
    pub provider: Option<LocalName>,
    /// The SQL provider that records each durable message with its handler's changes. Needs Wattle 0.3.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "super::in_text")]
    pub inbox: Option<LocalName>,
    /// The attempts and the backoff of its group's durable messages. Needs Wattle 0.4.
    #[serde(default, skip_serializing_if = "Retries::is_empty", with = "super::in_text")]
    pub retries: Retries,
}

impl SubscriptionSpec {
    /// Whether the subscription covers `subject`.
    pub fn matches(&self, subject: &Subject) -> bool {
        self.subjects.iter().any(|pattern| pattern.matches(subject))
    }
}

impl App {
    /// An empty app.
    pub fn new(name: AppName) -> Self {
        Self {
            name,
            components: BTreeMap::new(),
            providers: BTreeMap::new(),
            links: Vec::new(),
            http: Vec::new(),
            subscriptions: Vec::new(),
            bridges: Vec::new(),
            private: false,
            timers: Vec::new(),
            site: SiteInputs::default(),
            gateway: None,
            update: None,
        }
    }

    /// Whether a provider or a link binds a subject to the publisher's site.
    pub(super) fn binds_subjects(&self) -> bool {
        let provided = self.providers.values().flat_map(|spec| spec.kind.subjects());
        let linked = self.links.iter().flat_map(|link| &link.options.grant.subjects);
        provided.chain(linked).any(SubjectPattern::is_site_bound)
    }

    /// A copy of the app without its update, and so without the previous version.
    #[must_use]
    pub fn alone(&self) -> Self {
        Self { update: None, ..self.clone() }
    }
}

impl LinkSpec {
    /// The link that lets `from` send HTTP requests to `to`, a component of its app.
    pub fn requests(from: LocalName, to: LocalName) -> Self {
        let (contract, name) =
            (ContractId::http_handler(), to.as_str().parse().unwrap_or_default());
        Self { from, contract, name, to, options: LinkOptions::default() }
    }
}
