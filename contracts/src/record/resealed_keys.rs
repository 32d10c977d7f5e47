//! The keys of secrets that other nodes have re-sealed to a node. The node records them, so that it can open those
//! secrets after a restart while its site is cut off.

use serde::{Deserialize, Serialize};

use super::{ConfigKey, OtherKey, Record, RecordBody, RecordKey, ReportKind, SealedKey, Version};
use crate::id::NodeId;

const KIND: ReportKind = ReportKind::ResealedKeys;

/// The re-sealed keys of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResealedKeys {
    /// One entry for each secret.
    pub keys: Vec<ResealedKey>,
}

/// The key of one version of a secret, sealed to one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResealedKey {
    /// The secret.
    pub about: ConfigKey,
    /// The version of its record.
    pub version: Version,
    /// The sealed key.
    pub key: SealedKey,
}

impl ResealedKeys {
    /// The key of the record of `node`.
    pub fn key(node: NodeId) -> RecordKey {
        KIND.key(node)
    }

    /// Converts the keys to the body of a record, after dropping the last ones until the rest fits.
    pub fn fit_into_body(&mut self) -> RecordBody {
        loop {
            let open = KIND.payload(self);
            if open.bytes.len() <= OtherKey::MAX_BYTES_BY_MEMBER || self.keys.pop().is_none() {
                return RecordBody::Open(Box::new(open));
            }
        }
    }

    /// Parses the keys from a record, if it is of this kind and its node wrote it.
    pub fn of(record: &Record) -> Option<Self> {
        KIND.read(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::SigningKey;
    use crate::record::Hlc;

    #[test]
    fn at_least_twenty_keys_fit_and_only_their_node_can_record_them() {
        let signer = SigningKey::from_seed([6; 32]).unwrap();
        let node = NodeId::from_bytes(signer.public());
        let key = |number| ResealedKey {
            about: format!("chain/till/payment-token-{number}").parse().unwrap(),
            version: Version::GREATEST,
            key: SealedKey { node, sealed: vec![255; 80] },
        };
        let mut keys = ResealedKeys { keys: (0..100).map(key).collect() };
        let body = keys.fit_into_body();
        assert!((20..100).contains(&keys.keys.len()), "{}", keys.keys.len());
        let record =
            |of| Record::sign(&signer, ResealedKeys::key(of), Hlc::default(), body.clone());
        assert_eq!(ResealedKeys::of(&record(node).unwrap()), Some(keys));
        assert_eq!(ResealedKeys::of(&record(NodeId::from_bytes([1; 32])).unwrap()), None);
    }
}
