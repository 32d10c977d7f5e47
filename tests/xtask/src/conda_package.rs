//! Installs programs that Debian lacks from conda-forge, each in its own folder and without root.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::command;
use crate::paths;

/// Installs the program `name` from `package` (such as `nodejs=22`) into `target/tools/NAME/bin`, unless it exists.
/// Returns its path.
pub(crate) fn install(name: &str, package: &str) -> Result<PathBuf> {
    let folder = paths::tools().join(name);
    let program = folder.join("bin").join(name);
    if program.is_file() {
        return Ok(program);
    }
    let mut micromamba = Command::new("micromamba");
    micromamba.args(["create", "--quiet", "--yes", "--channel", "conda-forge", "--prefix"]);
    command::run(micromamba.arg(folder).arg(package))?;
    Ok(program)
}
