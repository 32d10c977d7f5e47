//! `wattle dev`.

mod alone;
mod session;
mod sources;
mod temporary_node;
mod watch;
mod watchdog;

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::Args;
use wattle_project::Project;

pub(super) use self::session::Session;
pub(super) use self::temporary_node::{Ended, NodeValues, TemporaryNode};
pub(super) use self::watchdog::CleanUp;

/// Build a project's app, serve it on a temporary node, and reload it after each edit. Ctrl-C stops everything.
#[derive(Args)]
pub(super) struct Dev {
    /// The project, or a folder in it.
    #[arg(value_name = "FOLDER", default_value = ".")]
    folder: PathBuf,
    /// Serve the app on this address. Default: the first free local port from 8080.
    #[arg(long, value_name = "IP:PORT")]
    http: Option<SocketAddr>,
    #[command(flatten)]
    values: NodeValues,
}

/// The ports that are tried without `--http`.
const PORTS: std::ops::Range<u16> = 8080..8180;

impl Dev {
    pub(super) async fn run(self) -> Result<()> {
        let project = Project::find(&self.folder)?;
        let http = self.address()?.to_string();
        let work = async |node: &TemporaryNode| Session::new(&project, node).run().await;
        TemporaryNode::run("dev", &["--http", &http], &self.values, work).await.map(drop)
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
