//! An app as it is replicated: what a manifest becomes once every file it names is read and
//! every choice that must not be made twice is made.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{
    AdapterSpec, Backend, BridgeSpec, FromNode, LinkOptions, ReplicaRange, TimerSpec, Update,
};
use crate::id::{
    AppName, ContractId, Digest, Labels, LinkName, LocalName, NodeId, PublisherKey, Subject,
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
    /// Where its components' imports go.
    pub links: Vec<LinkSpec>,
    /// What its HTTP gateway serves.
    pub http: Vec<HttpRoute>,
    /// Which messages its components handle.
    pub subscriptions: Vec<SubscriptionSpec>,
    /// Which messages go to brokers, or come from them. They stand in no record that the first version of Wattle reads.
    #[serde(default, skip_serializing_if = "Vec::is_empty", with = "super::in_text")]
    pub bridges: Vec<BridgeSpec>,
    /// When its components are called without anybody asking. They stand in no record that the first version of
    /// Wattle reads.
    #[serde(default, skip_serializing_if = "Vec::is_empty", with = "super::in_text")]
    pub timers: Vec<TimerSpec>,
    /// How it gets here from the version before, if that is not to happen at once. It stands in no record that the first
    /// version of Wattle reads.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "super::in_text")]
    pub update: Option<Box<Update>>,
}

/// A component that shall run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComponentSpec {
    /// The artifact: the SHA-256 of the signed file.
    pub digest: Digest,
    /// Who signed it.
    pub publisher: PublisherKey,
    /// Its size in bytes, so that a node knows what it fetches.
    pub size: u64,
    /// The contracts it exports, so that a node without it can route to it.
    pub exports: Vec<ContractId>,
    /// The interfaces it imports for which there must be links, so that a link can be checked on
    /// a node without it.
    pub imports: Vec<ImportSpec>,
    /// On how many nodes.
    pub replicas: u32,
    /// The labels that such a node must carry.
    pub on: Labels,
    /// What its `wasi:config` says.
    pub config: BTreeMap<String, String>,
    /// What one call of it may use.
    pub limits: LimitSpec,
    /// What it is composed with before it is compiled. Its imports and exports are those of all of it. It stands in no
    /// record that the first version of Wattle reads.
    #[serde(default, skip_serializing_if = "Vec::is_empty", with = "super::in_text")]
    pub adapters: Vec<AdapterSpec>,
    /// What it reads of the node that it runs on. It stands in no record that the first version of Wattle reads.
    #[serde(default, skip_serializing_if = "FromNode::is_empty", with = "super::in_text")]
    pub from_node: FromNode,
    /// Between which numbers the replicas follow the load; `replicas` is then for versions that know no ranges. It stands in
    /// no record that the first version of Wattle reads.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "super::in_text")]
    pub range: Option<ReplicaRange>,
    /// The label of which the replicas' nodes are to have different values, as far as there are any. It stands in no record
    /// that the first version of Wattle reads.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "super::in_text")]
    pub spread: Option<String>,
}

/// An interface that a component imports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportSpec {
    /// Its contract.
    pub contract: ContractId,
    /// The names of the functions that the component knows of it.
    pub functions: Vec<String>,
}

/// What one call may use. What is left out has the node's default.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LimitSpec {
    /// Linear memory, in bytes.
    pub memory_bytes: Option<u64>,
    /// Time.
    pub time: Option<Duration>,
    /// How many calls at once, on one node.
    pub concurrency: Option<u32>,
    /// How many calls one instance may serve, one after the other.
    pub reuse: Option<u32>,
}

impl LimitSpec {
    /// The longest that one call may take, whatever is declared: it holds a place on its node,
    /// and its memory, all that time.
    pub const MAX_TIME: Duration = Duration::from_secs(3600);
}

/// A capability provider that an app declares.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderSpec {
    /// What it provides.
    pub kind: ProviderKind,
    /// The node that holds its state. Chosen once, when the app is declared, and never by
    /// silence: a store that moved because a cable was out would be two stores.
    pub node: Option<NodeId>,
    /// The labels that a node must carry to serve it, where it has no state.
    pub on: Labels,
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

