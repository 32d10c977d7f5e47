//! The nodes of a mesh, their counters, and the effects of their failure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{AppName, CellName, ComponentId, Labels, NodeId, SiteName};
use wattle_contracts::record::OfflineSite;
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_core::line;
use wattle_mesh_core::roster::SiteTitles;

use crate::{MemberStatus, Names, Reachability, Transport};

/// The responding node and all nodes that it knows.
#[derive(Debug, Serialize, Deserialize)]
pub struct NodesReply {
    /// The id of the mesh.
    pub mesh: String,
    /// Every member that is not revoked, including those that have left or are locked out.
    pub nodes: Vec<NodeInfo>,
    /// The cases in which another node sees a third one differently than the responding node.
    pub differs: Vec<Difference>,
    /// Whether the responding node is in a leaf, and so knows only its own cell and the hubs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
    /// The other cells that are known to be leaves.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub leaves: BTreeSet<CellName>,
    /// The closed sites that still have members.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub closed_sites: BTreeSet<CellName>,
    /// The nodes that still run at their old site, each with the one that an admin has moved it to.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub moving: BTreeMap<NodeId, CellName>,
    /// The nodes that may renew certificates.
    pub renewers: Vec<NodeId>,
    /// The nodes whose right to that ends soon or has ended, each with the time, in milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub ending_renewers: BTreeMap<NodeId, u64>,
    /// The error of the responding node's clock, if it is wrong.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_off: Option<String>,
    /// Whether the responding node has the record of its own revocation.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub revoked: bool,
    /// The peers that refuse to admit the responding node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused_by: Vec<RefusalInfo>,
    /// The round trip to the last node that responded to a dial, which is known before admission.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handshake_rtt_millis: Option<u64>,
    /// The failed TCP dials of the responding node that explain a missing connection.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed_dials: Vec<FailedDialInfo>,
    /// The other cells that consist of two parts which don't reach each other, with a node of each part.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub split_cells: BTreeMap<CellName, [NodeId; 2]>,
    /// The cells that are declared offline.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub offline_sites: BTreeMap<CellName, OfflineSite>,
    /// The recorded names of sites, by id.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub site_names: BTreeMap<CellName, SiteName>,
    /// Warnings about slow links within the responding node's cell and about costly metered links.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub link_warnings: Vec<LinkWarning>,
    /// The apps that wait on the responding node for the records of its site.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub withheld_apps: Vec<AppName>,
    /// Whether it refuses shared secrets for the same reason.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub withholds_secrets: bool,
    /// The absent members that may have those records, if it is at the only central site.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub awaited_members: Vec<NodeId>,
}

/// A link that is slow, or carries more than it needs to.
#[derive(Debug, Serialize, Deserialize)]
pub struct LinkWarning {
    /// The observation.
    pub text: String,
    /// The advice.
    pub remedy: String,
}

impl NodesReply {
    /// A sentence for operators, if the responding node does not know all sites.
    pub fn partial_note(&self) -> Option<&'static str> {
        let own = self.nodes.iter().find(|node| node.is_self);
        let is_offline = own.is_some_and(|own| self.offline_sites.contains_key(&own.cell));
        (self.partial && !is_offline).then_some(
            "this node sees only its own site and the central ones; for the other sites, run this \
             command at a central site, such as the office",
        )
    }

    /// Whether the records or a member say that the responding node was revoked.
    pub fn is_told_revoked(&self) -> bool {
        let mut refusals = self.refused_by.iter();
        self.revoked
            || refusals.any(|one| !one.other_mesh && Reason::NodeRevoked.matches(&one.reason))
    }

    /// The timeout of one exchange with the most distant of the live nodes, which is `base` on a local network.
    pub fn timeout(&self, base: Duration) -> Duration {
        line::timeout(base, self.longest_round_trip())
    }

    /// The longest round trip to a live node.
    pub fn longest_round_trip(&self) -> Duration {
        let live = self.nodes.iter().filter(|node| node.status == MemberStatus::Alive);
        Duration::from_micros(live.filter_map(|node| node.rtt_micros).max().unwrap_or_default())
    }

    /// The name of the site with this id.
    pub fn site_title<'a>(&'a self, id: &'a CellName) -> &'a str {
        self.site_names.get(id).map_or(id.as_str(), SiteName::as_str)
    }

    /// The names of the sites.
    pub fn site_titles(&self) -> SiteTitles {
        self.site_names.clone().into_iter().collect()
    }

    /// The names of the nodes.
    pub fn names(&self) -> Names {
        self.nodes.iter().filter_map(|node| Some((node.id, node.name.clone()?))).collect()
    }
}

