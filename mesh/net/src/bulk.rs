//! Paces bulk transfers, with one [`Pacer`] for each peer.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;
use tokio::time::Instant;
use wattle_contracts::id::NodeId;
use wattle_mesh_core::pacer::{Grant, Pacer, Pacing};
use wattle_mesh_core::time::Time;

/// The pacers of the peers that have had a transfer lately.
#[derive(Debug, Default)]
pub(crate) struct Pacers(Mutex<BTreeMap<NodeId, Arc<SharedPacer>>>);

impl Pacers {
    /// The pacer of `peer`.
    pub(crate) fn of(&self, peer: NodeId) -> Arc<SharedPacer> {
        let mut pacers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !pacers.contains_key(&peer) {
            pacers.retain(|_, one| Arc::strong_count(one) > 1 || !one.pacer().is_idle(one.now()));
        }
        Arc::clone(pacers.entry(peer).or_insert_with(SharedPacer::new))
    }
}

/// The pacer that all transfers with one peer share.
#[derive(Debug)]
pub(crate) struct SharedPacer {
    started: Instant,
    pacer: Mutex<Pacer>,
    /// Serves the waiting transfers in order.
    queue: tokio::sync::Mutex<()>,
    returned: Notify,
}

impl SharedPacer {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            started: Instant::now(),
            pacer: Mutex::default(),
            queue: tokio::sync::Mutex::default(),
            returned: Notify::new(),
        })
    }

    /// Waits until the window has room.
    pub(crate) async fn permit(self: Arc<Self>, pacing: Pacing) -> BulkPermit {
        let _first = self.queue.lock().await;
        loop {
            let granted = self.pacer().request(self.now(), pacing);
            match granted {
                Ok(grant) => return BulkPermit { shared: Arc::clone(&self), grant: Some(grant) },
                Err(Time::NEVER) => self.returned.notified().await,
                Err(due) => {
                    let due = self.started + due.elapsed();
                    let _ = tokio::time::timeout_at(due, self.returned.notified()).await;
                }
            }
        }
    }

    fn now(&self) -> Time {
        Time::since_start(self.started.elapsed())
    }

    fn pacer(&self) -> MutexGuard<'_, Pacer> {
        self.pacer.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Permission to have some bulk bytes in flight. Other transfers with the peer wait for it, so hold it only while the
/// bytes travel. Dropping it frees it.
#[derive(Debug)]
pub struct BulkPermit {
    shared: Arc<SharedPacer>,
    grant: Option<Grant>,
}

impl BulkPermit {
    /// The number of bytes that may be requested or sent now: between 1,400 bytes and 4 MiB.
    pub fn bytes(&self) -> usize {
        self.grant.as_ref().map_or(0, Grant::bytes)
    }

    /// Reports that `bytes`, as counted on the line, have arrived or were acknowledged.
    pub fn done(mut self, bytes: usize) {
        if let Some(grant) = self.grant.take() {
            self.shared.pacer().complete(self.shared.now(), grant, bytes);
        }
    }
}

impl Drop for BulkPermit {
    fn drop(&mut self) {
        if let Some(grant) = self.grant.take() {
            self.shared.pacer().cancel(self.shared.now(), grant);
        }
        self.shared.returned.notify_one();
    }
}
