//! The cost of idle replicated stores: two replicas in a shop, and a tiebreaker in the office's cell.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use wattle_tests::wire::{Wire, Wires};

use super::provider;
use super::trio::voters;
use crate::commands::Options;
use crate::node::{Node, Site, wait};
use crate::places;
use crate::report::{Report, Target};

const STORES_PER_APP: usize = 100;

/// The time within which the stores go to sleep.
const REST: Duration = Duration::from_secs(6);

/// Rates per second.
struct Cost {
    /// The processor time of the busiest node, in percent of a core.
    cpu: f64,
    /// The bytes that all nodes write to the disk.
    disk: f64,
    /// The bytes between the cells.
    traffic: f64,
}

pub(super) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    eprintln!("idle replicated stores");
    let (site, wires) = (Site::at(places::on_disk("idle")?)?, Wires::default());
    let (line, first, second) = (wires.string().await, wires.string().await, wires.string().await);
    let office = site.start_behind("office", &line, &["--label", "cell=hq"]).await?;
    let join = line.outside().to_string();
    let flags = ["--label", "cell=shop", "--join", &join];
    let (a, b) = (
        site.start_behind("a", &first, &flags).await?,
        site.start_behind("b", &second, &flags).await?,
    );
    wait("the office to see the shop", async || {
        let nodes = office.get("/v1/nodes").await?;
        ensure!(
            nodes.get("nodes").and_then(|all| all.as_array()).map(Vec::len) == Some(3),
            "{nodes}"
        );
        Ok(())
    })
    .await?;
    let (nodes, time) = ([&a, &b, &office], Duration::from_secs(options.pick(10, 2)));
    tokio::time::sleep(REST / 2).await;
    let without = cost(nodes, (&wires, &line), time).await?;

    let apps = options.pick(10, 1);
    let settings = "on = { cell = \"shop\" }\nreplicas = 2\ntiebreaker = { cell = \"hq\" }";
    let stores =
        (0..STORES_PER_APP).map(|at| provider(&format!("s{at}"), "wasi:keyvalue", settings));
    let stores: String = stores.collect();
    for app in 0..apps {
        site.declare(&a, &format!("app = \"idle{app}\"\n{stores}"))?;
    }
    let count = apps * STORES_PER_APP;
    wait("all replicas", async || {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let stores = a.get("/v1/stores").await?;
        let stores = stores.as_array().into_iter().flatten();
        let whole = stores.filter(|store| voters(&store["replication"]) == nodes.len()).count();
        ensure!(whole == count, "{whole} of {count} stores have their replicas");
        Ok(())
    })
    .await?;
    tokio::time::sleep(REST).await;
    let with = cost(nodes, (&wires, &line), time).await?;

    let text =
        format!("{:.1} % of a core with {count} stores, {:.1} % without", with.cpu, without.cpu);
    report.check(
        "idle replicated stores: the busiest node",
        text,
        with.cpu - without.cpu,
        Target::Below(1.0, "% more"),
    );
    for (what, with, without) in [
        ("disk writes", with.disk, without.disk),
        ("traffic between the cells", with.traffic, without.traffic),
    ] {
        let text = format!("{with:.0} bytes a second with {count} stores, {without:.0} without");
        report.print(format!("idle replicated stores: {what}"), text);
    }
    Ok(())
}

async fn cost(nodes: [&Node; 3], (wires, line): (&Wires, &Wire), time: Duration) -> Result<Cost> {
    let counters =
        || nodes.iter().map(|node| Ok((node.cpu()?, written(node)?))).collect::<Result<Vec<_>>>();
    let (before, traffic, begun) = (counters()?, wires.bytes(line), Instant::now());
    tokio::time::sleep(time).await;
    let seconds = begun.elapsed().as_secs_f64();
    let mut cost =
        Cost { cpu: 0.0, disk: 0.0, traffic: (wires.bytes(line) - traffic) as f64 / seconds };
    for (after, before) in counters()?.into_iter().zip(before) {
        cost.cpu = cost.cpu.max(100.0 * (after.0 - before.0).as_secs_f64() / seconds);
        cost.disk += (after.1 - before.1) as f64 / seconds;
    }
    Ok(cost)
}

/// The bytes that a node has sent to the disk.
fn written(node: &Node) -> Result<u64> {
    let text = fs::read_to_string(format!("/proc/{}/io", node.process_id()));
    let text =
        text.context("can't read a node's disk counters: run the row `idle-stores` as root")?;
    let line = text.lines().find_map(|line| line.strip_prefix("write_bytes: "));
    Ok(line.context("the kernel counts no disk writes")?.parse()?)
}
