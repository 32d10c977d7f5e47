//! Identifiers of nodes, meshes, publishers, artifacts, contracts, apps and the parts of apps.
//!
//! Each is validated once, when it is parsed.

mod broker_name;
mod config;
mod contract;
mod fingerprint;
mod hash;
mod name;
mod node_value;
mod selector;
mod site_name;
mod subject;
pub mod topic_level;

pub use broker_name::BrokerName;
pub use config::ConfigName;
pub use contract::ContractId;
pub use fingerprint::Fingerprint;
pub use hash::{AuthorityKey, Digest, InviteKey, MeshId, NodeId, OperatorKey, PublisherKey};
pub use name::{AppName, CellName, ComponentId, LinkName, LocalName};
pub use node_value::NodeValueName;
pub use selector::{LabelCondition, LabelSelector, split_selector};
pub use site_name::SiteName;
pub use subject::{Subject, SubjectPattern, pattern_intersection};

/// Key-value labels that nodes carry and placement selects by: `region = "north"`.
pub type Labels = std::collections::BTreeMap<String, String>;

/// An error from parsing an identifier.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` is not {expected}: {why}")]
pub struct IdError {
    text: String,
    expected: &'static str,
    why: String,
}

impl IdError {
    pub(crate) fn new(text: &str, expected: &'static str, why: impl Into<String>) -> Self {
        // Errors go to a terminal or a log, so truncate the input.
        let text: String = text.chars().take(80).collect();
        let text = crate::redact::redact(&text).into_owned();
        Self { text, expected, why: why.into() }
    }
}

/// Implements serde as text, through `Display` and `FromStr`.
macro_rules! serde_as_text {
    ($type:ty) => {
        impl serde::Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> serde::Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                <String as serde::Deserialize>::deserialize(deserializer)?
                    .parse()
                    .map_err(serde::de::Error::custom)
            }
        }
    };
}
pub(crate) use serde_as_text;

/// Implements `Display`, `Debug` (quoted) and serde for a type that wraps a string.
macro_rules! shown_as_text {
    ($type:ty) => {
        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl std::fmt::Debug for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                write!(f, "{:?}", &*self.0)
            }
        }

        $crate::id::serde_as_text!($type);
    };
}
pub(crate) use shown_as_text;
