//! The traffic of a node, and the measurements of `wattle doctor`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::NodeId;
pub use wattle_mesh_core::line::Transport;

/// The traffic of the responding node since it started.
#[derive(Debug, Serialize, Deserialize)]
pub struct TrafficReply {
    /// The time since then, in seconds.
    pub uptime_seconds: u64,
    /// The bytes by peer and kind of traffic. A peer's kinds add up to the size of its IP packets.
    pub peers: BTreeMap<NodeId, BTreeMap<String, TrafficInfo>>,
}

/// Bytes in both directions.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct TrafficInfo {
    /// Bytes sent to the peer.
    pub sent: u64,
    /// Bytes received from the peer.
    pub received: u64,
}

/// The results of the tests that the responding node has just run.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Diagnosis {
    /// The tested peers and join addresses.
    pub peers: Vec<PeerDiagnosis>,
    /// The number of further peers, which were not tested.
    pub untested: usize,
    /// The host names of join addresses.
    pub names: Vec<NameLookup>,
    /// The number of milliseconds by which each connected peer's clock is ahead of this node's.
    pub clock_offsets: BTreeMap<NodeId, i64>,
    /// The bytes that may still be stored on the disk of the data folder, if that is known.
    pub disk_left_bytes: Option<u64>,
    /// Whether the data folder is on a device that dm-crypt encrypts, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_encrypted: Option<bool>,
}

/// The tests of one peer or join address.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct PeerDiagnosis {
    /// The expected node. A join address may name none.
    pub node: Option<NodeId>,
    /// The join address, if it is one.
    pub join: Option<String>,
    /// Whether the node is at one of this node's join addresses.
    #[serde(default)]
    pub is_joined: bool,
    /// Whether it has an open connection, and has responded to a ping on it.
    #[serde(default)]
    pub responds: bool,
    /// One test for each address.
    pub probes: Vec<ProbeInfo>,
    /// The size of the largest IP packet that has got through on its connection, in bytes.
    pub mtu: Option<u16>,
}

/// A handshake at one address.
#[derive(Debug, Serialize, Deserialize)]
pub struct ProbeInfo {
    /// The address, as `HOST:PORT`.
    pub address: String,
    /// The tested transport; `None` if this version does not know it.
    #[serde(deserialize_with = "crate::if_known::field")]
    pub transport: Option<Transport>,
    /// Why it failed; `None` if the expected node responded.
    pub error: Option<String>,
    /// Whether the error names a cause other than a closed port.
    #[serde(default)]
    pub names_cause: bool,
    /// Whether it went through the HTTP proxy.
    pub through_proxy: bool,
    /// The MTU of this machine's route there, in bytes, if that is too small for QUIC.
    pub small_mtu: Option<u32>,
}

/// The resolution of a host name.
#[derive(Debug, Serialize, Deserialize)]
pub struct NameLookup {
    /// The join address that contains it.
    pub join: String,
    /// Why it failed.
    pub error: Option<String>,
}
