//! Reads of a store through the adapter for Spin, and without one.

use std::time::Instant;

use anyhow::{Result, ensure};

use crate::commands::Options;
use crate::node::{Node, Site};
use crate::report::{Report, Target};
use crate::timed::{Timed, compared, in_turns};

const APP: &str = r#"app = "bench"

[component.probe]
wasm = "adapted.wasm"

[component.juggler]
wasm = "juggler.wasm"
uses = ["store"]

[provider.store]
contract = "wasi:keyvalue"

[provider.database]
contract = "wattle:sql"

[[link]]
from = "probe"
contract = "wasi:keyvalue"
to = "store"

[[link]]
from = "probe"
contract = "wattle:sql"
to = "database"

[provider.messages]
contract = "wattle:messaging"
subjects = [">"]

[[link]]
from = "probe"
contract = "wattle:messaging"
to = "messages"
"#;

/// The key under which `draft-store` leaves the text `retried`.
const KEY: &str = "n";
const VALUE_BYTES: u32 = 7;

pub(crate) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    eprintln!("adapters");
    let site = Site::new()?;
    let node = site.start("a", false).await?;
    site.apply(&node, APP, &["adapted", "juggler"])?;
    node.call_when_ready("bench/probe", "draft-store", "\"default\"").await?;
    // A call into a component is limited to 10,000 outgoing calls.
    let (rounds, times) = options.pick((40, 9_900), (3, 500));
    let adapted = async || read(&node, true, times).await;
    let direct = async || read(&node, false, times).await.map(Some);
    report.compare(compared(
        "value read through the adapter for Spin (without an adapter)",
        &in_turns(rounds, adapted, direct).await?,
        Target::MoreAtMost(1.0),
        "",
    ));
    let adapted = async || read_async(&node, times).await;
    let direct = async || read(&node, false, times).await.map(Some);
    report.compare(compared(
        "value read through the async adapter for Spin (without an adapter, in WASI 0.2)",
        &in_turns(rounds, adapted, direct).await?,
        Target::MoreAtMost(1.0),
        "",
    ));
    Ok(())
}

/// Reads the same value through `spin:key-value@3.0.0`.
async fn read_async(node: &Node, times: u32) -> Result<Timed> {
    let begun = Instant::now();
    let said = node.call("bench/juggler", "read-often", &format!("\"{KEY}\", {times}")).await?;
    let all = begun.elapsed();
    ensure!(said == times.to_string(), "`read-often` gave back {said}");
    Ok(Timed::together(times, all))
}

/// Reads a value `times` times in one call.
async fn read(node: &Node, adapted: bool, times: u32) -> Result<Timed> {
    let arguments = format!("{adapted}, \"default\", \"{KEY}\", {times}");
    let begun = Instant::now();
    let said = node.call("bench/probe", "read-often", &arguments).await?;
    let all = begun.elapsed();
    ensure!(said == format!("ok({})", times * VALUE_BYTES), "`read-often` gave back {said}");
    Ok(Timed::together(times, all))
}
