//! Checks the files in `examples/integrations` with their own tools. The checks are in `tests/integrations`.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::{command, conda_package, guests, package, packages, paths};

/// Packages of conda-forge.
const TOOLS: [&str; 12] = [
    "actionlint",
    "ansible-core",
    "ansible-lint",
    "docker-compose",
    "etcd",
    "kubernetes-client",
    "kubernetes-helm",
    "kubernetes-server",
    "prometheus",
    "shellcheck",
    "terraform",
    "yq",
];

/// Programs, and their Debian packages.
const SYSTEM_TOOLS: [(&str, &str); 4] = [
    ("curl", "curl"),
    ("ip", "iproute2"),
    ("ssh", "openssh-client"),
    ("systemd-nspawn", "systemd-container"),
];

/// The packages of a machine that Ansible manages.
const MANAGED: &str = "systemd-sysv,dbus,openssh-server,python3-apt,sudo,xz-utils";

/// Options of `cargo xtask integrations`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Run only these: helm, compose, ansible, terraform, workflows, grafana, fluentd
    checks: Vec<String>,
    /// Test this binary instead of building one
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

/// Installs the tools, builds the packages, and runs the checks.
pub(crate) fn run(options: &Options) -> Result<()> {
    ensure!(packages::is_root(), "the checks need root, for their namespaces");
    let tools = conda_package::environment("integrations", &TOOLS)
        .context("installing the tools, which needs micromamba")?;
    let usual = env::var_os("PATH").unwrap_or_default();
    let path: Vec<_> = [tools].into_iter().chain(env::split_paths(&usual)).collect();
    for (program, package) in SYSTEM_TOOLS {
        if !path.iter().any(|folder| folder.join(program).is_file()) {
            packages::install(&[package])?;
        }
    }
    let debian = package::bootstrap("debian-with-ssh", MANAGED)?;
    // The checks have no network, and one of them builds this example.
    guests::rust::install_target()?;
    command::run(guests::rust::cargo(&paths::root().join("examples/counter")).arg("fetch"))?;

    let work = tempfile::Builder::new().prefix("integrations-").tempdir_in(paths::target())?;
    let packages = package::pack_quickly(&binary(options.binary.as_deref())?, work.path())?;
    let mut unshare = Command::new("unshare");
    // When the first process exits, all others are killed, and all mounts and networks are released.
    unshare.args(["--net", "--mount", "--pid", "--mount-proc", "--fork", "--kill-child"]);
    unshare.args(["python3", "-Bu"]).arg(paths::root().join("tests/integrations/main.py"));
    unshare.args([packages.folder, debian]).args(&options.checks);
    command::run(unshare.env("PATH", env::join_paths(path)?))
}

fn binary(given: Option<&Path>) -> Result<PathBuf> {
    if let Some(binary) = given {
        return Ok(binary.into());
    }
    crate::test::build_node()?;
    Ok(paths::target().join("debug/wattle"))
}