/// What a provider provides.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ProviderKind {
    /// `wasi:keyvalue` on the embedded database of one node.
    KeyValue,
    /// `wasi:http/outgoing-handler`: requests to hosts outside the mesh.
    HttpClient {
        /// The hosts that may be asked, as `name` or `name:port`; `*.name` for all below a name. `*` is
        /// everything but the serving node's own machine, which has to be named, as an address or
        /// as `localhost`.
        hosts: Vec<String>,
    },
    /// `wattle:messaging/producer` on the outbox of the node where the publisher runs.
    Messaging {
        /// The subjects that may be published to.
        subjects: Vec<SubjectPattern>,
    },
    /// A contract on a back end that is named, or one that a node has in itself for a contract which the first version of
    /// Wattle does not know. It stands in no record that that version reads.
    Backend(Box<Backend>),
}

impl ProviderKind {
    /// What a node has in itself for a contract.
    pub fn embedded(contract: &str) -> Option<Self> {
        let all = [
            ProviderKind::KeyValue,
            ProviderKind::HttpClient { hosts: Vec::new() },
            ProviderKind::Messaging { subjects: Vec::new() },
            ProviderKind::Backend(Box::new(Backend::embedded(BLOBS))),
            ProviderKind::Backend(Box::new(Backend::embedded(SQL))),
        ];
        all.into_iter().find(|kind| kind.contract() == contract)
    }

    /// The kind of provider in whose place a component serves `contract`, where that is one of resources: links to it
    /// grant what links to such a provider do. So does a link of `wattle:messaging` that names subjects: any other may be
    /// one for a handler, which is called as any component is.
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

    /// Whether it provides `wattle:messaging` on a broker outside of the mesh.
    pub fn is_broker(&self) -> bool {
        matches!(self, Self::Backend(backend) if !backend.is_embedded()) && self.is_messaging()
    }

    /// Whether it keeps something that must stay where it is.
    pub fn is_stateful(&self) -> bool {
        match self {
            ProviderKind::KeyValue => true,
            ProviderKind::Backend(backend) => backend.is_embedded(),
            ProviderKind::HttpClient { .. } | ProviderKind::Messaging { .. } => false,
        }
    }

    /// The contract as a manifest names it.
    pub fn contract(&self) -> &str {
        match self {
            ProviderKind::KeyValue => KEY_VALUE,
            ProviderKind::HttpClient { .. } => "wasi:http/outgoing-handler",
            ProviderKind::Messaging { .. } => MESSAGING,
            ProviderKind::Backend(backend) => &backend.contract,
        }
    }
}

/// Where an import goes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkSpec {
    /// The component that imports.
    pub from: LocalName,
    /// The contract imported.
    pub contract: ContractId,
    /// Tells apart several links of one import.
    pub name: LinkName,
    /// The component or provider, of the same app, that serves it.
    pub to: LocalName,
    /// How calls along it are made.
    pub options: LinkOptions,
}

/// What an HTTP gateway does with a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpRoute {
    /// The host asked for, without port; `None` for any.
    pub host: Option<String>,
    /// The path, or the start of it up to a `/`.
    pub path: String,
    /// The component that answers.
    pub component: LocalName,
}

/// Which messages a component handles.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubscriptionSpec {
    /// The component.
    pub component: LocalName,
    /// The subjects.
    pub subjects: Vec<SubjectPattern>,
    /// Who shares the messages. A group has one component, on as many nodes as that runs on.
    pub group: LocalName,
    /// The provider whose broker brings them; none for the mesh's own subjects. It stands in no record that the first
    /// version of Wattle reads.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "super::in_text")]
    pub provider: Option<LocalName>,
}

impl SubscriptionSpec {
    /// Whether messages about `subject` are meant.
    pub fn matches(&self, subject: &Subject) -> bool {
        self.subjects.iter().any(|pattern| pattern.matches(subject))
    }
}

