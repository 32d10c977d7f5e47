//! A node with a million scheduled messages: what they cost while they wait, and how late others reach their handler.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use wattle_mesh_net::WallClock;

use crate::commands::Options;
use crate::idle::resident_mib;
use crate::node::{Node, Site, run, wait};
use crate::report::{Report, Target};

const APP: &str = r#"app = "plant"

[component.desk]
wasm = "dispatcher.wasm"
uses = ["data", "alarms"]

[provider.data]
contract = "wattle:sql"

[provider.alarms]
contract = "wattle:messaging"
subjects = ["alarms.>"]
outbox = "data"

[[subscribe]]
component = "desk"
subjects = ["alarms.>"]
"#;

/// Number of waiting messages that one statement adds.
const BATCH: u64 = 50_000;

/// Interval between the due times of the messages whose delay is measured, in milliseconds.
const INTERVAL_MS: u64 = 50;

pub(crate) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    eprintln!("scheduled messages");
    let site = Site::new()?;
    let node = site.start("a", false).await?;
    site.apply(&node, APP, &["dispatcher"])?;
    wait("the app", async || script(&node, "CREATE TABLE IF NOT EXISTS seen (delay real)").await)
        .await?;
    let window = options.pick(Duration::from_secs(30), Duration::from_secs(3));
    let without = idle_cost(&node, window).await?;

    // One message is scheduled as usual, and copied under other keys and times.
    let count = options.pick(1_000_000, BATCH);
    script(&node, "schedule first +86400000 alarms.a SELECT 1").await?;
    for first in (0..count / BATCH).map(|batch| batch * BATCH + 1) {
        let copy = format!(
            "WITH RECURSIVE n(i) AS (SELECT {first} UNION ALL SELECT i + 1 FROM n LIMIT {BATCH}) \
             INSERT INTO wattle_outbox_later SELECT NULL, provider, i, due + i, site, subject, body, \
             'copy', i FROM n, wattle_outbox_later WHERE provider = 'alarms' AND key = 'first'"
        );
        script(&node, &copy).await?;
    }
    let with = idle_cost(&node, window).await?;
    report.print(
        format!("an idle node with {count} scheduled messages"),
        format!("{with}; without them {without}"),
    );

    let (start, timed) = (WallClock::default().now().0 + 5000, options.pick(400, 40));
    for due in (0..timed).map(|number| start + number * INTERVAL_MS) {
        let handler = format!("INSERT INTO seen VALUES (unixepoch('subsec') * 1000 - {due})");
        script(&node, &format!("schedule {due} {due} alarms.a {handler}")).await?;
    }
    let query =
        format!("SELECT max(delay) FROM seen HAVING count(*) = {timed} AND min(delay) > -1");
    let latest: f64 = wait("the messages, none of them early", async || {
        let csv = run(&mut site.command(&node, &["sql", "plant/data", "--csv", &query]))?;
        Ok(csv.lines().nth(1).context("some are missing")?.parse()?)
    })
    .await?;
    report.check(
        "the longest delay of a scheduled message until it is handled, at 20 a second",
        format!("{latest:.0} ms, beside {count} that wait"),
        latest,
        Target::Below(1000.0, "ms"),
    );
    Ok(())
}

async fn script(node: &Node, steps: &str) -> Result<()> {
    let result = node.call("plant/desk", "run", &format!("\"{steps}\"")).await?;
    ensure!(result.starts_with("ok("), "{result}");
    Ok(())
}

/// The processor time that `node` uses during `window`, once it has settled, and its memory afterwards.
async fn idle_cost(node: &Node, window: Duration) -> Result<String> {
    tokio::time::sleep(window).await;
    let before = node.cpu()?;
    tokio::time::sleep(window).await;
    let share = (node.cpu()? - before).as_secs_f64() / window.as_secs_f64() * 100.0;
    Ok(format!("{share:.2}% of a core and {:.0} MiB", resident_mib(node)?))
}
