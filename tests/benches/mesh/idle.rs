//! Measures the cost of an idle node.

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, Result};

use crate::commands::Options;
use crate::node::{Node, Site};
use crate::report::Report;
use crate::{hello, places};

/// Time for a node's startup work to finish.
const REST: Duration = Duration::from_secs(10);

pub(crate) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    eprintln!("idle node");
    let (alone, pair) = (Site::new()?, Site::new()?);
    let lonely = alone.start("a", false).await?;
    let (first, second) = (pair.start("a", false).await?, pair.start("b", false).await?);
    first.sees(1).await?;
    let with_app = Site::new()?;
    let serving = with_app.start("a", true).await?;
    hello::served(&with_app, &serving).await?;
    tokio::time::sleep(options.pick(REST, Duration::from_secs(1))).await;
    let time = options.pick(Duration::from_secs(60), Duration::from_secs(3));
    let nodes = [
        ("alone in its mesh", &lonely),
        ("connected to another", &first),
        ("serving an app", &serving),
    ];
    let before = nodes.map(|(_, node)| node.cpu());
    tokio::time::sleep(time).await;
    for ((what, node), before) in nodes.into_iter().zip(before) {
        let used = node.cpu()?.saturating_sub(before?);
        let share = 100.0 * used.as_secs_f64() / time.as_secs_f64();
        let resident = resident_mib(node)?;
        let anonymous = status(node, "RssAnon")? as f64 / f64::from(1 << 10);
        let threads = status(node, "Threads")?;
        let seconds = time.as_secs();
        let used = used.as_millis();
        report.print(
            format!("idle node, {what}"),
            format!(
                "{resident:.1} MiB resident ({anonymous:.1} anonymous), {threads} threads, {used} ms of CPU in {seconds} s ({share:.2} %)"
            ),
        );
    }
    drop(second);
    // A binary built for profiling includes symbols.
    let stripped = tempfile::NamedTempFile::new()?;
    let mut strip = std::process::Command::new("strip");
    anyhow::ensure!(
        strip.arg("-o").arg(stripped.path()).arg(places::wattle()?).status()?.success(),
        "strip failed"
    );
    let size = fs::metadata(stripped.path())?.len() as f64 / f64::from(1 << 20);
    report.print("stripped binary", format!("{size:.1} MiB"));
    Ok(())
}

pub(crate) fn resident_mib(node: &Node) -> Result<f64> {
    Ok(status(node, "VmRSS")? as f64 / f64::from(1 << 10))
}

/// A number in the node's `/proc/PID/status`.
pub(crate) fn status(node: &Node, key: &str) -> Result<u64> {
    status_of(node.process_id(), key)
}

/// The same of any process.
pub(crate) fn status_of(process: u32, key: &str) -> Result<u64> {
    let text =
        fs::read_to_string(format!("/proc/{process}/status")).context("the process is gone")?;
    let line = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(':'));
    let number = line.and_then(|line| line.split_whitespace().next());
    Ok(number.with_context(|| format!("no {key} in its status"))?.parse()?)
}
