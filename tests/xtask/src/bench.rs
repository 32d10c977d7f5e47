//! `cargo xtask bench`: the benchmarks.

use anyhow::Result;

use crate::command;
use crate::guests;
use crate::setup;

/// Options of `cargo xtask bench`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The cargo profile: `dist` as in the packages, or `release` as in a build from source
    #[arg(long, default_value = "dist")]
    profile: String,
    /// Passed on to `cargo bench`
    #[arg(last = true)]
    args: Vec<String>,
}

/// Builds the node, then runs the benchmarks.
pub(crate) fn run(options: &Options) -> Result<()> {
    setup::for_bench();
    guests::run(&guests::Options::default())?;
    // Both steps select the same packages. Otherwise cargo would resolve different features and compile twice.
    let what =
        ["--profile", &options.profile, "--package", "wattle-node", "--package", "wattle-tests"];
    // Whole-node benchmarks start the binary that is next to their own.
    command::run(
        command::cargo().args(["build", "--bin", "wattle", "--bench", "mesh"]).args(what),
    )?;
    command::run(command::cargo().args(["bench", "--bench", "mesh"]).args(what).args(&options.args))
}
