//! Adapters: components that supply another component's imports when nodes serve them only under a
//! different interface.

use serde::{Deserialize, Serialize};

use super::ComponentSpec;
use crate::id::{Digest, PublisherKey};

/// An adapter of a component. All nodes that run the component compose it with the same ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdapterSpec {
    /// The SHA-256 of its file.
    pub digest: Digest,
    /// The publisher that signed it. `None` for a built-in adapter, which a node accepts only if it knows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub publisher: Option<PublisherKey>,
}

impl ComponentSpec {
    /// The signed files that a node needs to run it, and who signed each: its own first, then those of adapters.
    pub fn artifacts(&self) -> impl Iterator<Item = (Digest, PublisherKey)> {
        let adapters = self.adapters.iter();
        let signed = adapters.filter_map(|adapter| Some((adapter.digest, adapter.publisher?)));
        std::iter::once((self.digest, self.publisher)).chain(signed)
    }
}
