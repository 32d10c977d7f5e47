//! Programs that Debian does not have and conda-forge has: without an administrator, and each in a folder of its own.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::command;
use crate::paths;

/// Installs the program `name` of `package`, as in `nodejs=22`, into `target/tools/NAME/bin`, unless it is there.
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
