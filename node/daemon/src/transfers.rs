//! Gathers the progress of transfers from the nodes that may have one. They are queried only while somebody asks, so
//! progress adds nothing to gossip or records.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{Digest, NodeId};
use wattle_contracts::record::App;
use wattle_contracts::wire::{self, RELEASE_0_3, WireError};
use wattle_mesh_core::desired_state::artifacts_of;
use wattle_mesh_core::routing::carries;
use wattle_mesh_net::{Mesh, NodeStatus, NodeView, Reply, TransferKey, View};
use wattle_node_api::{AppInfo, StoreMode, TransferInfo, TransfersReply, UpgradeReply};
use wattle_node_base::rpc::{self, NodeClient, Protocol};

/// Timeout of the query, on a short line.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of nodes that are queried at once, and of the transfers that one reports.
const MAX_NODES: usize = 32;
const MAX_REPORTS: usize = 256;

/// The transfers that somebody asks for.
#[derive(Default)]
pub(crate) struct TransferSearch {
    /// The name of each file.
    files: BTreeMap<Digest, String>,
    /// For each store, whether the receiver reports its transfers, and not the sender.
    stores: BTreeMap<String, bool>,
    /// The nodes to query, most likely first.
    nodes: Vec<NodeId>,
}

/// Asks a node for its transfers. Any member may, like a viewer.
#[derive(Serialize)]
struct ListTransfers;

impl rpc::Request for ListTransfers {
    const PROTOCOL: Protocol = Protocol::Transfers;
    type Response = Vec<Report>;

    fn decode(response: Bytes) -> Result<Vec<Report>, WireError> {
        wire::decode(&response)
    }
}

/// A transfer, as one of its ends reports it.
#[derive(Serialize, Deserialize)]
struct Report {
    subject: Subject,
    peer: NodeId,
    done: u64,
    total: u64,
    rate: u64,
    seconds_left: Option<u64>,
    is_arriving: bool,
}

#[derive(Serialize, Deserialize)]
enum Subject {
    File(Digest),
    Store(String),
}

impl TransferSearch {
    /// The files and stores of `app`, at all sites or at `site`.
    pub(crate) fn of_app(app: &App, info: &AppInfo, view: &View, site: Option<&str>) -> Self {
        let mut files = BTreeMap::new();
        for (name, spec) in &app.components {
            files.extend(
                spec.artifacts().map(|(digest, _)| (digest, format!("{}/{name}", app.name))),
            );
        }
        let others: Vec<Digest> = artifacts_of(app).filter(|it| !files.contains_key(it)).collect();
        files.extend(others.iter().map(|digest| (*digest, app.name.to_string())));
        let stores = info.providers.iter().filter(|one| one.is_store);
        let stores =
            stores.map(|one| (one.id.to_string(), one.replication == Some(StoreMode::EachSide)));

        let mut nodes: Vec<NodeId> = Vec::new();
        for one in &info.components {
            let running: BTreeSet<&NodeId> = one.running.iter().collect();
            nodes.extend(
                one.placed.iter().filter(|node| !running.contains(node)).chain(&one.outdated),
            );
        }
        // One node of a cell fetches a file for the others.
        let cells: BTreeSet<_> =
            nodes.iter().filter_map(|node| Some(&view.node(*node)?.cell)).collect();
        let may_fetch = |node: &&NodeView| {
            let lacks = |digest: &Digest| !node.runs.artifacts.contains(digest);
            (cells.contains(&node.cell) && files.keys().any(lacks))
                || (others.iter().any(lacks)
                    && info.providers.iter().any(|one| carries(&node.about.labels, &one.on)))
        };
        let sites = || info.health.iter().flat_map(|health| &health.sites);
        let holders = || info.providers.iter().flat_map(|one| one.home.iter().chain(&one.replicas));
        nodes.extend(holders().take(MAX_NODES / 2));
        // A replica is not listed before it serves.
        for store in
            info.providers.iter().filter(|one| one.replication == Some(StoreMode::EachSide))
        {
            let eligible = view.alive().filter(|node| carries(&node.about.labels, &store.on));
            nodes
                .extend(eligible.map(|node| node.id).filter(|node| !store.replicas.contains(node)));
        }
        nodes.extend(holders());
        nodes.extend(view.alive().filter(may_fetch).map(|node| node.id));
        nodes.extend(sites().flat_map(|site| site.stores.values()));
        if let Some((label, name)) = site.map(|site| site.split_once('=').unwrap_or_default()) {
            let site = sites()
                .find(|it| it.label.as_deref() == Some(label) && it.name.as_deref() == Some(name));
            nodes.retain(|node| site.is_some_and(|site| site.nodes.contains(node)));
        }
        Self { files, stores: stores.collect(), nodes }
    }

