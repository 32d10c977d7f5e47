//! The grant of a link: a contract or some of its functions, with restrictions and limits.
//!
//! A component starts with no access. A link grants its source the whole contract, and a [`Grant`] restricts that; an
//! empty field restricts nothing. Both ends of a call run the same checks against the same records.
//!
//! Rate limits are enforced where calls are made or received (`wattle_mesh_core::grants`).
//! Everything else is decided here, per call.

mod check;
mod host;
mod named_only;
mod socket;
mod ssrf_guard;

use std::fmt;

use serde::{Deserialize, Serialize};

pub use check::GrantError;
pub use host::host_matches;
pub use socket::{SocketProtocol, check_socket_pattern, socket_matches};
pub use ssrf_guard::{
    ResolvesToLocalHost, allowed_addresses, hosts_allow, hosts_allow_socket, is_local_address,
    is_loopback_target,
};

use crate::id::{Subject, SubjectPattern};

/// The operations that a link allows on its contract. Empty and `None` fields impose no restriction.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Grant {
    /// The functions, by their names in the contract. A method of a resource is named without the
    /// resource: `get`.
    #[serde(default)]
    pub functions: Vec<String>,
    /// The allowed buckets of a key-value store.
    #[serde(default)]
    pub buckets: Vec<String>,
    /// The allowed key prefixes of a key-value store.
    #[serde(default)]
    pub keys: Vec<String>,
    /// The allowed hosts for outgoing HTTP, as patterns for [`host_matches`], or for sockets ([`socket_matches`]).
    #[serde(default)]
    pub hosts: Vec<String>,
    /// The allowed methods for outgoing HTTP, in upper case.
    #[serde(default)]
    pub methods: Vec<String>,
    /// The allowed subjects for messaging.
    #[serde(default)]
    pub subjects: Vec<SubjectPattern>,
    /// The maximum calls per second, for each node on which the source runs.
    #[serde(default)]
    pub calls_per_second: Option<u32>,
    /// The maximum bytes per second, for each node on which the source runs.
    #[serde(default)]
    pub bytes_per_second: Option<u64>,
    /// The maximum bytes per call.
    #[serde(default)]
    pub bytes_per_call: Option<u64>,
    /// The allowed SQL databases.
    #[serde(default, with = "named_only", skip_serializing_if = "Vec::is_empty")]
    pub databases: Vec<String>,
    /// The allowed containers of a blob store.
    #[serde(default, with = "named_only", skip_serializing_if = "Vec::is_empty")]
    pub containers: Vec<String>,
    /// Resource kinds added by a later version. This version can't evaluate them, so it grants nothing.
    #[serde(skip)]
    pub unknown: Vec<String>,
}

/// The rule by which a call is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Rule {
    /// No link grants the contract of that target.
    Contract,
    /// The function.
    Function,
    /// The bucket.
    Bucket,
    /// The key prefix.
    KeyPrefix,
    /// The host.
    Host,
    /// The HTTP method.
    Method,
    /// The subject.
    Subject,
    /// The SQL database.
    Database,
    /// The container of blobs.
    Container,
    /// Calls per second.
    CallsPerSecond,
    /// Bytes per second.
    BytesPerSecond,
    /// Bytes per call.
    BytesPerCall,
    /// The node may not make calls on behalf of the component that it names.
    CallerIdentity,
    /// No HTTP route leads to the target, or none through that node.
    Route,
    /// Operators may not call this through another node.
    Operator,
    /// The target has an instance for each site, and the caller is at another site.
    Site,
    /// The node is not among the `writers` of the store.
    Writers,
}

impl Rule {
    /// Every rule.
    pub const ALL: [Rule; 17] = [
        Rule::Contract,
        Rule::Function,
        Rule::Bucket,
        Rule::KeyPrefix,
        Rule::Host,
        Rule::Method,
        Rule::Subject,
        Rule::Database,
        Rule::Container,
        Rule::CallsPerSecond,
        Rule::BytesPerSecond,
        Rule::BytesPerCall,
        Rule::CallerIdentity,
        Rule::Route,
        Rule::Operator,
        Rule::Site,
        Rule::Writers,
    ];

