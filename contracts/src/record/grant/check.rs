//! Validates a grant, both by itself and against the link's target.

use super::{Grant, Rule, check_socket_pattern};
use crate::record::ProviderKind;

/// The maximum number of entries in each list of a grant.
const MAX_ENTRIES: usize = 64;
/// The maximum length of an entry, in bytes.
const MAX_TEXT: usize = 256;

/// An invalid grant. The first field of a variant is the rule at fault, where several can be.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GrantError {
    /// A list has this many entries, which is too many.
    #[error("{key} has {1} entries, where at most {max} are allowed", key = key_of(*.0), max = MAX_ENTRIES)]
    TooManyEntries(Rule, usize),
    /// An entry of a list is empty or too long.
    #[error("{key}: an entry must have 1 to {max} bytes", key = key_of(*.0), max = MAX_TEXT)]
    EntryLength(Rule),
    /// The name of a function is invalid.
    #[error("functions: `{0}` is not the name of a function")]
    FunctionName(String),
    /// A host is invalid.
    #[error("hosts: `{0}` is not a host name such as `api.example.com`")]
    Host(String),
    /// The pattern of a socket's host and port is invalid.
    #[error(
        "hosts: `{0}` is not a host with a port, such as `db.example.com:5432`, `10.0.0.5:502`, \
         `[fd00::5]:502` or `*.example.com:*`"
    )]
    Socket(String),
    /// An HTTP method is invalid.
    #[error("methods: `{0}` is not an upper-case method such as `GET`")]
    Method(String),
    /// A limit is zero.
    #[error("{key} must be at least 1; to grant nothing, remove the link", key = key_of(*.0))]
    ZeroLimit(Rule),
    /// A rule does not apply to this target.
    #[error("the link leads to {1}, which has no `{key}`", key = key_of(*.0))]
    NotApplicable(Rule, String),
    /// The target's contract has no such function.
    #[error("{target} has no function `{name}`; it has {known}")]
    UnknownFunction {
        /// A description of the link's target.
        target: Box<str>,
        /// The function that is granted.
        name: Box<str>,
        /// The contract's functions.
        known: Box<str>,
    },
    /// `bytes_per_second` is set for a target whose data is streamed.
    #[error("its data is streamed: limit `bytes_per_call` or `calls_per_second`")]
    Streamed,
}

impl GrantError {
    /// The rule at fault.
    pub fn rule(&self) -> Rule {
        match self {
            Self::TooManyEntries(rule, _)
            | Self::EntryLength(rule)
            | Self::ZeroLimit(rule)
            | Self::NotApplicable(rule, _) => *rule,
            Self::FunctionName(_) | Self::UnknownFunction { .. } => Rule::Function,
            Self::Host(_) | Self::Socket(_) => Rule::Host,
            Self::Method(_) => Rule::Method,
            Self::Streamed => Rule::BytesPerSecond,
        }
    }
}

/// The key of a rule in a manifest's link.
fn key_of(rule: Rule) -> &'static str {
    match rule {
        Rule::Function => "functions",
        Rule::Bucket => "buckets",
        Rule::KeyPrefix => "keys",
        Rule::Host => "hosts",
        Rule::Method => "methods",
        Rule::Subject => "subjects",
        Rule::Database => "databases",
        Rule::Container => "containers",
        Rule::CallsPerSecond => "calls_per_second",
        Rule::BytesPerSecond => "bytes_per_second",
        Rule::BytesPerCall => "bytes_per_call",
        _ => "contract",
    }
}

impl Grant {
    /// Checks the limits and the syntax of the entries.
    pub fn check(&self) -> Result<(), GrantError> {
        let Self { functions, buckets, keys, hosts, methods, subjects, .. } = self;
        let Self { databases, containers, .. } = self;
        let lists = [
            (Rule::Function, functions),
            (Rule::Bucket, buckets),
            (Rule::KeyPrefix, keys),
            (Rule::Host, hosts),
            (Rule::Method, methods),
            (Rule::Database, databases),
            (Rule::Container, containers),
        ];
        for (rule, list) in lists {
            if list.len() > MAX_ENTRIES {
                return Err(GrantError::TooManyEntries(rule, list.len()));
            }
            if list.iter().any(|text| !(1..=MAX_TEXT).contains(&text.len())) {
                return Err(GrantError::EntryLength(rule));
            }
        }
        if subjects.len() > MAX_ENTRIES {
            return Err(GrantError::TooManyEntries(Rule::Subject, subjects.len()));
        }
        if let Some(name) = functions.iter().find(|name| name.contains(['#', '/', ' ', '[', '.'])) {
            return Err(GrantError::FunctionName(name.clone()));
        }
        if let Some(host) = hosts.iter().find(|host| host.contains(['/', ' ', '@'])) {
            return Err(GrantError::Host(host.clone()));
        }
        let is_method = |text: &String| text.bytes().all(|byte| byte.is_ascii_uppercase());
        if let Some(method) = methods.iter().find(|method| !is_method(method)) {
            return Err(GrantError::Method(method.clone()));
        }
        let zero = [
            (Rule::CallsPerSecond, self.calls_per_second.map(u64::from)),
            (Rule::BytesPerSecond, self.bytes_per_second),
            (Rule::BytesPerCall, self.bytes_per_call),
        ];
        match zero.into_iter().find(|(_, limit)| *limit == Some(0)) {
            Some((rule, _)) => Err(GrantError::ZeroLimit(rule)),
            None => Ok(()),
        }
    }

