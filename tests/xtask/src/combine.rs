//! A long run of the test of features in combination.

use std::path::PathBuf;

use anyhow::Result;

use crate::seeded;

/// Options of `cargo xtask combine`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// One seed, or a range of them
    #[arg(long, value_name = "FIRST-LAST", default_value = "1-300")]
    seeds: String,
    /// Number of sequences that run at the same time, each with three nodes
    #[arg(long, default_value_t = 12)]
    jobs: u16,
    /// Test this binary instead of building an optimised one
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

/// Runs the sequences.
pub(crate) fn run(options: &Options) -> Result<()> {
    seeded::run("combinations", &options.seeds, options.jobs, options.binary.as_deref())
}
