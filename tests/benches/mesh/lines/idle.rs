//! The traffic of idle nodes, and the time in which they notice a failure.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tokio::time::sleep;
use wattle_tests::network::Network;

use super::host::{Host, seconds_until};
use crate::commands::Options;
use crate::node::{Site, wait};
use crate::report::{Report, Target};
use crate::statistics::grouped;

/// Time for the traffic of joining to end.
const REST: Duration = Duration::from_secs(45);

/// The measured time.
const WINDOW: Duration = Duration::from_secs(300);

/// The longest wait for a failure to be noticed.
const DETECTION_LIMIT: Duration = Duration::from_secs(300);

/// Converts bytes per second to MB a day.
const MB_A_DAY: f64 = 86_400.0 / 1e6;

/// The office and the nodes that have joined it.
struct Mesh {
    hosts: Vec<Host>,
    _site: Site,
}

/// The bytes per second of one node.
struct Rates {
    sent: f64,
    both_ways: f64,
}

pub(super) async fn cell_of_three(options: &Options, report: &mut Report) -> Result<()> {
    let mesh = Mesh::start(3, false).await?;
    let found = highest(mesh.rates(options).await?.iter().map(|it| it.both_ways)) * MB_A_DAY;
    let what = "idle, a cell of three: the busiest node, both ways";
    report.check(what, format!("{found:.0} MB a day"), found, Target::Below(150.0, "MB"));
    let mut times = Vec::new();
    for host in &mesh.hosts {
        times.push(mesh.detect_failure(host).await?);
        host.place.plug();
        mesh.meet().await?;
        sleep(Duration::from_secs(3)).await;
    }
    let found = highest(times);
    let what = "the same cell: a pulled cable is noticed by all, the slowest of three";
    report.check(what, format!("{found:.1} s"), found, Target::Below(4.0, "s"));
    Ok(())
}

pub(super) async fn cell_of_thirty(options: &Options, report: &mut Report) -> Result<()> {
    let rates = Mesh::start(30, false).await?.rates(options).await?;
    let sent = || rates.iter().map(|it| it.sent / 1e3);
    let (found, mean) = (highest(sent()), sent().sum::<f64>() / rates.len() as f64);
    let text = format!("{found:.1} kB/s; the mean is {mean:.1} kB/s");
    let what = "idle, a cell of 30: sent by the busiest node";
    report.check(what, text, found, Target::Below(5.0, "kB/s"));
    Ok(())
}

pub(super) async fn metered_site(options: &Options, report: &mut Report) -> Result<()> {
    let rates = Mesh::start(3, true).await?.rates(options).await?;
    let rate = highest(rates.iter().skip(1).map(|it| it.both_ways));
    let found = rate * MB_A_DAY;
    let text = format!("{found:.1} MB a day ({} bytes a second)", grouped(rate));
    let what = "idle, an office and two metered sites: the busier site, both ways";
    report.check(what, text, found, Target::Below(3.0, "MB"));
    Ok(())
}

pub(super) async fn metered_failure(report: &mut Report) -> Result<()> {
    let mesh = Mesh::start(2, true).await?;
    sleep(REST).await;
    for site in mesh.hosts.iter().skip(1) {
        let seconds = mesh.detect_failure(site).await?;
        report.print(
            "an idle metered site: a pulled cable is noticed (one sample; up to 31 s)",
            format!("{seconds:.0} s"),
        );
    }
    Ok(())
}

impl Mesh {
    /// Starts `count` nodes: in one cell, or each as a metered site with a cell of its own.
    async fn start(count: usize, are_metered: bool) -> Result<Self> {
        let (site, mut network) = (Site::new()?, Network::new());
        let office = Host::first(&site, &mut network, &[]).await?;
        let mut hosts = Vec::new();
        for number in 1..count {
            let (name, cell) = (format!("site{number}"), format!("cell=site{number}"));
            let flags: &[&str] = if are_metered { &["--label", &cell, "--metered"] } else { &[] };
            hosts.push(office.add(&site, &name, network.place(), flags).await?);
        }
        hosts.insert(0, office);
        let mesh = Self { hosts, _site: site };
        mesh.meet().await?;
        Ok(mesh)
    }

    /// Waits until each node lists all as alive.
    async fn meet(&self) -> Result<()> {
        wait("the nodes to find each other", async || self.check_alive().await).await
    }

    async fn check_alive(&self) -> Result<()> {
        for host in &self.hosts {
            let (alive, all) = (host.count_alive().await?, self.hosts.len());
            ensure!(alive == all, "{} lists {alive} of {all} nodes as alive", host.name);
        }
        Ok(())
    }

    /// The traffic of each node while nothing happens.
    async fn rates(&self, options: &Options) -> Result<Vec<Rates>> {
        sleep(options.pick(REST, Duration::from_secs(15))).await;
        let read = |host: &Host| (host.place.line().traffic(), Instant::now());
        let before: Vec<_> = self.hosts.iter().map(read).collect();
        sleep(options.pick(WINDOW, Duration::from_secs(30))).await;
        let rates = self.hosts.iter().zip(before).map(|(host, (earlier, begun))| {
            let traffic = host.place.line().traffic() - earlier;
            let seconds = begun.elapsed().as_secs_f64();
            Rates {
                sent: traffic.sent as f64 / seconds,
                both_ways: traffic.total() as f64 / seconds,
            }
        });
        let rates = rates.collect();
        // Nodes that have lost each other are quiet too.
        self.check_alive().await?;
        Ok(rates)
    }

    /// Pulls the cable of `failed`, and returns the seconds until all others suspect it, and so stop calling it.
    async fn detect_failure(&self, failed: &Host) -> Result<f64> {
        failed.place.unplug();
        seconds_until(DETECTION_LIMIT, async || {
            for host in self.hosts.iter().filter(|host| host.name != failed.name) {
                let status = host.field(failed, "standing").await?;
                ensure!(status == "suspect" || status == "unreachable", "it is still {status}");
            }
            Ok(())
        })
        .await
    }
}

fn highest(values: impl IntoIterator<Item = f64>) -> f64 {
    values.into_iter().fold(0.0, f64::max)
}
