//! A long run of the fault test of replicated stores.

use std::path::PathBuf;

use anyhow::Result;

use crate::seeded;

/// Options of `cargo xtask faults`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// One seed, or a range of them. Each has 20 faults
    #[arg(long, value_name = "FIRST-LAST", default_value = "1-10")]
    seeds: String,
    /// Number of seeds that run at the same time, each with three nodes
    #[arg(long, default_value_t = 5)]
    jobs: u16,
    /// Test this binary instead of building an optimised one
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

/// Runs the random faults, and the planted ones.
pub(crate) fn run(options: &Options) -> Result<()> {
    seeded::run("replica_faults::", &options.seeds, options.jobs, options.binary.as_deref())
}
