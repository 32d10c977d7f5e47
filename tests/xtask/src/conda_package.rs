//! Programs that Debian does not have and conda-forge has: without an administrator, and each in a folder of its own.

use std::process::Command;

use anyhow::Result;

use crate::command;
use crate::paths;

/// Installs the program `name` of the package with the same name into `target/tools/NAME/bin`, unless it is there.
pub(crate) fn install(name: &str, version: &str) -> Result<()> {
    let folder = paths::tools().join(name);
    if folder.join("bin").join(name).is_file() {
        return Ok(());
    }
    let mut micromamba = Command::new("micromamba");
    micromamba.args(["create", "--quiet", "--yes", "--channel", "conda-forge", "--prefix"]);
    command::run(micromamba.arg(folder).arg(format!("{name}={version}")))
}
