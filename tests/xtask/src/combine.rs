//! A long run of the test of features in combination.

use std::path::PathBuf;

use anyhow::{Result, ensure};

use crate::{command, guests, packages, paths, setup};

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
    ensure!(packages::is_root(), "the sequences need root, for their network namespaces");
    setup::for_tests();
    guests::run(&guests::Options::default())?;
    let binary = if let Some(binary) = &options.binary {
        binary.canonicalize()?
    } else {
        command::run(command::cargo().args(["build", "--release"]))?;
        paths::target().join("release/wattle")
    };
    let mut test = command::cargo();
    test.args([
        "test",
        "-p",
        "wattle-tests",
        "--test",
        "nodes",
        "combinations",
        "--",
        "--nocapture",
    ]);
    test.env("WATTLE_TEST_PROGRAM", binary).env("WATTLE_TEST_SEEDS", &options.seeds);
    command::run(test.env("WATTLE_TEST_JOBS", options.jobs.to_string()))
}
