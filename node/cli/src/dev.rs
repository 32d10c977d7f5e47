//! `wattle dev`.

mod alone;
mod session;
mod sources;
mod watch;

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use tokio::signal::unix::{SignalKind, signal};
use wattle_contracts::id::PublisherKey;
use wattle_contracts::key::SigningKey;
use wattle_node_api::Client;
use wattle_node_daemon::Readers;
use wattle_project::Project;

use self::session::Session;
use crate::node_process::NodeProcess;

/// Build a project's app, serve it on a temporary node, and reload it after each edit. Ctrl-C stops everything.
#[derive(Args)]
pub(super) struct Dev {
    /// The project, or a folder in it.
    #[arg(value_name = "FOLDER", default_value = ".")]
    folder: PathBuf,
    /// Serve the app on this address. Default: the first free local port from 8080.
    #[arg(long, value_name = "IP:PORT")]
    http: Option<SocketAddr>,
    /// A folder with the node values that the manifest reads (`from_node`), one file for each.
    #[arg(long, value_name = "FOLDER")]
    values_dir: Option<PathBuf>,
    /// A file with node values, one NAME=VALUE per line. Environment variables named WATTLE_VALUE_NAME need no flag.
    #[arg(long, value_name = "FILE")]
    values_file: Option<PathBuf>,
}

/// The ports that are tried without `--http`.
const PORTS: std::ops::Range<u16> = 8080..8180;

/// Interval between two checks whether the node is up.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Dev {
    pub(super) async fn run(self) -> Result<()> {
        let mut end = Signals::new()?;
        let project = Project::find(&self.folder)?;
        let http = self.address()?;
        let folder = tempfile::Builder::new()
            .prefix("wattle-dev-")
            .tempdir()
            .context("can't create a folder for the node")?;
        let key = SigningKey::generate()?;
        let trust = PublisherKey::from_bytes(key.public()).to_string();
        let (data, log) = (folder.path().join("node"), folder.path().join("node.log"));
        let mut node = NodeProcess::start("dev", data, log, |command| {
            command.args(["--dev", "--drain", "1", "--trust", &trust]);
            command.args(["--http", &http.to_string()]);
            // There is no other app on that node.
            command.args(["--values-for", Readers::EVERYTHING]);
            for (flag, path) in
                [("--values-dir", &self.values_dir), ("--values-file", &self.values_file)]
            {
                command.args(path.iter().flat_map(|path| [flag.as_ref(), path.as_os_str()]));
            }
        })?;
        let worked = tokio::select! {
            worked = work(&mut node, &project, key, http) => worked,
            () = end.next() => Ok(()),
        };
        wattle_project::stop_builds();
        // A second Ctrl-C does not wait for it.
        let stopped = tokio::select! {
            stopped = node.stop() => stopped,
            () = end.next() => Ok(()),
        };
        worked.and(stopped)
    }

    /// The address at which to serve the app. It is free now.
    fn address(&self) -> Result<SocketAddr> {
        if let Some(address) = self.http {
            TcpListener::bind(address).with_context(|| {
                format!("can't serve HTTP on {address}; choose another address with --http")
            })?;
            return Ok(address);
        }
        let free = PORTS.map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        let free = free.into_iter().find(|address| TcpListener::bind(address).is_ok());
        free.with_context(|| {
            format!(
                "no port from {} to {} is free; choose one with --http",
                PORTS.start,
                PORTS.end - 1
            )
        })
    }
}

/// Runs until the node exits, or the first build can't be started at all.
async fn work(
    node: &mut NodeProcess,
    project: &Project,
    key: SigningKey,
    http: SocketAddr,
) -> Result<()> {
    while node.nodes().await?.is_none() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let (client, data): (Client, PathBuf) = (node.client(), node.data().to_path_buf());
    let mut session = Session::new(project, key, client, http, data);
    tokio::select! {
        ended = session.run() => ended,
        ended = node.unexpected_end() => Err(ended),
    }
}

/// The signals that stop the process: Ctrl-C, termination by a supervisor, and a closed terminal.
struct Signals([tokio::signal::unix::Signal; 3]);

impl Signals {
    fn new() -> std::io::Result<Self> {
        Ok(Self([
            signal(SignalKind::interrupt())?,
            signal(SignalKind::terminate())?,
            signal(SignalKind::hangup())?,
        ]))
    }

    async fn next(&mut self) {
        let [interrupt, terminate, hangup] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    }
}
