//! Installs programs from Python packages, each in its own folder and without root.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::command;
use crate::paths;

/// The installation folder of `package`, such as `ziglang==0.15.2`.
pub(crate) fn folder(package: &str) -> PathBuf {
    paths::tools().join(package.replace("==", "-"))
}

/// Installs `package` without changing any Python environment.
pub(crate) fn install(package: &str) -> Result<()> {
    let mut pip = Command::new("python3");
    pip.args(["-m", "pip", "install", "--quiet", "--no-deps", "--upgrade", "--target"]);
    command::run(pip.arg(folder(package)).arg(package))
}
