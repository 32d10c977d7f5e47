//! A long run of the comparison of real nodes with the simulator.

use std::path::PathBuf;

use anyhow::Result;

use crate::seeded;

/// Options of `cargo xtask parity`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// One seed, or a range of them
    #[arg(long, value_name = "FIRST-LAST", default_value = "1-20")]
    seeds: String,
    /// Number of schedules that run at the same time, each with three or four nodes
    #[arg(long, default_value_t = 4)]
    jobs: u16,
    /// Test this binary instead of building an optimised one
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

/// Runs the schedules.
pub(crate) fn run(options: &Options) -> Result<()> {
    seeded::run("parity::", &options.seeds, options.jobs, options.binary.as_deref())
}
