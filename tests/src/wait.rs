//! Waits for conditions.

use std::fmt::Debug;
use std::time::{Duration, Instant};

/// The default timeout, which allows for a machine that is busy with other tests.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// The timeout of a wait for a compilation, which is also the node's. The compiler has a low priority, so it gets
/// little of a busy machine.
pub const COMPILE_TIMEOUT: Duration = Duration::from_secs(300);

/// The polling interval grows with the wait, between these bounds: most probes start a process.
const MIN_INTERVAL: Duration = Duration::from_millis(50);
const MAX_INTERVAL: Duration = Duration::from_millis(400);

/// Polls `probe` until it returns a value. After `within`, fails the test with the last observation.
pub async fn eventually<T>(
    what: &str,
    within: Duration,
    mut probe: impl AsyncFnMut() -> Result<T, String>,
) -> T {
    let begun = Instant::now();
    loop {
        match probe().await {
            Ok(value) => return value,
            Err(seen) => assert!(
                begun.elapsed() < within,
                "within {within:?} it did not come true that {what}; last seen: {seen}"
            ),
        }
        tokio::time::sleep((begun.elapsed() / 8).clamp(MIN_INTERVAL, MAX_INTERVAL)).await;
    }
}

/// The result of a probe for [`eventually`]: success, or the observed state.
pub fn holds(holds: bool, seen: impl Debug) -> Result<(), String> {
    if holds { Ok(()) } else { Err(format!("{seen:#?}")) }
}

/// The value of `future`, which must come within `within`.
pub async fn within<T>(what: &str, within: Duration, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(within, future)
        .await
        .unwrap_or_else(|_| panic!("{what} took longer than {within:?}"))
}
