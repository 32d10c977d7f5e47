//! Finds the nodes that may provide an artifact.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::timeout;
use wattle_contracts::id::{ComponentId, Digest, NodeId};
use wattle_contracts::record::RecordKey;
use wattle_mesh_net::{Mesh, NodeView, View};

/// Maximum wait for other nodes to announce their artifacts.
pub(super) const HOLDER_WAIT: Duration = Duration::from_secs(3);

/// Maximum number of nodes that are asked on a guess, besides bridges. A bridge knows the holders in its cell, unless
/// it runs an older release.
const MAX_BLIND_GUESSES: usize = 16;

/// The number of failed fetches from each node. Nodes that have failed are tried last.
#[derive(Debug, Default)]
pub(crate) struct FailedSources(Mutex<BTreeMap<NodeId, u32>>);

impl FailedSources {
    fn count(&self, node: NodeId) -> u32 {
        self.counts().get(&node).copied().unwrap_or(0)
    }

    /// Counts a failure of `node`, and forgets the nodes that are no longer `known`.
    pub(super) fn note(&self, node: NodeId, known: impl Fn(NodeId) -> bool) {
        let mut counts = self.counts();
        counts.retain(|node, _| known(*node));
        let count = counts.entry(node).or_default();
        *count = count.saturating_add(1);
    }

    pub(super) fn forget(&self, node: NodeId) {
        self.counts().remove(&node);
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<NodeId, u32>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Waits at most [`HOLDER_WAIT`] until a reachable node holds an artifact: a record arrives before the gossip about
/// the holders of its files.
pub(crate) async fn wait_for_holder(mesh: &Mesh, id: &ComponentId, digest: Digest) {
    let mut view = mesh.watch_view();
    let held = async {
        loop {
            view.mark_unchanged();
            if holders(mesh, &mesh.view(), id, digest).next().is_some()
                || view.changed().await.is_err()
            {
                return;
            }
        }
    };
    // If there is no holder, the fetch reports that.
    let _ = timeout(HOLDER_WAIT, held).await;
}

/// The reachable nodes that may provide an artifact, and whether that is only a guess.
fn holders<'a>(
    mesh: &Mesh,
    view: &'a View,
    id: &'a ComponentId,
    digest: Digest,
) -> impl Iterator<Item = (&'a NodeView, bool)> {
    // A node that signed the app held its files then. An operator's key is no node's.
    let version = mesh.records().get(&RecordKey::App(id.app.clone())).map(|record| record.version);
    let cell = view.node(mesh.node_id()).map(|me| &me.cell);
    view.others().filter(|other| other.is_reachable()).filter_map(move |other| {
        // The summary of another cell lists what its nodes run, and not their files.
        let is_remote = Some(&other.cell) != cell;
        let runs = other.runs.components.get(id).filter(|_| is_remote).map(|runs| runs.app);
        let holds = other.runs.artifacts.contains(&digest)
            || version
                .is_some_and(|version| version.writer == other.id || runs == Some(version.at));
        (holds || is_remote).then_some((other, !holds))
    })
}

/// The holders in this cell, or those in others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Holders {
    Near,
    Remote,
}

impl Holders {
    /// The nodes to ask in order, each with whether it is only a guess. Those that failed before are last.
    pub(super) fn sorted(
        self,
        mesh: &Mesh,
        failed_sources: &FailedSources,
        id: &ComponentId,
        digest: Digest,
    ) -> Vec<(NodeId, bool)> {
        let view = mesh.view();
        let cell = view.node(mesh.node_id()).map(|me| &me.cell);
        let mut nodes: Vec<_> = holders(mesh, &view, id, digest)
            .filter(|(other, _)| (Some(&other.cell) == cell) == (self == Self::Near))
            .map(|(other, is_guess)| {
                let is_blind = is_guess && !other.bridge;
                let detour = (!other.connected, other.via.is_some());
                (failed_sources.count(other.id), is_guess, detour, is_blind, other.id)
            })
            .collect();
        nodes.sort_unstable();
        let mut blind = 0;
        nodes.retain(|(.., is_blind, _)| {
            blind += usize::from(*is_blind);
            !is_blind || blind <= MAX_BLIND_GUESSES
        });
        nodes.into_iter().map(|(_, is_guess, .., node)| (node, is_guess)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_peer_is_tried_last_until_it_succeeds() {
        let [one, two] = [1, 2].map(|byte| NodeId::from_bytes([byte; 32]));
        let failed_sources = FailedSources::default();
        failed_sources.note(one, |_| true);
        failed_sources.note(one, |_| true);
        assert_eq!((failed_sources.count(one), failed_sources.count(two)), (2, 0));
        failed_sources.note(two, |node| node == two);
        assert_eq!(
            (failed_sources.count(one), failed_sources.count(two)),
            (0, 1),
            "the one is gone"
        );
        failed_sources.forget(two);
        assert_eq!(failed_sources.count(two), 0);
    }
}
