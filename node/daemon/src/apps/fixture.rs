//! Test fixtures.

use wattle_contracts::id::{Digest, PublisherKey};
use wattle_contracts::record::{ComponentSpec, LimitSpec};

/// A component with a minimal declaration.
pub(crate) fn component() -> ComponentSpec {
    ComponentSpec {
        digest: Digest::of(b""),
        publisher: PublisherKey::from_bytes([0; 32]),
        size: 0,
        exports: Vec::new(),
        imports: Vec::new(),
        replicas: 1,
        on: Default::default(),
        config: Default::default(),
        limits: LimitSpec::default(),
        adapters: Vec::new(),
        from_node: Default::default(),
        range: None,
        spread: None,
        service: false,
        per: None,
    }
}
