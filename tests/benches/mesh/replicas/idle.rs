//! The cost of idle replicated stores: each has two replicas in a shop, and its tiebreaker in the office.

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

/// Number of shops. Two nodes could not announce a thousand stores each.
const SHOPS: usize = 2;
const STORES_PER_APP: usize = 100;

/// The time within which the stores go to sleep, and the nodes make the last writes that follow a declaration. The last is a
/// replica's flush, after 15 s.
const REST: Duration = Duration::from_secs(30);

/// Rates per second.
struct Cost {
    /// The processor time of the busiest node, in percent of a core.
    cpu: f64,
    /// The bytes that all nodes write to the disk.
    disk: f64,
    /// The bytes to and from the office.
    traffic: f64,
}

pub(super) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    eprintln!("idle replicated stores");
    let (site, wires) = (Site::at(places::on_disk("idle")?)?, Wires::default());
    let line = wires.string().await;
    let office = site.start_behind("office", &line, &["--label", "cell=hq"]).await?;
    let (join, mut tills) = (line.outside().to_string(), Vec::new());
    for at in 0..2 * SHOPS {
        let (wire, cell) = (wires.string().await, format!("cell=shop{}", at / 2));
        let flags = ["--label", &cell, "--join", &join];
        tills.push((site.start_behind(&format!("till{at}"), &wire, &flags).await?, wire));
    }
    let nodes: Vec<&Node> = tills.iter().map(|(till, _)| till).chain([&office]).collect();
    wait("the office to see the shops", async || {
        let seen = office.get("/v1/nodes").await?;
        ensure!(
            seen.get("nodes").and_then(|all| all.as_array()).map(Vec::len) == Some(nodes.len()),
            "{seen}"
        );
        Ok(())
    })
    .await?;
    let time = Duration::from_secs(options.pick(10, 2));
    tokio::time::sleep(REST).await;
    let without = cost(&nodes, (&wires, &line), time).await?;

    let apps = options.pick(10, 1);
    for app in 0..apps {
        let shop = app % SHOPS;
        let settings = format!(
            "on = {{ cell = \"shop{shop}\" }}\nreplicas = 2\ntiebreaker = {{ cell = \"hq\" }}"
        );
        let stores =
            (0..STORES_PER_APP).map(|at| provider(&format!("s{at}"), "wasi:keyvalue", &settings));
        site.declare(&office, &format!("app = \"idle{app}\"\n{}", stores.collect::<String>()))?;
        wait("the replicas of an app", async || {
            tokio::time::sleep(Duration::from_millis(250)).await;
            let stores = office.get(&format!("/v1/stores?app=idle{app}")).await?;
            let stores = stores.as_array().into_iter().flatten();
            let whole = stores.filter(|store| voters(&store["replication"]) == 3).count();
            ensure!(whole == STORES_PER_APP, "{whole} stores have their replicas");
            Ok(())
        })
        .await?;
    }
    let count = apps * STORES_PER_APP;
    tokio::time::sleep(REST).await;
    let with = cost(&nodes, (&wires, &line), time).await?;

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
        ("traffic between the office and the shops", with.traffic, without.traffic),
    ] {
        let text = format!("{with:.0} bytes a second with {count} stores, {without:.0} without");
        report.print(format!("idle replicated stores: {what}"), text);
    }
    Ok(())
}

async fn cost(nodes: &[&Node], (wires, line): (&Wires, &Wire), time: Duration) -> Result<Cost> {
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
