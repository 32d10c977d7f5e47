//! Long runs of the seeded tests of whole nodes.

use std::path::Path;

use anyhow::{Result, ensure};

use crate::{command, guests, packages, paths, setup};

/// Runs the tests in `module` of `tests --test nodes` with `seeds`, on `binary` or else on an optimised build.
pub(crate) fn run(module: &str, seeds: &str, jobs: u16, binary: Option<&Path>) -> Result<()> {
    ensure!(packages::is_root(), "the sequences need root, for their network namespaces");
    setup::for_tests();
    guests::run(&guests::Options::default())?;
    let binary = if let Some(binary) = binary {
        binary.canonicalize()?
    } else {
        command::run(command::cargo().args(["build", "--release"]))?;
        paths::target().join("release/wattle")
    };
    let mut test = command::cargo();
    test.args(["test", "-p", "wattle-tests", "--test", "nodes", module, "--", "--nocapture"]);
    test.env("WATTLE_TEST_PROGRAM", binary).env("WATTLE_TEST_SEEDS", seeds);
    command::run(test.env("WATTLE_TEST_JOBS", jobs.to_string()))
}