/// A peer's refusal to admit the responding node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RefusalInfo {
    /// The peer.
    pub node: NodeId,
    /// The multiaddr at which it was dialled, if it was.
    pub address: Option<String>,
    /// Whether it is of another mesh.
    pub other_mesh: bool,
    /// The reason that the peer gave.
    pub reason: String,
}

/// The latest failure to connect to a TCP address.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FailedDialInfo {
    /// The address, as `HOST:PORT`.
    pub address: String,
    /// The cause, and what to do.
    pub reason: String,
    /// Whether a setting is wrong, here or on the way, so that retrying is unlikely to help.
    pub misconfigured: bool,
}

/// The validity of a node's certificate.
#[derive(Debug, Serialize, Deserialize)]
pub struct CertificateInfo {
    /// The expiry of the certificate, in milliseconds since the Unix epoch.
    pub until: u64,
    /// The node that renewed it last.
    pub renewed_by: Option<NodeId>,
    /// Whether it expires soon, and should have been renewed.
    pub late: bool,
    /// Whether it has expired, by the responding node's clock.
    #[serde(default)]
    pub expired: bool,
}

/// A disagreement of two nodes about the reachability of a third.
#[derive(Debug, Serialize, Deserialize)]
pub struct Difference {
    /// The node that disagrees.
    pub by: NodeId,
    /// The node that they disagree about.
    pub of: NodeId,
    /// The view of the responding node.
    pub here: Reachability,
    /// The view of the other node.
    pub there: Reachability,
}

/// One node, as the responding node sees it.
#[derive(Debug, Serialize, Deserialize)]
pub struct NodeInfo {
    /// The id, which is the node's public key.
    pub id: NodeId,
    /// Its name, which need not be unique. Nodes of version 0.1 have none.
    #[serde(default)]
    pub name: Option<String>,
    /// Whether it is the responding node.
    #[serde(rename = "self")]
    pub is_self: bool,
    /// The cell that it is in.
    pub cell: CellName,
    /// Whether it is in another cell than the responding node, and known from that cell's summary.
    #[serde(rename = "told")]
    pub from_summary: bool,
    /// Whether it is a bridge of its cell.
    #[serde(rename = "ambassador")]
    pub bridge: bool,
    /// Its membership status.
    #[serde(rename = "standing")]
    pub status: MemberStatus,
    /// The time of the last contact, in milliseconds since the Unix epoch, if it is not alive and that is known.
    #[serde(default)]
    pub last_contact: Option<u64>,
    /// Whether the responding node has a connection to it.
    pub connected: bool,
    /// The transport of that connection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "crate::if_known::field")]
    pub transport: Option<Transport>,
    /// Whether that connection is metered.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub metered: bool,
    /// The node that relays calls to it, if it is not reached directly.
    pub via: Option<NodeId>,
    /// Whether its packets arrive, but it does not receive the replies.
    pub one_way: bool,
    /// Whether another node runs with the same key.
    #[serde(default)]
    pub duplicate_key: bool,
    /// Whether it was started with `--metered`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub metered_link: bool,
    /// Whether it is in the responding node's cell, but behind a slow link.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub slow_link: bool,
    /// The stores in which it has found damage.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub damaged: Vec<ComponentId>,
    /// The conditions that it has noticed about itself, such as `disk-low`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<String>,
    /// Its own report of how it reaches the other nodes.
    pub sees: BTreeMap<NodeId, Reachability>,
    /// The measured round trip, in microseconds.
    pub rtt_micros: Option<u64>,
    /// The addresses at which it can be dialled.
    pub addresses: Vec<String>,
    /// The mechanism by which the responding node discovered it.
    pub found_by: String,
    /// The labels by which components and providers select it.
    pub labels: Labels,
    /// Its release of Wattle.
    pub version: String,
    /// The newest version of the peer protocol that it reads. Nodes of version 0.1 don't report it.
    #[serde(default)]
    pub reads: Option<u16>,
    /// The address of its HTTP server.
    pub http: Option<String>,
    /// The components and providers that it serves.
    pub runs: Vec<ComponentId>,
    /// The number of calls in progress.
    pub busy: u32,
    /// Resident memory, in bytes.
    pub memory_bytes: u64,
    /// Its certificate, if that is known and expires.
    #[serde(rename = "paper")]
    pub certificate: Option<CertificateInfo>,
}

