//! The demo's nodes, each behind a forwarder that can partition it.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context as _, Result};
use wattle_contracts::id::NodeId;
use wattle_node_api::{Client, MemberStatus, NodeInfo};

use super::wire::{Cut, Wire};
use crate::node_process::NodeProcess;

/// The names of the nodes.
pub(super) const NAMES: [&str; 3] = ["till-1", "till-2", "till-3"];

/// The ports of the nodes. They are below the ephemeral range (ip(7)), from which the system could assign one to another
/// socket while its node starts.
const PORTS: Range<u16> = 30_000..32_768;

/// A node process with the network in front of it.
pub(super) struct DemoNode {
    pub(super) name: &'static str,
    pub(super) wire: Wire,
    process: NodeProcess,
    /// Keeps other programs from the node's port while it is down.
    port: Option<UdpSocket>,
}

/// The settings that all nodes of the demo share.
pub(super) struct Site {
    pub(super) folder: PathBuf,
    pub(super) mesh_key: PathBuf,
    pub(super) trust: String,
    pub(super) cut: Cut,
}

impl DemoNode {
    pub(super) async fn start(site: &Site, name: &'static str) -> Result<Self> {
        // The port must be known before the node starts, since the forwarder sends to it.
        let wire = Wire::to(free_address()?, site.cut.clone()).await?;
        Ok(Self { name, process: spawn(site, name, &wire)?, wire, port: None })
    }

    pub(super) fn client(&self) -> Client {
        self.process.client()
    }

    pub(super) fn data(&self) -> &Path {
        self.process.data()
    }

    /// Whether it is connected to all others. Fails if it has exited.
    pub(super) async fn sees_all(&mut self) -> Result<bool> {
        // A node's labels arrive by gossip, so a connection alone is not enough.
        let is_known = |node: &&NodeInfo| {
            node.is_self
                || (node.status == MemberStatus::Alive && node.connected && !node.labels.is_empty())
        };
        let reply = self.process.nodes().await?;
        Ok(reply.is_some_and(|reply| reply.nodes.iter().filter(is_known).count() == NAMES.len()))
    }

    /// Its id, and the address on which it serves HTTP.
    pub(super) async fn identity(&mut self) -> Result<(NodeId, SocketAddr)> {
        let nodes = self.process.nodes().await?.context("the node no longer responds")?;
        let me = nodes.nodes.into_iter().find(|node| node.is_self);
        me.and_then(|me| Some((me.id, me.http?.parse().ok()?)))
            .context("the node has no HTTP gateway")
    }

    /// Ends it with SIGKILL.
    pub(super) async fn kill(&mut self) -> Result<()> {
        self.process.kill().await?;
        self.port = UdpSocket::bind(self.wire.inside()).ok();
        Ok(())
    }

    /// Starts it again on the same data.
    pub(super) fn restart(&mut self, site: &Site) -> Result<()> {
        drop(self.port.take());
        self.process = spawn(site, self.name, &self.wire)?;
        Ok(())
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

/// A free address that no earlier call has returned: the node that got that one may not listen yet.
fn free_address() -> Result<SocketAddr> {
    static TRIED: AtomicUsize = AtomicUsize::new(0);
    // Two demos at once begin at different ports.
    let offset = (std::process::id() as usize).wrapping_mul(NAMES.len());
    let next = || PORTS.cycle().nth((offset % PORTS.len()) + TRIED.fetch_add(1, Ordering::Relaxed));

    let mut candidates = std::iter::from_fn(next).take(PORTS.len());
    let socket = candidates.find_map(|port| UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok());
    Ok(socket.context("can't open a UDP port on this machine")?.local_addr()?)
}

fn spawn(site: &Site, name: &str, wire: &Wire) -> Result<NodeProcess> {
    let (data, log) = (site.folder.join(name), site.folder.join(format!("{name}.log")));
    NodeProcess::start(name, data, log, |command| {
        command
            .args(["--no-mdns", "--no-tcp", "--trust", &site.trust, "--http", "127.0.0.1:0"])
            .args(["--label", &format!("name={name}")])
            .args(["--listen", &wire.inside().to_string()])
            .args(["--advertise", &wire.host_services().to_string()])
            .arg("--mesh-key")
            .arg(&site.mesh_key)
            .arg("--host-directory")
            .arg(site.folder.join("host"));
    })
}
