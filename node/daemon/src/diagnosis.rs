//! The tests that a node runs for `wattle doctor`.

mod disk_encryption;

use futures::future::join_all;
use wattle_contracts::id::NodeId;
use wattle_contracts::record::OfflineSite;
use wattle_mesh_net::{DialFailure, JoinTarget, Mesh, NodeStatus, NodeView, View};
use wattle_node_api::{Diagnosis, NameLookup, PeerDiagnosis, ProbeInfo, Transport};
use wattle_node_local::data_dir::DataDir;
use wattle_node_storage::state::Reserve;

/// Maximum number of peers that are tested. All tests run at once, and each costs about 10 kB.
const MAX_PEERS: usize = 32;

/// Maximum number of addresses that are tested per peer and transport.
const MAX_ADDRESSES: usize = 3;

/// Tests the join addresses, the peers, the clocks and the disk.
pub(crate) async fn diagnose(mesh: &Mesh, data_dir: &DataDir) -> Diagnosis {
    let view = mesh.view();
    let mut peers = peers(&view, mesh.node_id());
    let untested = peers.split_off(peers.len().min(MAX_PEERS)).len();
    let joins = if is_offline(mesh, &view) { &[] } else { mesh.join_targets() };
    let is_at = |join: &JoinTarget, peer: &NodeView| peer.addresses.iter().any(|at| join.is_at(at));
    let is_joined = |peer: &NodeView| joins.iter().any(|join| is_at(join, peer));
    let at_peers = join_all(peers.iter().map(|peer| test_peer(mesh, peer, is_joined(peer))));
    let others = joins.iter().filter(|join| !peers.iter().any(|peer| is_at(join, peer)));
    let at_joins = join_all(others.map(|join| test_join(mesh, join)));
    let names = join_all(joins.iter().filter(|join| join.is_name()).map(|join| async {
        let error = join.look_up().await.err().map(|error| error.to_string());
        NameLookup { join: join.host_and_port(), error }
    }));
    let (mut peers, at_joins, names) = tokio::join!(at_peers, at_joins, names);
    for join in at_joins {
        // An invitation has one join address for each transport.
        match peers.iter_mut().find(|other| other.join == join.join) {
            Some(other) => other.probes.extend(join.probes),
            None => peers.push(join),
        }
    }
    Diagnosis {
        peers,
        untested,
        names,
        clock_offsets: mesh.clock_offsets().await,
        disk_left_bytes: Reserve::of(data_dir.root()).left(),
        disk_encrypted: disk_encryption::of_data_folder(data_dir),
    }
}

/// The nodes to which this one has or needs a connection, the missing ones first.
fn peers(view: &View, me: NodeId) -> Vec<&NodeView> {
    let cell = view.node(me).map(|own| &own.cell);
    let is_peer = |node: &&NodeView| {
        let is_needed = Some(&node.cell) == cell || node.status != NodeStatus::Alive;
        node.connected || (is_needed && node.status != NodeStatus::Left && !view.is_offline(node))
    };
    let mut peers: Vec<&NodeView> = view.others().filter(is_peer).collect();
    peers.sort_by_key(|node| (node.connected, node.transport != Some(Transport::Tcp), &node.name));
    peers
}

/// Whether this node is at an offline site, from which no packet may leave.
fn is_offline(mesh: &Mesh, view: &View) -> bool {
    let own = view.node(mesh.node_id()).map(|own| OfflineSite::key(&own.cell));
    own.is_some_and(|key| mesh.records().get(&key).and_then(OfflineSite::of).is_some())
}

async fn test_peer(mesh: &Mesh, peer: &NodeView, is_joined: bool) -> PeerDiagnosis {
    let targets = peer.addresses.iter().filter_map(|address| address.to_string().parse().ok());
    let targets: Vec<JoinTarget> = targets.collect();
    let probes = [Transport::Quic, Transport::Tcp].into_iter().flat_map(|transport| {
        let targets = targets.iter().filter(move |target| target.transport() == Some(transport));
        targets.take(MAX_ADDRESSES).map(move |target| probe(mesh, target, transport, Some(peer.id)))
    });
    let probes = join_all(probes.collect::<Vec<_>>());
    let (probes, responds) = tokio::join!(probes, mesh.responds(peer.id));
    let mtu = mesh.mtu(peer.id);
    PeerDiagnosis { node: Some(peer.id), join: None, is_joined, responds, probes, mtu }
}

async fn test_join(mesh: &Mesh, join: &JoinTarget) -> PeerDiagnosis {
    let transports =
        join.transport().map_or(vec![Transport::Quic, Transport::Tcp], |one| vec![one]);
    let probes = transports.into_iter().map(|transport| probe(mesh, join, transport, join.node()));
    let probes = join_all(probes.collect::<Vec<_>>()).await;
    let (node, join) = (join.node(), Some(join.host_and_port()));
    PeerDiagnosis { node, join, probes, ..PeerDiagnosis::default() }
}

async fn probe(
    mesh: &Mesh,
    target: &JoinTarget,
    transport: Transport,
    expected: Option<NodeId>,
) -> ProbeInfo {
    let outcome = mesh.probe(&target.multiaddr(transport).to_string()).await;
    let error = match &outcome {
        Ok(found) if expected.is_some_and(|node| mesh.present(node) != found.node) => {
            Some(format!("another node responds there: {}", found.node))
        }
        Ok(_) => None,
        Err(failure) => Some(failure.to_string()),
    };
    ProbeInfo {
        address: target.host_and_port(),
        transport: Some(transport),
        small_mtu: target.mtu_below_quic().filter(|_| transport == Transport::Quic),
        names_cause: outcome.as_ref().is_err_and(names_cause),
        through_proxy: outcome.is_ok_and(|found| found.through_proxy),
        error,
    }
}

fn names_cause(failure: &DialFailure) -> bool {
    failure.is_misconfiguration()
        || matches!(failure, DialFailure::Name { .. } | DialFailure::Silent | DialFailure::Closed)
}
