//! An outage of a server outside the mesh, as this node sees it.

use std::fmt;

use wattle_contracts::trust::UnixMillis;
use wattle_node_local::timestamp::rfc3339;

/// The start of an outage, and its latest reason.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Outage {
    since: UnixMillis,
    why: String,
}

impl Outage {
    /// Records a failure at `now`, continuing the `known` outage if there is one.
    pub(super) fn after(known: Option<&Self>, now: UnixMillis, why: String) -> Self {
        Self { since: known.map_or(now, |known| known.since), why }
    }
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "away since {}: {}", rfc3339(self.since.0), self.why)
    }
}
