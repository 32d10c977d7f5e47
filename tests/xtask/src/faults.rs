//! Long runs of the tests of faults and administration of replicated stores.

use std::path::PathBuf;

use anyhow::Result;

use crate::seeded;

/// The seeds of a run that names none.
const SEEDS: &str = "1-10";
const SCHEDULES: &str = "1-100";

/// Options of `cargo xtask faults`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Only the faults under load, with one seed or a range of them. Each has 20 faults
    #[arg(long, value_name = "FIRST-LAST")]
    seeds: Option<String>,
    /// Only the schedules of administration, with one seed or a range of them
    #[arg(long, value_name = "FIRST-LAST", conflicts_with = "seeds")]
    schedules: Option<String>,
    /// Number of seeds that run at the same time. Default: 5 for faults, and 6 for schedules
    #[arg(long)]
    jobs: Option<u16>,
    /// Test this binary instead of building an optimised one
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

/// Runs the random faults, the planted ones, and the schedules of administration.
pub(crate) fn run(options: &Options) -> Result<()> {
    let binary = options.binary.as_deref();
    let faults =
        |seeds: &str| seeded::run("replica_faults::", seeds, options.jobs.unwrap_or(5), binary);
    let schedules = |seeds: &str| {
        seeded::run("store_administration::", seeds, options.jobs.unwrap_or(6), binary)
    };

    match (options.seeds.as_deref(), options.schedules.as_deref()) {
        (Some(seeds), _) => faults(seeds),
        (_, Some(seeds)) => schedules(seeds),
        // Both run, even if the first fails.
        (None, None) => faults(SEEDS).and(schedules(SCHEDULES)),
    }
}
