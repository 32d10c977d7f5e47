//! The capabilities, and the interfaces and providers that each needs.

use std::str::FromStr;

use crate::{Language, UnknownName};

/// An argument of `wattle add`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Capability {
    /// A key-value store.
    Kv,
    /// An SQL database with migrations.
    Sql,
    /// A blob store.
    Blobs,
    /// Publishing messages.
    Messages,
    /// Handling messages.
    Subscription,
    /// Request and reply.
    Requests,
    /// Messages to one site, and scheduled messages.
    Outbox,
    /// The origin of a message, and its rejection.
    Delivery,
    /// A timer and its handler.
    Timers,
    /// Configuration values.
    Config,
    /// Secrets.
    Secrets,
    /// Password hashing.
    Passwords,
    /// A WebSocket handler.
    WebSockets,
    /// Outgoing HTTP requests.
    Http,
    /// Outbound TCP and UDP.
    Sockets,
    /// The SDK alone.
    Sdk,
    /// All WIT packages, for a world that is written by hand.
    Wit,
}

impl Capability {
    pub(super) const NAMED: [(&str, Self); 17] = [
        ("kv", Self::Kv),
        ("sql", Self::Sql),
        ("blobs", Self::Blobs),
        ("messages", Self::Messages),
        ("subscription", Self::Subscription),
        ("requests", Self::Requests),
        ("outbox", Self::Outbox),
        ("delivery", Self::Delivery),
        ("timers", Self::Timers),
        ("config", Self::Config),
        ("secrets", Self::Secrets),
        ("passwords", Self::Passwords),
        ("websockets", Self::WebSockets),
        ("http", Self::Http),
        ("sockets", Self::Sockets),
        ("sdk", Self::Sdk),
        ("wit", Self::Wit),
    ];

    /// The default name and the contract of its provider.
    pub(super) fn provider(self) -> Option<(&'static str, &'static str)> {
        match self {
            Self::Kv => Some(("kv", "wasi:keyvalue")),
            Self::Sql => Some(("sql", "wattle:sql")),
            Self::Blobs => Some(("blobs", "wasi:blobstore")),
            Self::Messages | Self::Requests | Self::Outbox => {
                Some(("messages", "wattle:messaging"))
            }
            Self::Http => Some(("http", "wasi:http/outgoing-handler")),
            Self::Sockets => Some(("sockets", "wasi:sockets")),
            _ => None,
        }
    }

    /// Whether its provider lists the hosts that it may reach.
    pub(super) fn has_hosts(self) -> bool {
        matches!(self, Self::Http | Self::Sockets)
    }

    pub(super) fn imports(self) -> &'static [&'static str] {
        match self {
            Self::Kv => &[
                "wasi:keyvalue/store@0.2.0-draft2",
                "wasi:keyvalue/atomics@0.2.0-draft2",
                "wattle:keyvalue/expiry@0.1.0",
            ],
            Self::Sql => &["wattle:sql/database@0.1.0"],
            Self::Blobs => &["wasi:blobstore/blobstore@0.2.0-draft"],
            Self::Messages => &["wattle:messaging/producer@0.1.0"],
            Self::Requests => {
                &["wattle:requests/requester@0.1.0", "wattle:requests/responder@0.1.0"]
            }
            Self::Outbox => &["wattle:messaging/outbox@0.2.0"],
            Self::Delivery => &["wattle:messaging/delivery@0.2.0"],
            Self::Config => &["wasi:config/store@0.2.0-rc.1"],
            Self::Secrets => &["wattle:secrets/store@0.1.0"],
            Self::Passwords => &["wattle:passwords/hashing@0.1.0"],
            Self::WebSockets => &["wattle:websocket/connections@0.1.0"],
            Self::Http => &["wasi:http/outgoing-handler@0.2.12"],
            Self::Sockets => &[
                "wasi:sockets/instance-network@0.2.12",
                "wasi:sockets/ip-name-lookup@0.2.12",
                "wasi:sockets/tcp-create-socket@0.2.12",
                "wasi:sockets/udp-create-socket@0.2.12",
            ],
            Self::Subscription | Self::Timers | Self::Sdk | Self::Wit => &[],
        }
    }

    /// The interface that the component's code must implement for it.
    pub fn export(self) -> Option<&'static str> {
        match self {
            Self::Subscription => Some("wattle:messaging/incoming-handler@0.1.0"),
            Self::Timers => Some("wattle:timers/handler@0.1.0"),
            Self::WebSockets => Some("wattle:websocket/handler@0.1.0"),
            _ => None,
        }
    }

    /// The feature of the Rust SDK that it needs.
    pub(super) fn cargo_feature(self) -> Option<&'static str> {
        match self {
            Self::Sql | Self::Outbox => Some("sql"),
            Self::Passwords => Some("passwords"),
            _ => None,
        }
    }

    /// The packages that its interfaces use.
    pub(super) fn dependencies(self) -> &'static [&'static str] {
        match self {
            Self::Blobs => &["wasi:io@0.2.12"],
            Self::Http => &[
                "wasi:cli@0.2.12",
                "wasi:clocks@0.2.12",
                "wasi:filesystem@0.2.12",
                "wasi:io@0.2.12",
                "wasi:random@0.2.12",
                "wasi:sockets@0.2.12",
            ],
            Self::Sockets => &["wasi:io@0.2.12", "wasi:clocks@0.2.12"],
            _ => &[],
        }
    }

    /// A few lines of code that use it.
    pub fn example(self, language: Language) -> Option<&'static str> {
        let examples = match language {
            Language::Rust => include_str!("../../templates/add/rust.txt"),
            Language::TypeScript | Language::JavaScript => {
                include_str!("../../templates/add/typescript.txt")
            }
            Language::Python => include_str!("../../templates/add/python.txt"),
            _ => return None,
        };
        let mut sections = examples.split("== ").filter_map(|section| section.split_once('\n'));
        sections.find(|(name, _)| name.parse() == Ok(self)).map(|(_, code)| code)
    }
}

impl FromStr for Capability {
    type Err = UnknownName;

    fn from_str(text: &str) -> Result<Self, UnknownName> {
        let text = text.to_lowercase().replace(['-', '_'], "");
        let singular = match text.trim_end_matches('s') {
            "keyvalue" => "kv",
            "sqlite" | "database" => "sql",
            "blobstore" => "blob",
            "messaging" => "message",
            "subscribe" => "subscription",
            "configuration" => "config",
            other => other,
        };
        let found =
            Self::NAMED.into_iter().find(|(name, _)| name.trim_end_matches('s') == singular);
        found
            .map(|(_, capability)| capability)
            .ok_or_else(|| UnknownName(Self::NAMED.map(|(name, _)| name).join(", ")))
    }
}
