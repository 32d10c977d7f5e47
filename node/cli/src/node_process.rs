//! A node that another command starts as a child process, and that exits with it.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use wattle_node_api::{Client, NodesReply};
use wattle_node_daemon::process::end_with_parent;
use wattle_node_local::data_dir::OPERATOR_KEY;

/// Timeout for a node to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// The number of log lines that are shown after a failure.
const SHOWN_LINES: usize = 12;

/// A running node with its data folder and its log.
pub(crate) struct NodeProcess {
    name: String,
    data: PathBuf,
    log: PathBuf,
    process: Child,
}

impl NodeProcess {
    /// Starts `wattle up` with its data in `data`. `configure` adds arguments, and `name` is for messages.
    pub(crate) fn start(
        name: &str,
        data: PathBuf,
        log: PathBuf,
        configure: impl FnOnce(&mut Command),
    ) -> Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("up").arg("--data").arg(&data);
        configure(&mut command);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(&log)?)
            // It must not outlive its parent.
            .kill_on_drop(true)
            // Ctrl-C goes to the parent, which then stops it.
            .process_group(0);
        end_with_parent(&mut command, Signal::TERM);
        let process = command.spawn().context("can't start a node")?;
        Ok(Self { name: name.into(), data, log, process })
    }

    /// A client of it, with the rights of the owner of its data.
    pub(crate) fn client(&self) -> Client {
        let key = Some(self.data.join(OPERATOR_KEY)).filter(|key| key.exists());
        Client::new(&self.data.join("api.sock"), key)
    }

    /// Its process id, until it has been waited for.
    pub(crate) fn id(&self) -> Option<u32> {
        self.process.id()
    }

    pub(crate) fn data(&self) -> &Path {
        &self.data
    }

    /// The node's view of the mesh; `None` while it is starting.
    pub(crate) async fn nodes(&mut self) -> Result<Option<NodesReply>> {
        if let Some(status) = self.process.try_wait()? {
            bail!("{}", self.ended(status));
        }
        Ok(self.client().get("/v1/nodes").await.ok())
    }

    /// Waits until it exits by itself, and returns that as an error.
    pub(crate) async fn unexpected_end(&mut self) -> anyhow::Error {
        match self.process.wait().await {
            Ok(status) => anyhow::anyhow!("{}", self.ended(status)),
            Err(error) => error.into(),
        }
    }

    /// Asks it to stop, and waits until it has.
    pub(crate) async fn stop(&mut self) -> Result<()> {
        let id = self.process.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
        if let Some(id) = id {
            kill_process(id, Signal::TERM)?;
        }
        let status = tokio::time::timeout(STOP_TIMEOUT, self.process.wait())
            .await
            .with_context(|| format!("the {} node did not stop", self.name))??;
        if status.success() { Ok(()) } else { bail!("{}", self.ended(status)) }
    }

    /// Ends it with SIGKILL.
    pub(crate) async fn kill(&mut self) -> Result<()> {
        Ok(self.process.kill().await?)
    }

    fn ended(&self, status: ExitStatus) -> String {
        format!("the {} node exited ({status}); its log ends with\n{}", self.name, self.tail())
    }

    /// The end of its log.
    pub(crate) fn tail(&self) -> String {
        let log = std::fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        let tail = lines.get(lines.len().saturating_sub(SHOWN_LINES)..).unwrap_or(&[]);
        tail.iter().map(|line| format!("  {line}\n")).collect()
    }
}
