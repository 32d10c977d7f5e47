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
    /// Only the power cuts in a selling shop, with one seed or a range of them. Each has 20 cuts
    #[arg(long, value_name = "FIRST-LAST", conflicts_with_all = ["seeds", "schedules"])]
    power_cuts: Option<String>,
    /// Number of seeds that run at the same time. Default: 5 for faults, 6 for schedules, and 2 for power cuts
    #[arg(long)]
    jobs: Option<u16>,
    /// Test this binary instead of building an optimised one
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

/// Runs the random faults, the planted ones, the schedules of administration, and the power cuts.
pub(crate) fn run(options: &Options) -> Result<()> {
    let binary = options.binary.as_deref();
    let faults =
        |seeds: &str| seeded::run("replica_faults::", seeds, options.jobs.unwrap_or(5), binary);
    let schedules = |seeds: &str| {
        seeded::run("store_administration::", seeds, options.jobs.unwrap_or(6), binary)
    };

    let cuts = |seeds: &str| seeded::run("power_cuts::", seeds, options.jobs.unwrap_or(2), binary);

    match (&options.seeds, &options.schedules, &options.power_cuts) {
        (Some(seeds), ..) => faults(seeds),
        (_, Some(seeds), _) => schedules(seeds),
        (.., Some(seeds)) => cuts(seeds),
        // All run, even if one fails.
        (None, None, None) => faults(SEEDS).and(schedules(SCHEDULES)).and(cuts(SEEDS)),
    }
}
