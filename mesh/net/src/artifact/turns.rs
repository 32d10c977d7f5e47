//! Lets one task of a node, and one node of a cell, fetch a file at a time.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;
use wattle_contracts::id::{Digest, NodeId};
use wattle_mesh_core::cells::fetch_turns::FetchTurns;

/// The files that this node is fetching.
#[derive(Debug)]
pub(crate) struct Fetches {
    turns: Mutex<FetchTurns>,
    ended: Notify,
}

impl Fetches {
    pub(crate) fn new(me: NodeId) -> Self {
        Self { turns: Mutex::new(FetchTurns::new(me)), ended: Notify::new() }
    }

    /// Waits until no other task of this node wants the file.
    pub(crate) async fn claim(self: &Arc<Self>, digest: Digest) -> ArtifactClaim {
        loop {
            // Created before the check, so that no notification is missed.
            let ended = self.ended.notified();
            if self.turns().begin(digest) {
                return ArtifactClaim { fetches: Arc::clone(self), digest };
            }
            ended.await;
        }
    }

    /// Handles a neighbour's request for a file. Returns whether it has to wait for this node.
    pub(super) fn handle_request(&self, from: NodeId, digest: Digest) -> bool {
        self.turns().handle_request(from, digest)
    }

    fn turns(&self) -> MutexGuard<'_, FetchTurns> {
        self.turns.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// This node's intent to fetch a file. Until it is dropped, neighbours that ask for the file may
/// get [`FetchError::Pending`](crate::FetchError::Pending).
#[derive(Debug)]
pub struct ArtifactClaim {
    fetches: Arc<Fetches>,
    digest: Digest,
}

impl ArtifactClaim {
    /// Whether this node may fetch the file from another cell, after each neighbour has responded
    /// that it lacks it. If not, one of them has gone first, and they must be asked again.
    pub fn take_turn(&self) -> bool {
        self.fetches.turns().take_turn(self.digest)
    }
}

impl Drop for ArtifactClaim {
    fn drop(&mut self) {
        self.fetches.turns().end(self.digest);
        self.fetches.ended.notify_waiters();
    }
}
