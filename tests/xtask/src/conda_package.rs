//! Installs programs that Debian lacks from conda-forge, each in its own folder and without root.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::command;
use crate::paths;

/// Installs the program `name` from `package` (such as `nodejs=22`) into `target/tools/NAME/bin`, unless it exists.
/// Returns its path.
pub(crate) fn install(name: &str, package: &str) -> Result<PathBuf> {
    let program = paths::tools().join(name).join("bin").join(name);
    if !program.is_file() {
        environment(name, &[package])?;
    }
    Ok(program)
}

/// Installs the missing ones of `packages` into `target/tools/NAME`. Returns the folder of their programs.
pub(crate) fn environment(name: &str, packages: &[&str]) -> Result<PathBuf> {
    let folder = paths::tools().join(name);
    let mut micromamba = Command::new("micromamba");
    micromamba.arg(if folder.join("conda-meta").is_dir() { "install" } else { "create" });
    micromamba.args(["--quiet", "--yes", "--channel", "conda-forge", "--prefix"]);
    command::run(micromamba.arg(&folder).args(packages))?;
    Ok(folder.join("bin"))
}
