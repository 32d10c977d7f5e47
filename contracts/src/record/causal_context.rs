//! The context needed to sign a record without a copy of the records, as an operator does with their own key.

use serde::{Deserialize, Serialize};

use super::{Ancestry, Hlc, Record, RecordBody, RecordError, RecordKey, Version};
use crate::key::SigningKey;

/// The position of a key's next record in the causal order, as reported by a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CausalContext {
    /// A reading of the node's clock.
    pub at: Hlc,
    /// The version and ancestry of the record to replace.
    pub previous: Option<(Version, Ancestry)>,
}

impl CausalContext {
    /// Signs a record at this position.
    pub fn sign(
        &self,
        key: &SigningKey,
        about: RecordKey,
        body: RecordBody,
    ) -> Result<Record, RecordError> {
        let previous = self.previous.as_ref().map(|(version, ancestry)| (*version, ancestry));
        Record::sign_knowing(key, about, self.at, previous, body)
    }
}
