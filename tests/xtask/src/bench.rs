//! `cargo xtask bench`: the benchmarks, and their summary in the manual.

mod chart;
mod page;
mod results;
mod summary;

use std::fs;

use anyhow::{Context as _, Result};

use crate::command;
use crate::guests;
use crate::node_js;
use crate::paths;
use crate::setup;

const RESULTS: &str = "tests/benches/mesh/results.md";
const PAGE: &str = "docs/internals/performance.md";
const CHART: &str = "docs/images/performance.svg";

/// Options of `cargo xtask bench`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The cargo profile: `dist` as in the packages, or `release` as in a build from source
    #[arg(long, default_value = "dist")]
    profile: String,
    /// Measure nothing, and generate the manual's table and chart from the recorded results
    #[arg(long, conflicts_with_all = ["profile", "args"])]
    docs_only: bool,
    /// Passed on to `cargo bench`
    #[arg(last = true)]
    args: Vec<String>,
}

/// Runs the benchmarks, then updates the manual.
pub(crate) fn run(options: &Options) -> Result<()> {
    let measured = if options.docs_only { Ok(()) } else { measure(options) };
    // A run that fails may still have recorded some sections.
    let updated = update_manual();
    measured.and(updated)
}

fn measure(options: &Options) -> Result<()> {
    setup::for_bench();
    guests::run(&guests::Options::default())?;
    // Both steps select the same packages. Otherwise cargo would resolve different features and compile twice.
    let what =
        ["--profile", &options.profile, "--package", "wattle-node", "--package", "wattle-tests"];
    // Whole-node benchmarks start the binary that is next to their own.
    command::run(
        command::cargo().args(["build", "--bin", "wattle", "--bench", "mesh"]).args(what),
    )?;
    let mut cargo = command::cargo();
    cargo.env("PATH", node_js::path());
    command::run(cargo.args(["bench", "--bench", "mesh"]).args(what).args(&options.args))
}

fn update_manual() -> Result<()> {
    for (path, text) in generate()? {
        fs::write(paths::root().join(path), text).with_context(|| format!("can't write {path}"))?;
    }
    Ok(())
}

/// The path and content of each generated file.
fn generate() -> Result<[(&'static str, String); 2]> {
    let results = read(RESULTS)?;
    let rows = summary::select(&results::parse(&results))
        .with_context(|| format!("can't summarise {RESULTS}"))?;
    let page = page::update(&read(PAGE)?, &rows).with_context(|| format!("can't update {PAGE}"))?;
    Ok([(PAGE, page), (CHART, chart::render(&rows))])
}

fn read(path: &str) -> Result<String> {
    fs::read_to_string(paths::root().join(path)).with_context(|| format!("can't read {path}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_committed_table_and_chart_are_generated_from_the_results() {
        for (path, text) in generate().unwrap() {
            let is_current = read(path).unwrap() == text;
            assert!(is_current, "{path} is out of date: run `cargo xtask bench --docs-only`");
        }
    }
}
