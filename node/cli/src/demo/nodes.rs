//! The demo's nodes, each behind a forwarder that can partition it.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use wattle_node_api::{Client, NodesReply};

use super::wire::{Cut, Wire};
use crate::node_process::NodeProcess;

/// A node process with the network in front of it.
pub(super) struct DemoNode {
    pub(super) role: &'static str,
    pub(super) wire: Wire,
    process: NodeProcess,
}

/// The settings that all nodes of the demo share.
pub(super) struct Site {
    pub(super) folder: PathBuf,
    pub(super) mesh_key: PathBuf,
    pub(super) trust: String,
    pub(super) cut: Cut,
}

impl DemoNode {
    /// Starts a node that carries the label `role`.
    pub(super) async fn start(site: &Site, role: &'static str, http: bool) -> Result<Self> {
        // The port must be known before the node starts, since the forwarder sends to it.
        let free = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).context("can't open a UDP port")?;
        let inside = free.local_addr()?;
        drop(free);
        let wire = Wire::to(inside, site.cut.clone()).await?;
        let (data, log) = (site.folder.join(role), site.folder.join(format!("{role}.log")));
        let process = NodeProcess::start(role, data, log, |command| {
            command
                .args(["--no-mdns", "--trust", &site.trust])
                .args(["--label", &format!("role={role}")])
                .args(["--listen", &wire.inside().to_string()])
                .args(["--advertise", &wire.host_services().to_string()])
                .arg("--mesh-key")
                .arg(&site.mesh_key)
                .arg("--host-directory")
                .arg(site.folder.join("host"));
            if http {
                command.args(["--http", "127.0.0.1:0"]);
            }
        })?;
        Ok(Self { role, wire, process })
    }

    pub(super) fn client(&self) -> Client {
        self.process.client()
    }

    pub(super) fn data(&self) -> &Path {
        self.process.data()
    }

    /// The node's view of the mesh; `None` while it is starting.
    pub(super) async fn nodes(&mut self) -> Result<Option<NodesReply>> {
        self.process.nodes().await
    }

    /// The address on which it serves HTTP.
    pub(super) async fn http(&mut self) -> Result<SocketAddr> {
        let nodes = self.nodes().await?.context("the node no longer responds")?;
        let me = nodes.nodes.into_iter().find(|node| node.is_self);
        me.and_then(|me| me.http?.parse().ok()).context("the node has no HTTP gateway")
    }

    /// Asks the node to stop, and waits until it has.
    pub(super) async fn stop(&mut self) -> Result<()> {
        self.process.stop().await
    }

    /// The end of its log.
    pub(super) fn tail(&self) -> String {
        self.process.tail()
    }
}
