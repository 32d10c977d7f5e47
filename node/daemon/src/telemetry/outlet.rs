//! The queue between telemetry and its exporter. Producers never block: items that don't fit are counted and dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::mpsc::{self, Receiver, Sender};

/// The sending end of the queue.
#[derive(Debug)]
pub(crate) struct ExportQueue<T> {
    queue: Sender<T>,
    counts: Arc<ExportCounts>,
}

/// The numbers of sent and lost items of one signal.
#[derive(Debug, Default)]
pub(crate) struct ExportCounts {
    sent: AtomicU64,
    lost: AtomicU64,
}

impl<T> ExportQueue<T> {
    /// Creates a queue with capacity `size`, and returns both ends.
    pub(crate) fn new(size: usize, counts: &Arc<ExportCounts>) -> (Self, Receiver<T>) {
        let (queue, received) = mpsc::channel(size);
        (Self { queue, counts: Arc::clone(counts) }, received)
    }

    pub(crate) fn push(&self, one: T) {
        if self.queue.try_send(one).is_err() {
            self.counts.add_lost(1);
        }
    }
}

impl ExportCounts {
    /// Counts items that a collector has accepted.
    pub(crate) fn add_sent(&self, count: u64) {
        self.sent.fetch_add(count, Ordering::Relaxed);
    }

    /// Counts items that were lost.
    pub(crate) fn add_lost(&self, count: u64) {
        self.lost.fetch_add(count, Ordering::Relaxed);
    }

    /// The numbers of sent and lost items.
    pub(crate) fn read(&self) -> (u64, u64) {
        (self.sent.load(Ordering::Relaxed), self.lost.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overflow_is_counted_and_never_blocks() {
        let counts = Arc::default();
        let (outlet, mut received) = ExportQueue::new(2, &counts);
        (0..5).for_each(|one| outlet.push(one));
        assert_eq!((received.try_recv(), counts.read()), (Ok(0), (0, 3)));
    }
}
