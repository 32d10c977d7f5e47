//! The time and the memory that a command takes.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::idle::{status, status_of};
use crate::node::Node;

/// Interval between two samples of memory.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);

/// The cost of one command.
pub(crate) struct Cost {
    pub(crate) time: Duration,
    /// The peak growth of any one node's anonymous memory, in KiB.
    pub(crate) node: u64,
    /// The peak of the command's anonymous memory, in KiB.
    pub(crate) command: u64,
}

impl Cost {
    /// Runs `command`, for which `nodes` work.
    pub(crate) async fn of(mut command: Command, nodes: &[&Node]) -> Result<Self> {
        let before =
            nodes.iter().map(|node| status(node, "RssAnon")).collect::<Result<Vec<_>>>()?;
        let begun = Instant::now();
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::null()).spawn()?;

        let mut growth = 0;
        let mut peak = 0;
        while child.try_wait()?.is_none() {
            for (node, before) in nodes.iter().zip(&before) {
                growth = status(node, "RssAnon")?.saturating_sub(*before).max(growth);
            }
            // It may have ended just now.
            peak = status_of(child.id(), "RssAnon").unwrap_or_default().max(peak);
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
        ensure!(child.wait()?.success(), "{command:?} failed; see above");
        Ok(Self { time: begun.elapsed(), node: growth, command: peak })
    }
}
