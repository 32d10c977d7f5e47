//! Statements that a node gossips about itself. They are signed, because a relaying node may lie.

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::id::NodeId;
use crate::key::{Purpose, Signature, SigningKey};
use crate::wire::{self, WireError};

/// A signed statement of a node about itself on one topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedStatement {
    /// The node that makes the statement.
    pub node: NodeId,
    /// The topic, such as `about` or `load`.
    pub topic: String,
    /// Increases with each statement on this topic, across restarts. An older statement is never accepted.
    pub sequence: u64,
    /// The encoded statement.
    pub body: Vec<u8>,
    signature: Signature,
}

impl SignedStatement {
    /// Signs `statement` with the node's key.
    pub fn sign<T: Serialize>(
        key: &SigningKey,
        topic: &str,
        sequence: u64,
        statement: &T,
    ) -> Result<Self, WireError> {
        let node = NodeId::from_bytes(key.public());
        let body = wire::encode(statement)?;
        let signature =
            key.sign(Purpose::SignedStatement, &signed_bytes(node, topic, sequence, &body)?);
        Ok(Self { node, topic: topic.into(), sequence, body, signature })
    }

    /// The same statement under another number. `key` must be that of its node.
    pub fn renumbered(&self, key: &SigningKey, sequence: u64) -> Result<Self, WireError> {
        let bytes = signed_bytes(self.node, &self.topic, sequence, &self.body)?;
        Ok(Self { sequence, signature: key.sign(Purpose::SignedStatement, &bytes), ..self.clone() })
    }

    /// Whether the named node signed the statement.
    pub fn is_genuine(&self) -> bool {
        signed_bytes(self.node, &self.topic, self.sequence, &self.body).is_ok_and(|bytes| {
            self.signature.verifies(self.node.as_bytes(), Purpose::SignedStatement, &bytes)
        })
    }

    /// Decodes the statement.
    pub fn decode<T: DeserializeOwned>(&self) -> Result<T, WireError> {
        wire::decode(&self.body)
    }
}

fn signed_bytes(
    node: NodeId,
    topic: &str,
    sequence: u64,
    body: &[u8],
) -> Result<Vec<u8>, WireError> {
    wire::encode(&(node, topic, sequence, body))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_node_itself_can_sign_its_statement() {
        let key = SigningKey::from_seed([2; 32]).unwrap();
        let statement = SignedStatement::sign(&key, "labels", 4, &vec!["a".to_string()]).unwrap();
        assert!(statement.is_genuine());
        assert_eq!(statement.decode::<Vec<String>>().unwrap(), ["a"]);
        for change in [
            |statement: &mut SignedStatement| statement.sequence += 1,
            |statement: &mut SignedStatement| statement.topic.push('x'),
            |statement: &mut SignedStatement| statement.body.push(0),
            |statement: &mut SignedStatement| statement.node = NodeId::from_bytes([9; 32]),
        ] {
            let mut changed = statement.clone();
            change(&mut changed);
            assert!(!changed.is_genuine());
        }
    }
}