    /// The rule's name in errors and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Rule::Contract => "contract",
            Rule::Function => "function",
            Rule::Bucket => "bucket",
            Rule::KeyPrefix => "key-prefix",
            Rule::Host => "host",
            Rule::Method => "method",
            Rule::Subject => "subject",
            Rule::Database => "database",
            Rule::Container => "container",
            Rule::CallsPerSecond => "calls-per-second",
            Rule::BytesPerSecond => "bytes-per-second",
            Rule::BytesPerCall => "bytes-per-call",
            Rule::CallerIdentity => "speaker",
            Rule::Route => "route",
            Rule::Operator => "operator",
            Rule::Site => "site",
            Rule::Writers => "writers",
        }
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The reason that a call is denied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{what} (rule: {rule})")]
pub struct Denial {
    /// The violated rule.
    pub rule: Rule,
    /// A description for the operator of the requested and the granted access.
    pub what: String,
}

impl Denial {
    /// Creates a denial.
    pub fn new(rule: Rule, what: impl Into<String>) -> Self {
        Self { rule, what: what.into() }
    }

    fn among(rule: Rule, asked: &str, noun: &str, granted: &[impl fmt::Display]) -> Self {
        let asked: String = asked.chars().take(80).collect();
        let granted: Vec<String> = granted.iter().take(8).map(|one| format!("`{one}`")).collect();
        let what = format!("the link does not grant {noun} `{asked}`, only {}", granted.join(", "));
        Self { rule, what }
    }
}

