//! Measures the import of a large chain's sites and their values.

use std::fmt::Write as _;
use std::time::Instant;

use anyhow::{Result, ensure};

use crate::commands::Options;
use crate::node::{Site, run};
use crate::report::{Report, Target};
use crate::statistics::median;

/// Number of values of each site, besides its time zone.
const OTHER_VALUES: usize = 9;

pub(crate) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    eprintln!("importing sites");
    let count = options.pick(1000, 100);
    for (what, has_admin) in [
        ("importing sites with 10 values each", false),
        ("importing sites with 10 values each, signed by an admin", true),
    ] {
        let mut seconds = Vec::new();
        for _ in 0..options.pick(3, 1) {
            seconds.push(import(count, has_admin).await?);
        }
        let seconds = median(&seconds);
        report.check(what, format!("{seconds:.2} s for {count}"), seconds, Target::Below(5.0, "s"));
    }
    Ok(())
}

/// The duration of `wattle site import` on a new mesh, in seconds.
async fn import(count: usize, has_admin: bool) -> Result<f64> {
    let site = Site::new()?;
    let node = site.start("office", false).await?;
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(&file, table(count))?;

    let mut command = site.command(&node, &["site", "import", "--yes", "--allow-unknown"]);
    command.arg(file.path());
    if has_admin {
        command.arg("--operator-key").arg(site.add_admin(&node)?);
    }

    let begun = Instant::now();
    let said = run(&mut command)?;
    let seconds = begun.elapsed().as_secs_f64();
    ensure!(said.contains(&format!("{count} added")), "the import said: {said}");
    Ok(seconds)
}

fn table(count: usize) -> String {
    let headings: String = (0..OTHER_VALUES).map(|column| format!(",value-{column}")).collect();
    let mut text = format!("site,zone{headings}\n");
    for number in 0..count {
        let cells = format!(",10.0.0.5:{number}").repeat(OTHER_VALUES);
        let _ = writeln!(text, "{number:04},Europe/Berlin{cells}");
    }
    text
}
