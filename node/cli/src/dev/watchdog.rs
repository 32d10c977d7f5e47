//! Cleans up after a command that was killed, from a process that outlives it.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use rustix::process::Pid;

/// The arguments of the watchdog's process.
#[derive(Args)]
pub(crate) struct CleanUp {
    folder: PathBuf,
    #[arg(value_parser = clap::value_parser!(i32).range(2..))]
    node: Option<i32>,
}

impl CleanUp {
    /// Waits until the parent's end of standard input closes.
    pub(crate) fn run(self) -> Result<()> {
        ensure!(
            self.folder.join(MARKER).is_file(),
            "{} is not the folder of a temporary node",
            self.folder.display()
        );
        let node = self.node.and_then(Pid::from_raw);
        wattle_project::stop_reported_commands(std::io::stdin().lock(), node);
        Ok(std::fs::remove_dir_all(&self.folder)?)
    }
}

/// The file that marks a folder which may be deleted.
const MARKER: &str = "temporary";

/// A process that stops a node and this process's builds and tests, and deletes a folder, unless it is dropped first.
pub(super) struct Watchdog(Child);

impl Watchdog {
    pub(super) fn start(folder: &Path, node: Option<u32>) -> Result<Self> {
        std::fs::write(folder.join(MARKER), "")?;
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("clean-up").arg(folder).args(node.map(|id| id.to_string()));
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        // A signal for the whole group must not reach it.
        let mut child = command.process_group(0).spawn().context("can't start a watchdog")?;
        wattle_project::report_commands_to(child.stdin.take());
        Ok(Self(child))
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
        wattle_project::report_commands_to(None);
    }
}
