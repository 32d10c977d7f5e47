//! Provides Node.js and npm: those of the machine, or else a copy in `target/tools`.

use std::env;
use std::ffi::OsString;
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::{command, conda_package, paths};

/// The oldest Node.js that the templates and the SDK's tests accept. Debian 12 has version 18.
const OLDEST: u32 = 26;

/// Installs Node.js from conda-forge, unless a suitable one exists. It replaces an older copy in `target/tools`.
pub(crate) fn install() -> Result<()> {
    let version = command::ask(Command::new("node").env("PATH", path()).arg("--version"));
    let version = version.unwrap_or_default();
    let major = version.trim_start_matches('v').split('.').next().map(str::parse::<u32>);
    if matches!(major, Some(Ok(OLDEST..))) {
        return Ok(());
    }

    let remedy = format!("install Node.js {OLDEST} from https://nodejs.org, or `micromamba`");
    conda_package::environment("node", &[&format!("nodejs={OLDEST}")]).context(remedy)?;
    Ok(())
}

/// The `PATH` with the copy in `target/tools` in front.
pub(crate) fn path() -> OsString {
    let usual = env::var_os("PATH").unwrap_or_default();
    let own = paths::tools().join("node/bin");
    env::join_paths([own].into_iter().chain(env::split_paths(&usual))).unwrap_or(usual)
}
