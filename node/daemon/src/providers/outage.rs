//! A server outside of the mesh that does not answer this node.

use std::fmt;

use wattle_contracts::trust::UnixMillis;
use wattle_node_local::timestamp::rfc3339;

/// Since when, and the latest reason.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Outage {
    since: UnixMillis,
    why: String,
}

impl Outage {
    /// A failure at `now`, which goes on with the outage that is `known`, if there is one.
    pub(super) fn after(known: Option<&Self>, now: UnixMillis, why: String) -> Self {
        Self { since: known.map_or(now, |known| known.since), why }
    }
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "away since {}: {}", rfc3339(self.since.0), self.why)
    }
}