impl NodeInfo {
    /// The value of [`Self::found_by`] for a member that the responding node knows only from the roster.
    pub const FOUND_BY_ROSTER: &str = "roster";

    /// Whether the responding node has no news of it, such as its release or its components.
    pub fn is_only_on_roster(&self) -> bool {
        self.found_by == Self::FOUND_BY_ROSTER
    }
}

/// The effects of machine failures on the apps.
#[derive(Debug, Serialize, Deserialize)]
pub struct SurviveReply {
    /// A summary in one sentence.
    pub summary: String,
    /// The number of machines.
    pub machines: usize,
    /// The losses that exist already.
    pub missing: Vec<Loss>,
    /// The losses if one machine fails, followed by those if two fail at once.
    pub failures: Vec<FailureInfo>,
    /// The effects of losing the line of each cell, or of the site that was asked for. Alike sites share an entry.
    #[serde(default)]
    pub cuts: Vec<CutInfo>,
    /// The names of the nodes.
    pub names: Names,
}

/// The effects of a partition between a site and the rest of the mesh.
#[derive(Debug, Serialize, Deserialize)]
pub struct CutInfo {
    /// The sites, each of which has these effects if it alone loses its line.
    pub sites: Vec<String>,
    /// The effects at the site.
    pub inside: CutSideInfo,
    /// The effects on all other nodes.
    pub outside: CutSideInfo,
}

/// The effects of a partition on one of its sides.
#[derive(Debug, Serialize, Deserialize)]
pub struct CutSideInfo {
    /// The components that run there, and have all that they need.
    pub goes_on: Vec<ComponentId>,
    /// The components that run there, each with a dependency that is on the other side.
    pub stops: BTreeMap<ComponentId, ComponentId>,
    /// The shared components that can only run on the other side.
    pub out_of_reach: Vec<ComponentId>,
    /// The subjects whose durable messages wait there, by subscriber.
    pub waiting: BTreeMap<ComponentId, Vec<String>>,
}

/// The effect of a simultaneous failure of some nodes.
#[derive(Debug, Serialize, Deserialize)]
pub struct FailureInfo {
    /// The nodes that fail.
    pub nodes: Vec<NodeId>,
    /// The resulting losses.
    pub breaks: Vec<Loss>,
}

/// Something that an app needs and lacks, or would lack after a failure.
#[derive(Debug, Serialize, Deserialize)]
pub struct Loss {
    /// `store`, `component`, `files` (those of a component), `provider` or `http`.
    pub kind: String,
    /// The component or provider; for `http`, the app.
    pub of: String,
    /// The site that has the loss, unless all sites share it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<String>,
    /// The explanation for operators.
    pub why: String,
}

/// The response to `POST /v1/leave`. The node then finishes its calls, notifies its peers and exits.
#[derive(Debug, Serialize, Deserialize)]
pub struct LeaveReply {
    /// The node that leaves.
    pub node: NodeId,
}

/// The counters of a node since it started.
#[derive(Debug, Serialize, Deserialize)]
pub struct MetricsReply {
    /// The time since the node started.
    pub uptime_seconds: u64,
    /// Its resident memory.
    pub memory_bytes: u64,
    /// The name of the allocation strategy for component instances.
    pub allocator: String,
    /// The counters, by name.
    pub counters: BTreeMap<String, u64>,
}
