//! Checks the dependencies against `deny.toml` with `cargo-deny`.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::{command, conda_package, paths};

const PROGRAM: &str = "cargo-deny";

/// The package that is installed from conda-forge if the machine has none.
const PACKAGE: &str = "cargo-deny=0.19.0";

/// The checks that need no network. Advisories need a database from GitHub.
pub(crate) const OFFLINE: &[&str] = &["bans", "licenses", "sources"];

/// Finds the program, or installs it below `target/tools`.
pub(crate) fn program() -> Result<PathBuf> {
    if command::ask(Command::new(PROGRAM).arg("--version")).is_some() {
        return Ok(PROGRAM.into());
    }
    conda_package::install(PROGRAM, PACKAGE)
        .context("this machine has no cargo-deny; `cargo install --locked cargo-deny` installs it")
}

/// Runs `checks` with `program`.
pub(crate) fn run(program: PathBuf, checks: &[&str]) -> Result<()> {
    command::run(Command::new(program).current_dir(paths::root()).arg("check").args(checks))
}
