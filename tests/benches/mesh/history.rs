//! Histories, read-only copies, imports, and queries of all sites.

mod copies;
mod large;
mod litestream;
mod shop;

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use wattle_tests::ports;

use self::shop::{SHOP, Shop};
use crate::commands::Options;
use crate::node::{Node, Site, run, wait};
use crate::report::{Report, Target};
use crate::statistics::median;
use crate::timed::{compared, in_turns};
use crate::{places, sale};

pub(crate) const ROWS: [&str; 5] = ["copies", "history-sales", "restore", "import", "all-sites"];

const STORE: &str = "bench/data";

pub(crate) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    let size_mib = options.pick(1024, 16);
    if options.wants("copies") {
        copies::measure(report).await?;
    }
    if options.wants("history-sales") {
        sales(options, report, "sales per second with `history`, 64 at once (without)", 1).await?;
        sales(options, report, "the same with 2 replicas on both sides", 2).await?;
    }
    if options.wants("restore") {
        large::restore(size_mib, report).await?;
    }
    if options.wants("import") {
        large::import(size_mib, report).await?;
    }
    if options.wants("all-sites") {
        all_sites(options.pick(100, 5), report).await?;
    }
    Ok(())
}

async fn sales(
    options: &Options,
    report: &mut Report,
    what: &'static str,
    replicas: usize,
) -> Result<()> {
    eprintln!("sales with a history");
    let followed = Shop::open(replicas, "history = { on = { role = \"office\" } }").await?;
    catch_up(&followed.site, &followed.office, SHOP).await?;
    let plain = Shop::open(replicas, "").await?;

    let sell = async |till: &Node| {
        let gateway = till.http().await?;
        let round = sale::sell_for(gateway, 64, Duration::from_secs(1)).await?;
        // Its backlog would slow the other mesh's round.
        sale::until_booked(gateway).await.map(|()| round)
    };
    let without = async || sell(&plain.till).await.map(Some);
    let rounds = in_turns(options.pick(8, 1), async || sell(&followed.till).await, without).await?;
    report.compare(compared(what, &rounds, Target::AtLeast(0.9), ""));
    catch_up(&followed.site, &followed.office, SHOP).await
}

async fn all_sites(count: usize, report: &mut Report) -> Result<()> {
    eprintln!("a query of all sites");
    let site = Site::at(places::on_disk("all-sites")?)?;
    let address = ports::udp().to_string();
    let office = site.start_at("office", &address, &["--label", "cell=hq"]).await?;
    site.declare(&office, &manifest("per = \"cell\"\non = { has = \"till\" }"))?;

    let mut tills = Vec::new();
    for number in 0..count {
        // Like real shops, they know only the office. With a host directory, each would dial all others.
        let cell = format!("cell=shop-{number}");
        let flags = [
            "--label",
            "has=till",
            "--label",
            &cell,
            "--host-directory",
            "off",
            "--join",
            &address,
        ];
        tills.push(site.start_with(&format!("till-{number}"), &flags).await?);
    }
    for till in &tills {
        sql(&site, till, "CREATE TABLE IF NOT EXISTS receipts AS SELECT 238 AS cents").await?;
    }

    let query = || {
        let words =
            ["store", "sql", STORE, "--all-sites", "--csv", "SELECT sum(cents) FROM receipts"];
        let begun = Instant::now();
        let rows = run(&mut site.command(&office, &words))?;
        ensure!(rows.matches(",238").count() == count, "some sites are missing: {rows}");
        Ok(begun.elapsed().as_secs_f64())
    };
    wait("the office to know all sites", async || query()).await?;
    let seconds = median(&(0..5).map(|_| query()).collect::<Result<Vec<_>>>()?);
    let text = format!("{seconds:.2} s for {count}");
    report.check("a query of all sites", text, seconds, Target::Below(2.0, "s"));
    Ok(())
}

/// An app that has only [`STORE`], with these settings.
fn manifest(settings: &str) -> String {
    format!("app = \"bench\"\n[provider.data]\ncontract = \"wattle:sql\"\n{settings}\n")
}

/// Runs a statement once [`STORE`] serves.
async fn sql(site: &Site, node: &Node, statement: &str) -> Result<String> {
    wait(STORE, async || run(&mut site.command(node, &["store", "sql", STORE, statement]))).await
}

/// Waits until the followers of `store` have all its changes.
async fn catch_up(site: &Site, node: &Node, store: &str) -> Result<()> {
    let words = ["store", "history", store, "--verify"];
    wait("the followers", async || run(&mut site.command(node, &words)).map(drop)).await
}
