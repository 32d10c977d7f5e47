//! The keys of records.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{ConfigKey, Kept, LinkKey, OtherKey, Revoked};
use crate::id::{AppName, AuthorityKey, CellName, NodeId, OperatorKey, PublisherKey};

/// The key of a record. Each key has one current record.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RecordKey {
    /// An app.
    App(AppName),
    /// A link override.
    Link(Box<LinkKey>),
    /// A configuration override.
    Config(ConfigKey),
    /// The summary of a cell.
    Cell(CellName),
    /// One secret of a component.
    Secret(ConfigKey),
    /// Whether a publisher's components may run.
    Publisher(PublisherKey),
    /// A node's membership in the mesh.
    #[serde(rename = "Admitted")]
    Membership(NodeId),
    /// An operator's right to declare some apps.
    Operator(OperatorKey),
    /// An admin's right to declare everything.
    Admin(OperatorKey),
    /// The operators-only policy.
    #[serde(rename = "Charter")]
    OperatorsOnly,
    /// The revocation of a key.
    Revocation(Revoked),
    /// A node's right to renew certificates.
    Renewer(NodeId),
    /// The certificate that replaces the one with which a node joined.
    Renewed(NodeId),
    /// A rotation of a node's key, under the old key.
    #[serde(rename = "Succession")]
    NodeKeyRotation(NodeId),
    /// A rotation of the authority's key, under the old key.
    #[serde(rename = "Handover")]
    KeyRotation(AuthorityKey),
    /// A key of a kind that a later version added. This is the last variant of the encoding.
    Other(Box<OtherKey>),
}

impl RecordKey {
    /// Whether the record is permanent. Only a revocation undoes it, and a revocation is never undone.
    pub fn is_for_good(&self) -> bool {
        if let Self::Other(key) = self {
            return key.kept == Kept::ForGood;
        }
        matches!(
            self,
            Self::Membership(_)
                | Self::Operator(_)
                | Self::Admin(_)
                | Self::OperatorsOnly
                | Self::Revocation(_)
                | Self::Renewer(_)
                | Self::Renewed(_)
                | Self::NodeKeyRotation(_)
                | Self::KeyRotation(_)
        )
    }

    /// Whether operators declare this kind of record, in which case later versions may extend its body.
    pub(super) fn is_declared(&self) -> bool {
        use RecordKey::{App, Config, Link, Publisher, Secret};
        matches!(self, App(_) | Link(_) | Config(_) | Secret(_) | Publisher(_))
    }
}

impl fmt::Display for RecordKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RecordKey::App(name) => write!(f, "app/{name}"),
            RecordKey::Link(key) => write!(f, "link/{key}"),
            RecordKey::Config(key) => write!(f, "config/{key}"),
            RecordKey::Cell(cell) => write!(f, "cell/{cell}"),
            RecordKey::Secret(key) => write!(f, "secret/{key}"),
            RecordKey::Publisher(key) => write!(f, "publisher/{key}"),
            RecordKey::Membership(node) => write!(f, "admitted/{node}"),
            RecordKey::Operator(key) => write!(f, "operator/{key}"),
            RecordKey::Admin(key) => write!(f, "admin/{key}"),
            RecordKey::OperatorsOnly => f.write_str("charter/operators"),
            RecordKey::Revocation(revoked) => write!(f, "revocation/{revoked}"),
            RecordKey::Renewer(node) => write!(f, "renewer/{node}"),
            RecordKey::Renewed(node) => write!(f, "renewed/{node}"),
            RecordKey::NodeKeyRotation(node) => write!(f, "succession/{node}"),
            RecordKey::KeyRotation(key) => write!(f, "handover/{key}"),
            RecordKey::Other(key) => write!(f, "other/{key}"),
        }
    }
}

/// An error from parsing a record key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` is not a valid record key: {why}")]
pub struct RecordKeyError {
    text: String,
    why: String,
}

impl FromStr for RecordKey {
    type Err = RecordKeyError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // As in `IdError`: an error goes to a terminal or a log.
        let error = |why: String| RecordKeyError { text: text.chars().take(80).collect(), why };
        let key = match text.split_once('/') {
            Some(("app", name)) => name.parse().map(Self::App),
            Some(("link", key)) => key.parse().map(|key| Self::Link(Box::new(key))),
            Some(("config", key)) => key.parse().map(Self::Config),
            Some(("cell", cell)) => cell.parse().map(Self::Cell),
            Some(("secret", key)) => key.parse().map(Self::Secret),
            Some(("publisher", key)) => key.parse().map(Self::Publisher),
            Some(("admitted", node)) => node.parse().map(Self::Membership),
            Some(("operator", key)) => key.parse().map(Self::Operator),
            Some(("admin", key)) => key.parse().map(Self::Admin),
            Some(("charter", "operators")) => Ok(Self::OperatorsOnly),
            Some(("revocation", revoked)) => revoked.parse().map(Self::Revocation),
            Some(("renewer", node)) => node.parse().map(Self::Renewer),
            Some(("renewed", node)) => node.parse().map(Self::Renewed),
            Some(("succession", node)) => node.parse().map(Self::NodeKeyRotation),
            Some(("handover", key)) => key.parse().map(Self::KeyRotation),
            Some(("other", key)) => key.parse().map(|key| Self::Other(Box::new(key))),
            _ => {
                let kinds = "app/, link/, config/, secret/, publisher/, cell/, admitted/, operator/, \
                     admin/, revocation/, renewer/, renewed/, succession/, handover/ or \
                     other/";
                return Err(error(format!("a key must start with {kinds}")));
            }
        };
        key.map_err(|why| error(why.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_round_trips_through_text_and_other_text_is_refused() {
        for key in [
            RecordKey::App("shop".parse().unwrap()),
            RecordKey::Config("shop/basket/currency".parse().unwrap()),
            RecordKey::Cell("north".parse().unwrap()),
            RecordKey::Secret("shop/basket/token".parse().unwrap()),
            RecordKey::Publisher(PublisherKey::from_bytes([7; 32])),
            RecordKey::Membership(NodeId::from_bytes([1; 32])),
            RecordKey::Operator(OperatorKey::from_bytes([1; 32])),
            RecordKey::Admin(OperatorKey::from_bytes([1; 32])),
            RecordKey::OperatorsOnly,
            RecordKey::Renewer(NodeId::from_bytes([1; 32])),
            RecordKey::Renewed(NodeId::from_bytes([1; 32])),
            RecordKey::NodeKeyRotation(NodeId::from_bytes([1; 32])),
            RecordKey::KeyRotation(AuthorityKey::from_bytes([1; 32])),
            RecordKey::Revocation(Revoked::Operator(OperatorKey::from_bytes([1; 32]))),
        ] {
            assert_eq!(key.to_string().parse(), Ok(key));
        }
        for text in ["", "shop", "app/", "app/A B", "link/x", "config/x", "another/x", "other/x"] {
            let error = text.parse::<RecordKey>().unwrap_err();
            assert!(error.to_string().contains(text), "{error}");
        }
        let error = "x".repeat(100_000).parse::<RecordKey>().unwrap_err();
        assert!(error.to_string().len() < 400, "{} bytes", error.to_string().len());
    }
}
