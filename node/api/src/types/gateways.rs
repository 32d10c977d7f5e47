//! The address and the certificate of a site, and the root that signs it.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::NodeId;
use wattle_contracts::record::HttpsRoot;
use wattle_mesh_core::gateways::RootHistory;

use crate::Names;

/// The name of the question that a node answers with its [`GatewayInfo`].
pub const GATEWAY_QUESTION: &str = "gateway";

/// The path at which every gateway tells whether it is ready.
pub const READY_PATH: &str = "/.well-known/wattle/ready";

/// The path at which every gateway offers the mesh's HTTPS root.
pub const ROOT_PATH: &str = "/.well-known/wattle/root.crt";

/// The part that one node has in its site's URLs.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct GatewayInfo {
    /// Its endpoints.
    pub endpoints: Vec<EndpointInfo>,
    /// The end of the validity of the site's intermediate certificate, in Unix milliseconds.
    pub certified_until: Option<u64>,
    /// The reasons why it can't serve at an address, each with its remedy.
    pub address_problems: Vec<String>,
    /// The same for certificates.
    pub certificate_problems: Vec<String>,
}

/// One address and port of a gateway.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct EndpointInfo {
    /// The URLs that devices use.
    pub urls: Vec<String>,
    /// The floating address, if there is one.
    pub address: Option<Ipv4Addr>,
    /// Whether this machine has that address now.
    pub is_held: bool,
    /// The reason why the node can't serve every request there; `None` if it is ready.
    pub not_ready: Option<String>,
}

/// The request to `POST /v1/floating-addresses`, in which `wattle node keep-address` reports to its node.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct KeeperReport {
    /// The reasons why it does not keep an address.
    pub problems: Vec<String>,
}

/// The response.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct FloatingAddresses {
    /// The addresses that this machine may hold, each with whether the node is ready for it.
    pub addresses: BTreeMap<Ipv4Addr, bool>,
}

/// The response to `GET /v1/https-root`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct HttpsRootReply {
    /// The root, if the mesh has one.
    pub root: Option<HttpsRoot>,
    /// The roots that it has had.
    pub history: RootHistory,
    /// The members that have its key, and may use it.
    pub issuers: Vec<NodeId>,
    /// The machines of the node's own site, to which a root's key is sealed.
    pub recipients: Vec<NodeId>,
    /// The names of these nodes.
    pub names: Names,
}
