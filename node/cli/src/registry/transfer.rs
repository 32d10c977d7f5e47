//! Runs a download or upload within limits on time and memory.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow};
use wattle_contracts::redact::redact;
use wattle_node_local::input::variable;
use wattle_node_local::system::resident_memory;

use super::error::RegistryError;
use crate::units::{SECONDS, duration};

/// Timeout of a connection attempt, and of a download that receives nothing.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Default timeout of a whole transfer.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Overrides [`TIMEOUT`].
const TIMEOUT_VARIABLE: &str = "WATTLE_REGISTRY_TIMEOUT";

/// Maximum growth of the process during a transfer, in bytes. Components are streamed to disk, but `oci-client`
/// buffers manifests, tokens and error responses of any size, and has no setting for that.
const MAX_GROWTH: u64 = 128 << 20;

/// Interval between two checks of the limits.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// Interval between two reports of a slow transfer.
const NOTICE_INTERVAL: Duration = Duration::from_secs(10);

/// Blocks until `work` ends. It gets its own thread, so the caller may be inside another runtime.
pub(super) fn run<T: Send>(
    address: &str,
    work: impl AsyncFnOnce() -> Result<T> + Send,
) -> Result<T> {
    let timeout = timeout()?;
    // `oci-client` takes no TLS configuration. This fails only if a provider is installed already.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let transfer = move || {
        // With one thread, nothing is received while the checks wait for the processor.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let outcome = runtime.block_on(async {
            tokio::select! {
                outcome = work() => outcome,
                error = exceeded_limit(address, timeout) => Err(error),
            }
        });
        // Don't wait for a name lookup or a credential helper.
        runtime.shutdown_background();
        outcome
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("registry".into());
        thread
            .spawn_scoped(scope, transfer)?
            .join()
            .map_err(|_| anyhow!("the transfer was aborted"))?
    })
}

fn timeout() -> Result<Duration> {
    let Some(text) = variable(TIMEOUT_VARIABLE) else { return Ok(TIMEOUT) };
    duration(SECONDS, 1..=u32::MAX)(&text.to_string_lossy())
        .with_context(|| format!("${TIMEOUT_VARIABLE} is invalid"))
}

/// Waits until the transfer exceeds a limit.
async fn exceeded_limit(address: &str, timeout: Duration) -> anyhow::Error {
    let (begun, max_memory) = (Instant::now(), resident_memory() + MAX_GROWTH);
    let mut reported = begun;
    while begun.elapsed() < timeout {
        if resident_memory() > max_memory {
            return RegistryError::ResponseTooLarge.into();
        }
        if reported.elapsed() >= NOTICE_INTERVAL {
            reported = Instant::now();
            eprintln!(
                "wattle: transferring {} for {} s",
                redact(address),
                begun.elapsed().as_secs()
            );
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    let timeout = humantime::format_duration(timeout);
    anyhow!(
        "the transfer did not finish within {timeout}; on a slow line, raise ${TIMEOUT_VARIABLE}"
    )
}
