//! The line in which the writers of one database wait for their turn.
//!
//! SQLite's own waiters sleep and retry, so under load newcomers would take its lock first. Its timeout would also fail the
//! end of a long line that moves, as on an overloaded node. Here, only a line that stands still ends a wait early.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

use super::connection::BUSY_TIMEOUT;
use crate::sql::serving::DEADLINE;

/// The longest wait of any writer. The node's own, such as an outbox's relay, have 30 s for a write. If others could wait longer
/// than they do, they would never reach the front of a long line.
const MAX_WAIT: Duration = Duration::from_secs(15);

pub(super) struct WriteLine {
    turn: Arc<Semaphore>,
    /// The last time at which a writer in the line has got the turn.
    moved: Mutex<Instant>,
}

impl WriteLine {
    pub(super) fn new() -> Self {
        Self { turn: Arc::new(Semaphore::new(1)), moved: Mutex::new(Instant::now()) }
    }

    /// Whether a writer would have to wait.
    pub(super) fn is_taken(&self) -> bool {
        self.turn.available_permits() == 0
    }

    /// The turn, if it is free.
    pub(super) fn try_turn(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.turn).try_acquire_owned().ok()
    }

    /// Waits for the turn. After [`BUSY_TIMEOUT`], a writer keeps its place while no turn takes that long, and for at most half
    /// of the time that its call has left: the other half is for its work. No wait is extended while the store `is_moving`.
    pub(super) async fn turn(&self, is_moving: impl Fn() -> bool) -> Option<OwnedSemaphorePermit> {
        let asked = Instant::now();
        let mut until = asked + BUSY_TIMEOUT;
        let mut turn = pin!(Arc::clone(&self.turn).acquire_owned());
        loop {
            if let Ok(turn) = timeout_at(until, &mut turn).await {
                *self.moved.lock() = Instant::now();
                return turn.ok();
            }

            let half = DEADLINE.try_with(|deadline| deadline.duration_since(asked) / 2);
            let patience = half.map_or(MAX_WAIT, |half| half.min(MAX_WAIT));
            let later = (*self.moved.lock() + BUSY_TIMEOUT).min(asked + patience);
            if later <= until || is_moving() {
                return None;
            }
            until = later;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use tokio::time::sleep;

    use super::*;

    /// Lets writers arrive together, and hold the turn for their `seconds`. Returns the second at which each has got the turn,
    /// or has given up.
    async fn waits(seconds: &[u64], is_moving: bool) -> Vec<Result<u64, u64>> {
        let line = WriteLine::new();
        let begun = Instant::now();
        let write = async |seconds: &u64| {
            let turn = line.turn(|| is_moving).await;
            let waited = begun.elapsed().as_secs();
            let _turn = turn.ok_or(waited)?;
            sleep(Duration::from_secs(*seconds)).await;
            Ok(waited)
        };
        join_all(seconds.iter().map(write)).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_writer_keeps_its_place_in_a_line_that_moves() {
        assert_eq!(waits(&[4; 5], false).await, [Ok(0), Ok(4), Ok(8), Ok(12), Err(15)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_keeps_half_of_its_time_and_waits_no_longer_than_the_node() {
        for (time_left, last) in [(8, 5), (20, 10), (240, 15)] {
            let deadline = Instant::now() + Duration::from_secs(time_left);
            let waited = DEADLINE.scope(deadline, waits(&[4; 5], false)).await;
            assert_eq!(waited[4], Err(last));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_long_turn_ends_the_wait_of_all_behind_it() {
        assert_eq!(waits(&[20, 1, 1], false).await, [Ok(0), Err(5), Err(5)]);
        assert_eq!(waits(&[4, 3, 20, 1], false).await, [Ok(0), Ok(4), Ok(7), Err(12)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_line_does_not_hold_up_a_move() {
        assert_eq!(waits(&[4; 3], true).await, [Ok(0), Ok(4), Err(5)]);
    }
}
