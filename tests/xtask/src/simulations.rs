//! Long runs of the seeded simulations of replicated stores, of bundles, of a chain, of messages and of updates.

use anyhow::{Result, ensure};

use crate::command;

/// Options of `cargo xtask stores`, `bundles`, `chain`, `messages` and `updates`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// One seed, or a range of them
    #[arg(long, value_name = "FIRST-LAST")]
    seeds: Option<String>,
}

/// Runs the chosen seeds, or else `all`, in the simulator's tests whose names contain `filter`.
pub(crate) fn run(filter: &str, all: &str, options: &Options) -> Result<()> {
    run_tests(&["wattle-sim", "--lib", "--test", "simulation", filter], all, options)
}

/// Runs the chosen seeds, or else 5,000, in the model of messages.
pub(crate) fn run_messages(options: &Options) -> Result<()> {
    run_tests(&["wattle-sim", "--test", "messages"], "1-5000", options)
}

/// Runs the chosen seeds, or else 200, of updates that are judged by their outcomes: in the model of a chain, and then in
/// the simulator with a real component.
pub(crate) fn run_updates(options: &Options) -> Result<()> {
    run_tests(&["wattle-mesh-core", "--test", "machines", "at_any_rate"], "1-200", options)?;
    crate::guests::run(&crate::guests::Options::default())?;
    run("judged_updates", "1-200", options)
}

/// `tests` begins with the package.
fn run_tests(tests: &[&str], all: &str, options: &Options) -> Result<()> {
    let seeds = options.seeds.as_deref().unwrap_or(all);
    let (first, last) = seeds.split_once('-').unwrap_or((seeds, seeds));
    let range = first.parse::<u64>().ok().zip(last.parse::<u64>().ok());
    ensure!(
        range.is_some_and(|(first, last)| first <= last),
        "`{seeds}` is not a seed or a range of seeds; write 17 or 1-10000"
    );
    let mut cargo = command::cargo_for_tests();
    cargo.args(["test", "-p"]).args(tests);
    command::run(cargo.args(["--", "--nocapture"]).env("WATTLE_MODEL_SEEDS", seeds))
}
