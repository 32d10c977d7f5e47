//! Batches writes into transactions.

use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

/// Maximum number of writes in one transaction.
const MAX_BATCH: usize = 512;

/// Maximum time that a non-urgent write waits for an urgent one.
pub(super) const MAX_DELAY: Duration = Duration::from_millis(2);

/// The urgency of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Urgency {
    /// Now, and the caller may poll for it.
    Polled,
    Now,
    Soon,
}

pub(super) type Queued<T> = (Urgency, T);

/// Collects `first` and the queued writes, in order. While none of them is urgent, waits up to `delay` for more.
pub(super) fn gather<T>(first: Queued<T>, queue: &Receiver<Queued<T>>, delay: Duration) -> Vec<T> {
    let (mut urgency, mut batch) = (first.0, vec![first.1]);
    let until = Instant::now() + delay;
    while urgency == Urgency::Soon && batch.len() < MAX_BATCH {
        let Ok(next) = queue.recv_timeout(until.saturating_duration_since(Instant::now())) else {
            break;
        };
        urgency = next.0;
        batch.push(next.1);
    }
    let room = MAX_BATCH - batch.len();
    batch.extend(queue.try_iter().take(room).map(|(_, write)| write));
    batch
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::Urgency::{Now, Soon};
    use super::*;

    const FOR_EVER: Duration = Duration::from_secs(1_000_000);

    #[test]
    fn a_lazy_write_joins_the_next_batch_or_is_flushed_after_a_delay() {
        let (writes, queue) = channel();
        assert_eq!(gather((Now, 1), &queue, FOR_EVER), [1]);
        assert_eq!(gather((Soon, 1), &queue, MAX_DELAY), [1]);
        let later = std::thread::spawn(move || {
            writes.send((Soon, 2)).unwrap();
            writes.send((Now, 3)).unwrap();
            writes
        });
        assert_eq!(gather((Soon, 1), &queue, FOR_EVER), [1, 2, 3]);

        let writes = later.join().unwrap();
        (1..=MAX_BATCH).for_each(|write| writes.send((Soon, write)).unwrap());
        assert!(gather((Soon, 0), &queue, FOR_EVER).into_iter().eq(0..MAX_BATCH));
        // Closing the database flushes the pending writes.
        drop(writes);
        assert_eq!(gather((Soon, 0), &queue, FOR_EVER), [0, MAX_BATCH]);
    }
}
