//! An hour of mixed load with updates, and the nodes' memory and open files on the way.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::commands::Options;
use crate::idle::{resident_mib, status};
use crate::load::{self, Exchange};
use crate::node::{Node, Site, wait};
use crate::report::Report;
use crate::{places, sale};

/// Interval between the bursts of requests. The load leaves most of the processor free, as a site's does.
const BURST_INTERVAL: Duration = Duration::from_millis(250);
const BURST_TIME: Duration = Duration::from_millis(3);
const BURST_CONNECTIONS: usize = 4;

const HELLO: Exchange = Exchange { path: "/hello", ..load::HELLO };

const HELLO_APP: &str = r#"app = "greeter"

[component.hello]
wasm = "hello.wasm"
replicas = 2

[[http]]
component = "hello"
path = "/hello"
"#;

pub(crate) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    eprintln!("soak");
    let (time, updates) =
        options.pick((Duration::from_secs(3600), 240), (Duration::from_secs(120), 40));
    let site = Site::at(places::on_disk("soak")?)?;
    let (till, office) = sale::open_shop(&site, sale::APP).await?;
    site.apply(&till, HELLO_APP, &["hello"])?;
    let gateway = till.http().await?;
    wait("the first booking", async || {
        load::put(gateway, sale::TOTALS, 1, Duration::ZERO).await.map(drop)
    })
    .await?;
    let (before, begun) = (sale::receipts(gateway).await?, Instant::now());
    // A failed request ends the measurement.
    let clients = tokio::spawn(async move {
        let (mut requests, mut sold) = (0, 0);
        while begun.elapsed() < time {
            sold +=
                load::put(gateway, sale::SELL, BURST_CONNECTIONS, BURST_TIME).await?.times.len();
            requests += load::put(gateway, HELLO, BURST_CONNECTIONS, BURST_TIME).await?.times.len();
            tokio::time::sleep(BURST_INTERVAL).await;
        }
        anyhow::Ok((requests + sold, sold))
    });
    for update in 0..=updates {
        if update % (updates / 4) == 0 {
            let what =
                format!("soak, after {} min and {update} updates", begun.elapsed().as_secs() / 60);
            report.print(what, format!("till: {}; office: {}", usage(&till)?, usage(&office)?));
        }
        if update == updates || clients.is_finished() {
            break;
        }
        let (guest, manifest) = match update % 2 {
            0 => ("retail_till", sale::APP),
            _ => ("hello", HELLO_APP),
        };
        site.sign_version(guest, update)?;
        site.apply(&office, manifest, &[])?;
        load::put(gateway, sale::TOTALS, 1, Duration::ZERO).await?;
        tokio::time::sleep_until((begun + time * (update + 1) / updates).into()).await;
    }
    let (requests, sold) = clients.await??;
    let stored = sale::receipts(gateway).await?;
    ensure!(
        stored == before + sold,
        "{sold} sales were confirmed, but {} are stored",
        stored - before
    );
    wait("the office to book every sale once", async || {
        let booked = sale::count_in(&sale::TOTALS.text(gateway).await?)?;
        ensure!(booked == stored, "it has booked {booked} of {stored}");
        Ok(())
    })
    .await?;
    report.print(
        "soak",
        format!("none of {requests} requests failed; {sold} sales, each booked once"),
    );
    Ok(())
}

fn usage(node: &Node) -> Result<String> {
    let files = fs::read_dir(format!("/proc/{}/fd", node.process_id()))?.count();
    let (resident, anonymous) = (resident_mib(node)?, status(node, "RssAnon")? >> 10);
    Ok(format!("{resident:.0} MiB resident, {anonymous} MiB of it anonymous, {files} open files"))
}
