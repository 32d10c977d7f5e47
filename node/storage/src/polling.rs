//! Waits for another thread without sleeping. Waking a thread takes longer than a statement, and half as long as the sync
//! of a fast disk (docs/internals/decisions/0063).

use std::sync::LazyLock;
use std::time::{Duration, Instant};

/// Maximum time for which a thread blocks.
const MAX_BLOCKING_TIME: Duration = Duration::from_micros(100);

/// With one processor, polling would only keep the other thread from running.
static IS_USEFUL: LazyLock<bool> =
    LazyLock::new(|| std::thread::available_parallelism().is_ok_and(|count| count.get() > 1));

/// Blocks until `is_ready`, for at most 100 µs.
pub fn poll_until(mut is_ready: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !is_ready() && *IS_USEFUL && begun.elapsed() < MAX_BLOCKING_TIME {
        (0..16).for_each(|_| std::hint::spin_loop());
    }
}

/// Keeps the thread awake until `is_ready`, for at most `longest`. Its other tasks and its sockets are served meanwhile.
pub(crate) async fn yield_until(longest: Duration, is_ready: impl Fn() -> bool) {
    let begun = Instant::now();
    while !is_ready() && *IS_USEFUL && begun.elapsed() < longest {
        tokio::task::yield_now().await;
    }
}
