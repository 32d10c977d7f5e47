//! The node of `wattle dev` and `wattle test`: alone on loopback, and gone with its data when the command ends.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use wattle_contracts::id::PublisherKey;
use wattle_contracts::key::SigningKey;
use wattle_node_api::Client;
use wattle_node_daemon::Readers;
use wattle_node_daemon::process::StopSignals;

use super::watchdog::Watchdog;
use crate::node_process::NodeProcess;

/// Interval between two checks whether the node is up.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The sources of a temporary node's values.
#[derive(Args)]
pub(crate) struct NodeValues {
    /// A folder with the node values that the manifest reads (`from_node`), one file for each.
    #[arg(long, value_name = "FOLDER")]
    values_dir: Option<PathBuf>,
    /// A file with node values, one NAME=VALUE per line. Environment variables named WATTLE_VALUE_NAME need no flag.
    #[arg(long, value_name = "FILE")]
    values_file: Option<PathBuf>,
}

/// A running temporary node.
pub(crate) struct TemporaryNode {
    /// The temporary folder, which is deleted afterwards.
    pub(crate) folder: PathBuf,
    /// The node's data folder, within that.
    pub(crate) data: PathBuf,
    /// The address of its gateway.
    pub(crate) http: SocketAddr,
    pub(crate) client: Client,
    /// The only publisher that it trusts.
    pub(super) key: Arc<SigningKey>,
}

/// The outcome of the work on a temporary node.
#[derive(PartialEq, Eq)]
pub(crate) enum Ended {
    Finished,
    Interrupted,
}

impl TemporaryNode {
    /// Starts a node for `wattle VERB`, with further `flags` of `wattle up`. Runs `work` until it ends or a signal
    /// arrives, and then removes the node and stops all builds and tests.
    pub(crate) async fn run(
        verb: &str,
        flags: &[&str],
        values: &NodeValues,
        work: impl AsyncFnOnce(&Self) -> Result<()>,
    ) -> Result<Ended> {
        let mut end = StopSignals::new()?;
        let folder = tempfile::Builder::new()
            .prefix(&format!("wattle-{verb}-"))
            .tempdir()
            .context("can't create a folder for the node")?;
        let key = SigningKey::generate()?;
        let trust = PublisherKey::from_bytes(key.public()).to_string();
        let (data, log) = (folder.path().join("node"), folder.path().join("node.log"));
        let mut process = NodeProcess::start(verb, data, log, |command| {
            command.args(["--dev", "--drain", "1", "--trust", &trust]).args(flags);
            // There is no other app on that node.
            command.args(["--values-for", Readers::EVERYTHING]);
            for (flag, path) in
                [("--values-dir", &values.values_dir), ("--values-file", &values.values_file)]
            {
                command.args(path.iter().flat_map(|path| [flag.as_ref(), path.as_os_str()]));
            }
        })?;
        let _watchdog = Watchdog::start(folder.path(), process.id())?;

        let working = async {
            let node = Self::ready(&mut process, folder.path(), key).await?;
            tokio::select! {
                worked = work(&node) => worked,
                ended = process.unexpected_end() => Err(ended),
            }
        };
        let worked = tokio::select! {
            // Ctrl-C also makes a build fail.
            biased;
            _ = end.next() => Ok(Ended::Interrupted),
            worked = working => worked.map(|()| Ended::Finished),
        };
        wattle_project::stop_commands();
        // A second Ctrl-C does not wait for it.
        let stopped = tokio::select! {
            stopped = process.stop() => stopped,
            _ = end.next() => Ok(()),
        };
        worked.and_then(|ended| stopped.map(|()| ended))
    }

    async fn ready(process: &mut NodeProcess, folder: &Path, key: SigningKey) -> Result<Self> {
        loop {
            let mut nodes = process.nodes().await?.into_iter().flat_map(|reply| reply.nodes);
            if let Some(http) = nodes.find_map(|node| node.http?.parse().ok()) {
                let (folder, data) = (folder.into(), process.data().into());
                return Ok(Self { folder, data, http, client: process.client(), key: key.into() });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