impl App {
    /// An app with nothing in it.
    pub fn new(name: AppName) -> Self {
        Self {
            name,
            components: BTreeMap::new(),
            providers: BTreeMap::new(),
            links: Vec::new(),
            http: Vec::new(),
            subscriptions: Vec::new(),
            bridges: Vec::new(),
            timers: Vec::new(),
            update: None,
        }
    }

    /// The same app without the version before.
    #[must_use]
    pub fn alone(&self) -> Self {
        Self { update: None, ..self.clone() }
    }
}

impl HttpRoute {
    /// Whether a request for `path` at `host` is for this route.
    pub fn matches(&self, host: &str, path: &str) -> bool {
        let prefix = self.path.trim_end_matches('/');
        let below = path.strip_prefix(prefix);
        self.host.as_deref().is_none_or(|wanted| is_host(wanted, host.trim_end_matches('.')))
            && below.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// Of two routes that match, the one that is more exact is taken: one with a host before one for all
    /// names below another, of those the longer, both before one without; then the longer path.
    pub fn exactness(&self) -> impl Ord + use<> {
        let host = match self.host.as_deref() {
            None => 0,
            Some(host) if host.starts_with("*.") => host.len(),
            Some(_) => usize::MAX,
        };
        (host, self.path.trim_end_matches('/').len())
    }

    /// The route among an app's `routes` that takes all requests of this one to another component.
    pub fn shadowed_by<'a>(&self, routes: &'a [Self]) -> Option<&'a Self> {
        let first = routes.iter().find(|other| other.is_same_as(self));
        first.filter(|first| first.component != self.component)
    }

    /// Whether it is for the same requests as another one.
    pub fn is_same_as(&self, other: &Self) -> bool {
        let host = |route: &Self| route.host.as_deref().map(str::to_ascii_lowercase);
        host(self) == host(other)
            && self.path.trim_end_matches('/') == other.path.trim_end_matches('/')
    }
}

/// Whether `host` is `wanted`, or below it where that is `*.name`.
fn is_host(wanted: &str, host: &str) -> bool {
    let Some(parent) = wanted.strip_prefix('*') else { return wanted.eq_ignore_ascii_case(host) };
    let at = host.len().checked_sub(parent.len()).filter(|at| *at > 0);
    at.and_then(|at| host.get(at..)).is_some_and(|end| end.eq_ignore_ascii_case(parent))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_matches_whole_segments() {
        let route = |host: Option<&str>, path: &str| HttpRoute {
            host: host.map(Into::into),
            path: path.into(),
            component: "web".parse().unwrap(),
        };
        assert!(route(None, "/").matches("a", "/"));
        assert!(route(None, "/").matches("a", "/x/y"));
        assert!(route(None, "/api").matches("a", "/api"));
        assert!(route(None, "/api/").matches("a", "/api/x"));
        assert!(!route(None, "/api").matches("a", "/apix"));
        assert!(route(Some("Shop.example"), "/").matches("shop.example", "/"));
        assert!(!route(Some("shop.example"), "/").matches("other.example", "/"));
        assert!(route(Some("shop.example"), "/").matches("SHOP.example.", "/"));
        assert!(route(Some("*.example"), "/").matches("a.b.Example", "/"));
        assert!(!route(Some("*.example"), "/").matches("example", "/"));
        assert!(!route(Some("*.example"), "/").matches(".example", "/"));
        assert!(
            route(Some("a.example"), "/").exactness() > route(Some("*.example"), "/x").exactness()
        );
        assert!(
            route(Some("*.a.example"), "/").exactness() > route(Some("*.example"), "/").exactness()
        );
        assert!(route(Some("H"), "/x/").is_same_as(&route(Some("h"), "/x")));
        assert!(route(Some("h"), "/").exactness() > route(None, "/long").exactness());
        assert!(route(None, "/long").exactness() > route(None, "/").exactness());
    }
}