    /// The programs of the declared upgrade.
    pub(crate) fn of_upgrade(reply: &UpgradeReply) -> Self {
        let Some(upgrade) = reply.upgrade.as_ref().map(|it| &it.release) else {
            return Self::default();
        };
        let files = upgrade
            .programs
            .values()
            .map(|file| (file.digest, format!("Wattle {}", upgrade.version)));
        let nodes =
            reply.nodes.iter().filter(|it| upgrade.covers(&it.cell) && !it.state.is_final());
        Self {
            files: files.collect(),
            stores: BTreeMap::new(),
            nodes: nodes.map(|it| it.node).collect(),
        }
    }

    /// Queries the nodes.
    pub(crate) async fn run(mut self, mesh: &Mesh) -> TransfersReply {
        let (view, me) = (mesh.view(), mesh.node_id());
        let mut seen = BTreeSet::from([me]);
        let answers =
            |node: &NodeView| node.status == NodeStatus::Alive && node.reads >= RELEASE_0_3;
        self.nodes.retain(|node| seen.insert(*node) && view.node(*node).is_some_and(answers));
        let mut unknown_nodes = self.nodes.len().saturating_sub(MAX_NODES);
        self.nodes.truncate(MAX_NODES);
        let nodes = std::mem::take(&mut self.nodes);
        let replies = NodeClient::new(mesh).call_many(nodes, &ListTransfers, TIMEOUT).await;
        let mut transfers = Vec::new();
        for (node, reports) in replies.into_iter().chain([(me, Ok(reports(mesh)))]) {
            unknown_nodes += usize::from(reports.is_err());
            let reports = reports.unwrap_or_default().into_iter().take(MAX_REPORTS);
            transfers.extend(reports.filter_map(|report| self.describe(node, report)));
        }
        transfers.sort_by_key(|one| Reverse(one.seconds_left.unwrap_or(u64::MAX)));
        TransfersReply { transfers, unknown_nodes }
    }

    fn describe(&self, node: NodeId, report: Report) -> Option<TransferInfo> {
        let (is_receiver, name, digest) = match report.subject {
            Subject::File(digest) => (true, self.files.get(&digest)?.clone(), Some(digest)),
            Subject::Store(store) => (*self.stores.get(&store)?, store, None),
        };
        let (from, to) = if is_receiver { (report.peer, node) } else { (node, report.peer) };
        Some(TransferInfo {
            name,
            digest,
            from,
            to,
            done_bytes: report.done,
            // A store may grow meanwhile.
            total_bytes: Some(report.total).filter(|total| *total >= report.done.max(1)),
            bytes_per_second: report.rate,
            seconds_left: report.seconds_left,
            is_arriving: report.is_arriving,
        })
    }
}

/// Answers the query of another node.
pub(crate) fn serve(mesh: &Mesh) -> Result<Reply, CallError> {
    wire::encode(&reports(mesh)).map(Reply::new).map_err(internal)
}

fn reports(mesh: &Mesh) -> Vec<Report> {
    // Every small merge is a transfer without bytes until it ends.
    let begun = mesh.transfers().into_iter().filter(|one| one.done > 0 || one.total > 0);
    let reports = begun.take(MAX_REPORTS).map(|one| Report {
        seconds_left: one.time_left().map(|left| left.as_secs()),
        is_arriving: one.is_arriving(),
        subject: match one.what {
            TransferKey::Artifact(digest) => Subject::File(digest),
            TransferKey::Store(store) => Subject::Store(store),
        },
        peer: one.peer,
        done: one.done,
        total: one.total,
        rate: one.rate,
    });
    reports.collect()
}

fn internal(error: impl std::fmt::Display) -> CallError {
    CallError::new(ErrorKind::Internal, error.to_string())
}
