//! Runs a download or upload within a time limit.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow};
use wattle_contracts::redact::redact;
use wattle_node_local::input::variable;

use crate::units::{SECONDS, duration};

/// Timeout of a connection attempt, and of a download that receives nothing.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Default timeout of a whole transfer.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Overrides [`TIMEOUT`].
const TIMEOUT_VARIABLE: &str = "WATTLE_REGISTRY_TIMEOUT";

/// Interval between two reports of a slow transfer.
const NOTICE_INTERVAL: Duration = Duration::from_secs(10);

/// Blocks until `work` ends. It gets its own thread, so the caller may be inside another runtime.
pub(super) fn run<T: Send>(
    address: &str,
    work: impl AsyncFnOnce() -> Result<T> + Send,
) -> Result<T> {
    let timeout = timeout()?;
    // `reqwest` uses the provider of the process. This fails only if a provider is installed already.
    let _ = wattle_mesh_net::ring_provider().install_default();
    let transfer = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let outcome = runtime.block_on(async {
            tokio::select! {
                outcome = work() => outcome,
                () = tokio::time::sleep(timeout) => Err(anyhow!(
                    "the transfer did not finish within {}; on a slow line, raise ${TIMEOUT_VARIABLE}",
                    humantime::format_duration(timeout)
                )),
                never = report_progress(address) => match never {},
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

async fn report_progress(address: &str) -> Infallible {
    let begun = Instant::now();
    loop {
        tokio::time::sleep(NOTICE_INTERVAL).await;
        eprintln!("wattle: transferring {} for {} s", redact(address), begun.elapsed().as_secs());
    }
}
