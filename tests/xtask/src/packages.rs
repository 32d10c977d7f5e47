//! Debian packages.

use std::fs;
use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, bail};

use crate::command;

/// Installs the packages, as root or through `sudo`.
pub(crate) fn install(names: &[&str]) -> Result<()> {
    if command::ask(Command::new("apt-get").arg("--version")).is_none() {
        bail!("this machine has no apt-get: install {} with its package manager", names.join(", "));
    }
    // A new machine has no package lists. If the update fails, older lists may still work.
    if let Err(error) = command::run(apt_get()?.arg("update")) {
        eprintln!("{error:#}");
    }
    command::run(apt_get()?.args(["install", "--yes", "--no-install-recommends"]).args(names))
        .with_context(|| {
            format!(
                "installing {}: try `apt-get install {}` yourself",
                names.join(", "),
                names.join(" ")
            )
        })
}

/// Downloads a package for any processor and unpacks it below `folder`, without installing it. Returns the root of its files.
pub(crate) fn unpack(name: &str, architecture: &str, folder: &Path) -> Result<PathBuf> {
    let lists = folder.join("lists");
    fs::create_dir_all(lists.join("partial"))?;
    let apt_get = || {
        let mut apt_get = Command::new("apt-get");
        // Use separate package lists, to leave the machine's unchanged.
        for option in [
            format!("APT::Architecture={architecture}"),
            format!("APT::Architectures={architecture}"),
            format!("Dir::State::Lists={}", lists.display()),
            format!("Dir::Cache={}", folder.display()),
            "Dir::State::Status=/dev/null".into(),
        ] {
            apt_get.args(["-o", &option]);
        }
        apt_get.current_dir(folder).arg("--quiet");
        apt_get
    };
    command::run(apt_get().arg("update"))?;
    command::run(apt_get().args(["download", name]))?;
    let mut files = fs::read_dir(folder)?.flatten().map(|entry| entry.path());
    let package = files.find(|path| path.extension().is_some_and(|extension| extension == "deb"));
    let package = package.with_context(|| format!("apt-get did not download {name}"))?;
    let root = folder.join("files");
    command::run(Command::new("dpkg-deb").arg("--extract").arg(package).arg(&root))?;
    Ok(root)
}

fn apt_get() -> Result<Command> {
    if is_root() {
        let mut apt_get = Command::new("apt-get");
        apt_get.arg("--quiet").env("DEBIAN_FRONTEND", "noninteractive");
        return Ok(apt_get);
    }
    let mut sudo = Command::new("sudo");
    // Without a terminal, a password prompt would wait forever.
    if !std::io::stdin().is_terminal() {
        if command::ask(Command::new("sudo").args(["-n", "true"])).is_none() {
            bail!("this needs root, and sudo is missing or asks for a password");
        }
        sudo.arg("-n");
    }
    sudo.args(["DEBIAN_FRONTEND=noninteractive", "apt-get", "--quiet"]);
    Ok(sudo)
}

/// Whether this process runs as root.
pub(crate) fn is_root() -> bool {
    command::ask(Command::new("id").arg("-u")).is_some_and(|id| id == "0")
}
