//! Tests the Debian package in a disposable container with systemd.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};

use super::{made, write};
use crate::{command, packages, paths};

/// The Debian suite to bootstrap.
const SUITE: &str = "stable";

/// The packages that the test needs beyond a minimal Debian.
const INIT: &str = "systemd-sysv,dbus,curl,iproute2,keepalived";

/// Timeout of the whole test, which takes seconds.
const LIMIT: Duration = Duration::from_secs(300);

/// An app that counts in a store, at the URL of its site.
const APP: &str = r#"
app = "counter"

[component.counter]
wasm = "counter.wasm"

[provider.counts]
contract = "wasi:keyvalue"

[[link]]
from = "counter"
contract = "wasi:keyvalue"
to = "counts"

[[http]]
component = "counter"

[gateway]
address = "10.77.0.100"
https = true
"#;

/// Returns the reason why the test can't run on this machine, if any.
fn missing() -> Option<&'static str> {
    let mounts =
        "mount -t tmpfs try /mnt && mkdir /mnt/control && mount -t cgroup2 try /mnt/control";
    let container = ["--mount", "--pid", "--fork", "sh", "-c", mounts];
    if !packages::is_root() {
        Some("it needs root")
    } else if command::ask(Command::new("systemd-nspawn").arg("--version")).is_none() {
        Some("systemd-nspawn is missing (Debian's package systemd-container)")
    } else if command::ask(Command::new("unshare").args(container)).is_none() {
        Some("this machine does not allow containers")
    } else {
        None
    }
}

/// Tests the package in a minimal Debian.
pub(super) fn in_bare_debian(package: &Path) -> Result<()> {
    if let Some(missing) = missing() {
        bail!("the package can't be tested here: {missing}");
    }
    run(&bootstrap("trial-debian", INIT)?, package)
}

/// Creates a minimal Debian with the packages `included` in `target/NAME`, unless it exists. Returns its path.
pub(crate) fn bootstrap(name: &str, included: &str) -> Result<PathBuf> {
    let debian = paths::target().join(name);
    if !debian.exists() {
        if command::ask(Command::new("debootstrap").arg("--version")).is_none() {
            packages::install(&["debootstrap"])?;
        }
        let unfinished = debian.with_extension("new");
        let _ = fs::remove_dir_all(&unfinished);
        let mut debootstrap = Command::new("debootstrap");
        debootstrap.arg("--variant=minbase").arg(format!("--include={included}")).arg(SUITE);
        command::run(debootstrap.arg(&unfinished))?;
        fs::rename(&unfinished, &debian)?;
    }
    Ok(debian)
}

fn run(debian: &Path, package: &Path) -> Result<()> {
    let work = tempfile::Builder::new().prefix("trial-").tempdir_in(made(&paths::target())?)?;
    let trial = work.path();
    made(&trial.join("memory"))?;
    write(&trial.join("trial.sh"), include_str!("trial.sh"), 0o755)?;
    write(&trial.join("steps.sh"), include_str!("steps.sh"), 0o755)?;
    write(&trial.join("app.toml"), APP, 0o644)?;
    fs::copy(package, trial.join("wattle.deb"))?;
    fs::copy(paths::root().join("node/cli/src/demo/counter.wasm"), trial.join("counter.wasm"))?;
    let mut unshare = Command::new("unshare");
    // When the first process exits, all others are killed and all mounts are released.
    unshare.args(["--mount", "--pid", "--mount-proc", "--fork", "--kill-child", "sh"]);
    let done =
        command::run_within(LIMIT, unshare.arg(trial.join("trial.sh")).arg(debian).arg(trial));
    let log = fs::read_to_string(trial.join("log")).unwrap_or_default();
    if done.is_err() || !trial.join("passed").exists() {
        eprintln!("{log}");
        done.context("testing the Debian package")?;
        bail!("the Debian package failed its test");
    }
    eprintln!("the Debian package was {}", log.lines().last().unwrap_or_default());
    Ok(())
}
