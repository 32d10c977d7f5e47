//! Completes the nodes of the view from the roster, so that every member is listed until its revocation.

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::RecordKey;
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::roster::{ClosedSites, RosterMember};
use wattle_mesh_net::{Mesh, View};
use wattle_node_api::{MemberStatus, NodeInfo, NodesReply};

use super::describe::{describe, describe_certificate};

/// Time after its admission in which a member that has not described itself is still joining.
const JOINING_TIME: Duration = Duration::from_secs(30);

/// Adds the members that `view` lacks to `reply`, and what the roster knows of the others.
pub(super) fn complete(
    reply: &mut NodesReply,
    mesh: &Mesh,
    view: &View,
    closed: &ClosedSites,
    now: UnixMillis,
) {
    let rights = mesh.rights();
    let departed = view.departed.values();
    let certificate = |node| describe_certificate(mesh, node, now);
    reply.nodes.extend(departed.map(|it| describe(it, &BTreeMap::new(), certificate(it.id))));

    let is_listed = |node: NodeId| view.node(node).is_some() || view.departed.contains_key(&node);
    let is_silent = |node: &NodeInfo| {
        !node.from_summary && node.version.is_empty() && node.status != MemberStatus::Alive
    };
    // The roster reads all records, and usually adds nothing.
    if rights.roster().any(|node| !is_listed(node)) || reply.nodes.iter().any(is_silent) {
        let roster = mesh.roster();
        for node in reply.nodes.iter_mut().filter(|node| is_silent(node)) {
            if let Some(member) = roster.member(node.id).filter(|member| member.is_described()) {
                node.name = node.name.take().or_else(|| member.name.clone());
                node.labels = member.labels();
                node.cell = member.site();
            }
        }

        let missing = roster.members().filter(|(node, member)| {
            !is_listed(*node)
                && (member.name.is_some() || !is_joining(mesh, *node, now))
                && (!view.is_partial
                    || (member.is_described() && is_in_sight(view, &member.site())))
        });
        reply.nodes.extend(missing.map(|(node, member)| absent(mesh, view, node, member, now)));
    }

    // A leaf hears no more of a neighbour that has moved to another leaf.
    reply.nodes.retain(|node| {
        !view.is_partial
            || node.status == MemberStatus::Alive
            || rights.binding(node.id).is_none()
            || is_in_sight(view, &node.cell)
    });
    reply.nodes.sort_by_key(|node| node.id);

    for node in &mut reply.nodes {
        if closed.contains(&node.cell) {
            reply.closed_sites.insert(node.cell.clone());
            node.certificate = None;
            if node.status != MemberStatus::Alive {
                node.status = MemberStatus::Left;
            }
        } else if rights.binding(node.id).is_some() {
            let site = rights.bound_labels(node.id).site().filter(|site| *site != node.cell);
            reply.moving.extend(site.map(|site| (node.id, site)));
        }
    }
}

/// The status of a member of `site` that is not in the view.
pub(super) fn absent_status(view: &View, site: &CellName) -> MemberStatus {
    if view.across_gap.contains(site) { MemberStatus::Offline } else { MemberStatus::Unreachable }
}

/// Whether a leaf gets news of `site`: its own, or a hub.
fn is_in_sight(view: &View, site: &CellName) -> bool {
    view.nodes.values().any(|node| {
        node.cell == *site && (node.is_self || (node.from_summary && !view.leaves.contains(site)))
    })
}

fn is_joining(mesh: &Mesh, node: NodeId, now: UnixMillis) -> bool {
    let records = mesh.records();
    let record = records.get(&RecordKey::Membership(mesh.first(node)));
    record.is_none_or(|record| now <= record.version.at.written().plus(JOINING_TIME))
}

/// A member of which only the roster knows.
fn absent(
    mesh: &Mesh,
    view: &View,
    id: NodeId,
    member: &RosterMember,
    now: UnixMillis,
) -> NodeInfo {
    let cell = member.site();
    let status = absent_status(view, &cell);
    NodeInfo {
        id,
        name: member.name.clone(),
        is_self: false,
        cell,
        from_summary: false,
        bridge: false,
        status,
        last_contact: None,
        connected: false,
        transport: None,
        metered: false,
        via: None,
        one_way: false,
        duplicate_key: false,
        metered_link: false,
        slow_link: false,
        damaged: Vec::new(),
        conditions: Vec::new(),
        sees: BTreeMap::new(),
        rtt_micros: None,
        addresses: Vec::new(),
        found_by: NodeInfo::FOUND_BY_ROSTER.into(),
        labels: member.labels(),
        version: String::new(),
        reads: mesh.reported_version(id),
        http: None,
        runs: Vec::new(),
        busy: 0,
        memory_bytes: 0,
        certificate: describe_certificate(mesh, id, now),
    }
}
