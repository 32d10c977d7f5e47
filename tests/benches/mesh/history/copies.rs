//! The bytes that a changed price list costs each shop.

use std::time::Duration;

use anyhow::Result;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use rusqlite::Connection;
use wattle_tests::wire::Wires;

use super::litestream::{Litestream, MISSING};
use super::{STORE, catch_up, manifest, sql};
use crate::node::{Site, run};
use crate::places;
use crate::report::{Comparison, Report, Target};

const ARTICLES: u32 = 100_000;

/// Each changed row is on another page.
const CHANGE: &str = "UPDATE articles SET cents = cents + 10 WHERE id % 100 = 0";

/// The time after which new nodes gossip at their idle rate.
const SETTLE_TIME: Duration = Duration::from_secs(10);

pub(super) async fn measure(report: &mut Report) -> Result<()> {
    eprintln!("changed prices");
    let folder = places::on_disk("catalogue")?;
    let file = folder.path().join("catalogue.sqlite");
    fill(&Connection::open(&file)?)?;
    let megabytes = file.metadata()?.len() as f64 / 1e6;

    let site = Site::at(places::on_disk("copies")?)?;
    let wires = Wires::default();
    let uplink = wires.string().await;
    let line = wires.string().await;
    let office = site.start_behind("office", &uplink, &["--label", "cell=hq"]).await?;
    let flags = ["--label", "cell=north", "--join", &uplink.outside().to_string()];
    let till = site.start_behind("till", &line, &flags).await?;
    office.sees(1).await?;

    let settings = "on = { cell = \"hq\" }\ncopies = { on = { role = \"till\" } }";
    site.apply(&office, &manifest(settings), &[])?;
    sql(&site, &office, "SELECT 1").await?;
    run(site.command(&office, &["store", "import", STORE]).arg(&file))?;
    catch_up(&site, &till, STORE).await?;
    tokio::time::sleep(SETTLE_TIME).await;

    let before = wires.bytes(&line);
    sql(&site, &office, CHANGE).await?;
    catch_up(&site, &till, STORE).await?;
    let kilobytes = (wires.bytes(&line) - before) as f64 / 1e3;

    let theirs = match Litestream::start(&file)? {
        Some(peer) => format!("{} kB with {}", peer.write(CHANGE)? / 1000, peer.version),
        None => MISSING.into(),
    };
    report.compare(Comparison {
        what: "1,000 changed prices: bytes for each shop (Litestream)",
        ours: format!("{kilobytes:.0} kB, for a catalogue of {megabytes:.0} MB"),
        theirs,
        found: Some(kilobytes),
        target: Target::Below(50.0, "kB"),
    });
    Ok(())
}

fn fill(catalogue: &Connection) -> Result<()> {
    catalogue.execute_batch(
        "BEGIN; CREATE TABLE articles (id INTEGER PRIMARY KEY, barcode TEXT, name TEXT, cents INTEGER)",
    )?;
    let mut insert = catalogue.prepare("INSERT INTO articles VALUES ($1, $2, $3, $4)")?;
    let mut random = SmallRng::seed_from_u64(1);
    for id in 0..ARTICLES {
        let barcode = format!("40{:011}", random.random::<u32>());
        let name = format!(
            "Article {id} of the supplier {:032x}, in packs of {}, on the shelf {}",
            random.random::<u128>(),
            random.random_range(1..50),
            random.random_range(1..900),
        );
        insert.execute((id, barcode, name, random.random_range(50..10_000)))?;
    }
    Ok(catalogue.execute_batch("COMMIT")?)
}
