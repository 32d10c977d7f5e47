//! Checks of the archive and the image that need neither systemd nor a container engine.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result};

use super::{made, write};
use crate::{command, packages, skipped};

/// The checks take some seconds.
const TIMEOUT: Duration = Duration::from_secs(180);

/// Installs from `tarball` and runs a node from `image`, in namespaces of their own.
pub(super) fn run(tarball: &Path, image: &Path, work: &Path) -> Result<()> {
    let unshare = || {
        let mut unshare = Command::new("unshare");
        // When the first process exits, all others are killed and all mounts are released.
        unshare.args(["--mount", "--net", "--pid", "--mount-proc", "--fork", "--kill-child"]);
        unshare
    };
    if !packages::is_root() || command::ask(unshare().arg("true")).is_none() {
        return skipped::left_out("the archive and the image", "it needs root and namespaces");
    }
    let folder = made(&work.join("checks"))?;
    write(&folder.join("checks.sh"), include_str!("checks.sh"), 0o755)?;
    let mut checks = unshare();
    checks.current_dir(&folder).args(["sh", "checks.sh"]).arg(tarball).arg(image);
    command::run_within(TIMEOUT, &mut checks).context("checking the archive and the image")
}
