//! Lets the writers of a database take turns in the order of their arrival.
//!
//! SQLite's own waiters sleep and retry. Under load, newcomers take the lock first, and the others fail as busy.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::connection::BUSY_TIMEOUT;

/// The interval at which a waiter checks for its cancellation.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(super) struct WriteQueue {
    /// The tickets of the writer and of the waiters, in ascending order.
    tickets: Mutex<VecDeque<u64>>,
    moved: Condvar,
}

/// A place in the queue, until it is dropped.
pub(super) struct Turn {
    queue: Arc<WriteQueue>,
    ticket: u64,
}

impl WriteQueue {
    /// Blocks until all earlier writers are done. `None` after [`BUSY_TIMEOUT`], or once it `is_cancelled`.
    pub(super) fn wait(self: &Arc<Self>, is_cancelled: impl Fn() -> bool) -> Option<Turn> {
        let (mut tickets, until) = (self.tickets.lock(), Instant::now() + BUSY_TIMEOUT);
        let ticket = tickets.back().map_or(0, |last| last + 1);
        tickets.push_back(ticket);
        while tickets.front() != Some(&ticket) && Instant::now() < until && !is_cancelled() {
            self.moved.wait_for(&mut tickets, POLL_INTERVAL);
        }
        let is_first = tickets.front() == Some(&ticket);
        drop(tickets);
        // Dropping it leaves the queue.
        let turn = Turn { queue: Arc::clone(self), ticket };
        is_first.then_some(turn)
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.queue.tickets.lock().retain(|ticket| *ticket != self.ticket);
        self.queue.moved.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writers_get_their_turns_in_order_and_a_cancelled_one_leaves() {
        let (queue, order) = (Arc::<WriteQueue>::default(), Mutex::new(Vec::new()));
        let first = queue.wait(|| false).unwrap();
        assert!(queue.wait(|| true).is_none());
        std::thread::scope(|scope| {
            for writer in 0..3 {
                let (queue, order) = (&queue, &order);
                scope.spawn(move || queue.wait(|| false).map(|_turn| order.lock().push(writer)));
                while queue.tickets.lock().len() < writer + 2 {
                    std::thread::yield_now();
                }
            }
            drop(first);
        });
        assert_eq!(*order.lock(), [0, 1, 2]);
    }
}