    /// Checks that every restriction applies to the link's target. `to` is the kind of the target
    /// provider, or `None` for a component.
    pub fn check_for(&self, to: Option<&ProviderKind>) -> Result<(), GrantError> {
        let store = to.is_some_and(ProviderKind::is_key_value);
        let http = matches!(to, Some(ProviderKind::HttpClient { .. }));
        let messages = to.is_some_and(ProviderKind::is_messaging);
        let sockets = to.is_some_and(ProviderKind::is_sockets);
        let sql = to.is_some_and(ProviderKind::is_sql);
        let blobs = to.is_some_and(ProviderKind::is_blob_store);
        let target = match to {
            Some(kind) => format!("a provider of `{}`", kind.contract()),
            None => "a component".into(),
        };
        let narrows = [
            (Rule::Bucket, self.buckets.is_empty() || store),
            (Rule::KeyPrefix, self.keys.is_empty() || store),
            (Rule::Host, self.hosts.is_empty() || http || sockets),
            (Rule::BytesPerCall, self.bytes_per_call.is_none() || !sockets),
            (Rule::BytesPerSecond, self.bytes_per_second.is_none() || !sockets),
            (Rule::Method, self.methods.is_empty() || http),
            (Rule::Subject, self.subjects.is_empty() || messages),
            (Rule::Database, self.databases.is_empty() || sql),
            (Rule::Container, self.containers.is_empty() || blobs),
        ];
        if let Some((rule, _)) = narrows.into_iter().find(|(_, fits)| !fits) {
            return Err(GrantError::NotApplicable(rule, target));
        }
        if sockets {
            self.hosts.iter().try_for_each(|host| check_socket_pattern(host))?;
        }
        let known: &[&str] = match to {
            Some(kind) if kind.is_key_value() => &[
                "open",
                "get",
                "set",
                "delete",
                "exists",
                "list-keys",
                "increment",
                "get-many",
                "set-many",
                "delete-many",
                "swap",
                "set-expiring",
                "expire",
                "time-to-live",
            ],
            // Granting `begin` includes commit and rollback.
            Some(kind) if kind.is_sql() => &["open", "query", "execute", "begin"],
            Some(kind) if kind.is_blob_store() => &[
                "create-container",
                "get-container",
                "delete-container",
                "container-exists",
                "copy-object",
                "move-object",
                "info",
                "clear",
                "list-objects",
                "has-object",
                "object-info",
                "get-data",
                "write-data",
                "delete-object",
                "delete-objects",
            ],
            Some(kind) if kind.is_inference() => &["embed", "classify", "generate"],
            Some(ProviderKind::HttpClient { .. }) => &["handle"],
            Some(kind) if kind.is_messaging() => {
                &["publish", "publish-durable", "request", "send", "outcome", "schedule", "cancel"]
            }
            Some(ProviderKind::Sockets { .. }) => &["tcp", "udp"],
            // A component's functions are defined by its exports, and those of other providers by their contract.
            None | Some(_) => return Ok(()),
        };
        let unknown = self.functions.iter().find(|name| !known.contains(&name.as_str()));
        if let Some(name) = unknown {
            let known: Vec<String> = known.iter().map(|name| format!("`{name}`")).collect();
            let (name, known) = (name.as_str().into(), known.join(", ").into());
            return Err(GrantError::UnknownFunction { target: target.into(), name, known });
        }
        if (http || blobs) && self.bytes_per_second.is_some() {
            // The size of a streamed request or object is not known in advance.
            return Err(GrantError::Streamed);
        }
        Ok(())
    }
}
