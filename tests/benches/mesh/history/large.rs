//! The time and the memory for importing a large database, and for restoring it to a time.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use jiff::Timestamp;
use rusqlite::Connection;

use super::litestream::{Litestream, MISSING};
use super::{STORE, catch_up, manifest, sql};
use crate::cost::Cost;
use crate::node::{Site, run, wait};
use crate::places;
use crate::replicas::trio::has_voters;
use crate::report::{Comparison, Report, Target};
use crate::statistics::rate;

const ROWS_PER_MIB: u64 = 1024;
const MEMORY: Target = Target::Below(128.0, "MiB");

/// The statements before and after the restored time.
const CHANGE: &str = "UPDATE scans SET image = randomblob(1000) WHERE id <= 1000";
const MISTAKE: &str = "DELETE FROM scans WHERE id <= 1000";

const COUNT: &str = "SELECT count(*) FROM scans";

pub(super) async fn import(size_mib: u64, report: &mut Report) -> Result<()> {
    eprintln!("an import");
    let folder = places::on_disk("scans")?;
    let site = Site::at(places::on_disk("import")?)?;
    let a = site.start("a", false).await?;
    let b = site.start("b", false).await?;
    let c = site.start("c", false).await?;
    a.sees(2).await?;
    site.apply(&a, &manifest("replicas = 3"), &[])?;
    wait("three replicas", async || has_voters(&a, STORE, 3).await).await?;

    let mut command = site.command(&a, &["store", "import", STORE]);
    command.arg(database(folder.path(), size_mib)?);
    let cost = Cost::of(command, &[&a, &b, &c]).await?;
    has_all_rows(&sql(&site, &a, COUNT).await?, size_mib)?;

    let speed = rate(size_mib, cost.time);
    let text = format!("{speed:.0} MiB/s for {size_mib} MiB");
    report.check(
        "importing an SQLite file into 3 replicas",
        text,
        speed,
        Target::Above(50.0, "MiB/s"),
    );
    report.check(
        "additional memory for that import",
        memory(&cost),
        cost.node as f64 / 1024.0,
        MEMORY,
    );
    Ok(())
}

pub(super) async fn restore(size_mib: u64, report: &mut Report) -> Result<()> {
    eprintln!("a restore to a time");
    let folder = places::on_disk("scans")?;
    let file = database(folder.path(), size_mib)?;
    let (ours, live) = restore_ours(&file, size_mib).await?;
    let theirs = restore_theirs(&file, size_mib).await?;

    report.compare(Comparison {
        what: "restoring a database to a time, as an SQLite file (Litestream)",
        ours: format!("{:.1?} for {size_mib} MiB", ours.time),
        theirs: theirs.as_ref().map_or(MISSING.into(), |cost| format!("{:.1?}", cost.time)),
        found: theirs.map(|cost| ours.time.div_duration_f64(cost.time)),
        target: Target::AtMost(1.0),
    });
    let total = (ours.node + ours.command) as f64 / 1024.0;
    report.check("additional memory for that restore", memory(&ours), total, MEMORY);

    let text = format!("{}; it takes {:.1?}", memory(&live), live.time);
    report.check(
        "additional memory for restoring the store itself",
        text,
        (live.node + live.command) as f64 / 1024.0,
        MEMORY,
    );
    Ok(())
}

/// The cost of a restore to a file, and that of one into the store.
async fn restore_ours(file: &Path, size_mib: u64) -> Result<(Cost, Cost)> {
    let site = Site::at(places::on_disk("restore")?)?;
    let till = site.start("till", false).await?;
    let keeper = site.start("keeper", false).await?;
    till.sees(1).await?;
    let settings = "on = { role = \"till\" }\nhistory = { on = { role = \"keeper\" } }";
    site.apply(&till, &manifest(settings), &[])?;
    sql(&site, &till, "SELECT 1").await?;
    run(site.command(&till, &["store", "import", STORE]).arg(file))?;

    sql(&site, &till, CHANGE).await?;
    catch_up(&site, &keeper, STORE).await?;
    let time = format!("{:.3}", Timestamp::now());
    sql(&site, &till, MISTAKE).await?;
    catch_up(&site, &keeper, STORE).await?;

    // Memory that the trial restores have freed would hide the growth.
    drop(keeper);
    let keeper = site.start("keeper", false).await?;
    keeper.sees(1).await?;

    let exported = file.with_file_name("exported.sqlite");
    let mut command = site.command(&keeper, &["store", "export", STORE, "--at", &time]);
    command.arg(&exported);
    let to_file = Cost::of(command, &[&keeper]).await?;
    file_has_all_rows(&exported, size_mib)?;

    drop([keeper, till]);
    let till = site.start("till", false).await?;
    let keeper = site.start("keeper", false).await?;
    sql(&site, &keeper, "SELECT 1").await?;
    let command = site.command(&keeper, &["store", "restore", STORE, "--at", &time, "--yes"]);
    let live = Cost::of(command, &[&keeper, &till]).await?;
    has_all_rows(&sql(&site, &till, COUNT).await?, size_mib)?;
    Ok((to_file, live))
}

async fn restore_theirs(file: &Path, size_mib: u64) -> Result<Option<Cost>> {
    let Some(peer) = Litestream::start(file)? else { return Ok(None) };
    peer.write(CHANGE)?;
    let time = Timestamp::now();
    peer.write(MISTAKE)?;

    let restored = file.with_extension("restored");
    let cost = Cost::of(peer.restore(time, &restored), &[]).await?;
    file_has_all_rows(&restored, size_mib)?;
    Ok(Some(cost))
}

/// Writes a database of incompressible rows.
fn database(folder: &Path, size_mib: u64) -> Result<PathBuf> {
    let file = folder.join("scans.sqlite");
    Connection::open(&file)?.execute_batch(&format!(
        "CREATE TABLE scans (id INTEGER PRIMARY KEY, image BLOB);
         WITH RECURSIVE ids(id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM ids LIMIT {})
         INSERT INTO scans SELECT id, randomblob(1000) FROM ids",
        size_mib * ROWS_PER_MIB
    ))?;
    Ok(file)
}

fn file_has_all_rows(file: &Path, size_mib: u64) -> Result<()> {
    let count: i64 = Connection::open(file)?.query_row(COUNT, [], |row| row.get(0))?;
    has_all_rows(&count.to_string(), size_mib)
}

fn has_all_rows(counted: &str, size_mib: u64) -> Result<()> {
    let rows = (size_mib * ROWS_PER_MIB).to_string();
    ensure!(counted.contains(&rows), "expected {rows} rows, but got {counted}");
    Ok(())
}

fn memory(cost: &Cost) -> String {
    format!("{} MiB in a node, and {} MiB in the command", cost.node >> 10, cost.command >> 10)
}