/// The resources that a call accesses.
#[derive(Debug, Clone)]
pub enum AccessRequest<'a> {
    /// A function of a component.
    Function,
    /// A bucket of a key-value store, and keys in it.
    Store {
        /// The bucket.
        bucket: &'a str,
        /// The keys; empty for an operation on the whole bucket.
        keys: Vec<&'a str>,
    },
    /// An HTTP request that leaves the mesh.
    Http {
        /// Its method.
        method: &'a str,
        /// The host.
        host: &'a str,
        /// The port.
        port: u16,
        /// The default port of the scheme.
        usual: u16,
    },
    /// The remote end of a socket.
    Socket {
        /// Its name, or its address as in a URI.
        host: &'a str,
        /// The port; `None` for a name lookup.
        port: Option<u16>,
    },
    /// A message.
    Publish(&'a Subject),
    /// An SQL database.
    Database(&'a str),
    /// Containers of a blob store: all of them must be granted.
    Containers(Vec<&'a str>),
}

impl Grant {
    /// The unrestricted grant.
    pub const ALL: Self = Self {
        functions: Vec::new(),
        buckets: Vec::new(),
        keys: Vec::new(),
        hosts: Vec::new(),
        methods: Vec::new(),
        subjects: Vec::new(),
        calls_per_second: None,
        bytes_per_second: None,
        bytes_per_call: None,
        databases: Vec::new(),
        containers: Vec::new(),
        unknown: Vec::new(),
    };

    /// Whether calls over the link are rate-limited.
    pub fn is_metered(&self) -> bool {
        self.calls_per_second.is_some() || self.bytes_per_second.is_some()
    }

    /// Whether `function`, named as the contract does, is granted.
    pub fn allows_function(&self, function: &str) -> Result<(), Denial> {
        let plain = plain(function);
        if self.functions.is_empty() || self.functions.iter().any(|granted| granted == plain) {
            return Ok(());
        }
        Err(Denial::among(Rule::Function, plain, "the function", &self.functions))
    }

    /// Whether `key` starts with a granted prefix.
    pub fn allows_key(&self, key: &str) -> bool {
        self.keys.is_empty() || self.keys.iter().any(|prefix| key.starts_with(prefix.as_str()))
    }

    /// Checks a call of `function` with `bytes` of arguments against everything except rate limits.
    pub fn allows(
        &self,
        function: &str,
        asked: &AccessRequest<'_>,
        bytes: u64,
    ) -> Result<(), Denial> {
        if let Some(kind) = self.unknown.first() {
            let kind: String = kind.chars().take(40).collect();
            let what = format!(
                "the link restricts the resource kind `{kind}`, which this version of Wattle does \
                 not know: upgrade this node"
            );
            return Err(Denial::new(Rule::Contract, what));
        }
        self.allows_function(function)?;
        self.allows_store(asked)?;
        self.allows_host(asked)?;
        self.allows_containers(asked)?;
        let database = match asked {
            AccessRequest::Database(name) => Some(*name),
            _ => None,
        };
        let fits = |granted: &String| database == Some(granted.as_str());
        if !self.databases.is_empty() && !self.databases.iter().any(fits) {
            let asked = database.unwrap_or_default();
            return Err(Denial::among(Rule::Database, asked, "the database", &self.databases));
        }
        let subject = match asked {
            AccessRequest::Publish(subject) => Some(*subject),
            _ => None,
        };
        let fits = |pattern: &SubjectPattern| subject.is_some_and(|about| pattern.matches(about));
        if !self.subjects.is_empty() && !self.subjects.iter().any(fits) {
            let asked = subject.map_or(String::new(), ToString::to_string);
            return Err(Denial::among(Rule::Subject, &asked, "the subject", &self.subjects));
        }
        match self.bytes_per_call {
            Some(most) if bytes > most => {
                let what = format!(
                    "the call has {bytes} bytes, and the link grants at most {most} per call"
                );
                Err(Denial::new(Rule::BytesPerCall, what))
            }
            _ => Ok(()),
        }
    }

    /// A link that is restricted to buckets or keys grants nothing outside a store.
    fn allows_store(&self, asked: &AccessRequest<'_>) -> Result<(), Denial> {
        let (bucket, keys) = match asked {
            AccessRequest::Store { bucket, keys } => (Some(*bucket), keys.as_slice()),
            _ => (None, [].as_slice()),
        };
        let granted = |bucket: &str| self.buckets.iter().any(|granted| granted == bucket);
        if !self.buckets.is_empty() && !bucket.is_some_and(granted) {
            let asked = bucket.unwrap_or_default();
            return Err(Denial::among(Rule::Bucket, asked, "the bucket", &self.buckets));
        }
        if self.keys.is_empty() {
            return Ok(());
        }
        let other = match bucket {
            Some(_) => keys.iter().find(|key| !self.allows_key(key)).copied(),
            None => Some(""),
        };
        match other {
            Some(key) => Err(Denial::among(Rule::KeyPrefix, key, "the key", &starred(&self.keys))),
            None => Ok(()),
        }
    }

    fn allows_containers(&self, asked: &AccessRequest<'_>) -> Result<(), Denial> {
        if self.containers.is_empty() {
            return Ok(());
        }
        let granted = |name: &str| self.containers.iter().any(|granted| granted == name);
        let other = match asked {
            AccessRequest::Containers(names) => names.iter().copied().find(|name| !granted(name)),
            _ => Some(""),
        };
        match other {
            Some(name) => {
                Err(Denial::among(Rule::Container, name, "the container", &self.containers))
            }
            None => Ok(()),
        }
    }

    fn allows_host(&self, asked: &AccessRequest<'_>) -> Result<(), Denial> {
        if let AccessRequest::Socket { host, port } = *asked
            && self.methods.is_empty()
        {
            let fits = |pattern: &String| socket_matches(pattern, host, port);
            if self.hosts.is_empty() || self.hosts.iter().any(fits) {
                return Ok(());
            }
            return Err(Denial::among(
                Rule::Host,
                &socket::shown(host, port),
                "the host",
                &self.hosts,
            ));
        }
        let (method, to) = match asked {
            AccessRequest::Http { method, host, port, usual } => {
                (*method, Some((*host, *port, *usual)))
            }
            _ => ("", None),
        };
        let fits = |pattern: &String| {
            to.is_some_and(|(host, port, usual)| host_matches(pattern, host, port, usual))
        };
        if !self.hosts.is_empty() && !self.hosts.iter().any(fits) {
            let asked = to.map_or(String::new(), |(host, port, _)| format!("{host}:{port}"));
            return Err(Denial::among(Rule::Host, &asked, "the host", &self.hosts));
        }
        if !self.methods.is_empty() && !self.methods.iter().any(|granted| granted == method) {
            return Err(Denial::among(Rule::Method, method, "the method", &self.methods));
        }
        Ok(())
    }
}

/// A function's name without the resource whose method it is: `[method]bucket.get` is `get`
/// (Component Model, "Explainer.md", names of imports and exports).
pub fn plain(function: &str) -> &str {
    match function.strip_prefix('[').and_then(|rest| rest.rsplit_once('.')) {
        Some((_, name)) => name,
        None => function,
    }
}

fn starred(prefixes: &[String]) -> Vec<String> {
    prefixes.iter().map(|prefix| format!("{prefix}*")).collect()
}

#[cfg(test)]
mod tests;
