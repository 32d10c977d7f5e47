//! The dashboard, which shows the mesh as one node sees it.
//!
//! `wattle ui` serves it on the loopback address, and queries the node with its user's rights. A browser can't do
//! that: it can neither open a Unix socket nor verify a node's key. The dashboard is read-only. Its files are in
//! `page/`, and are served without a build step ([`files`]); docs/internals/decisions/0034 explains why.

mod call_table;
mod files;
mod guard;
mod merge_patch;
mod problems;
mod rollouts;
mod server;
mod sites;
mod source;
mod summary;
mod verdict;
mod watcher;

pub(crate) use rollouts::is_unfinished;
pub(crate) use server::PageServer;
pub(crate) use source::{CallReport, MeshSource, MeshState, SiteTopic, SourceError};

/// The summary that the dashboard receives for `state`.
#[cfg(test)]
pub(crate) fn summary_of(state: &MeshState) -> serde_json::Value {
    let calls = call_table::CallTable::default();
    serde_json::to_value(summary::Summary::new(state, &calls, &[], None)).unwrap()
}
