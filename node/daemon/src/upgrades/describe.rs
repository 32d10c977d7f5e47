//! The response of `GET /v1/upgrade`.

use std::collections::BTreeSet;

use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::{OfflineSite, Upgrade, UpgradeReport, UpgradeState};
use wattle_mesh_net::{Mesh, NodeStatus};
use wattle_node_api::{DeclaredUpgrade, NodeUpgrade, UpgradeReply};

use super::{declared, report_of};
use crate::apps::signer;

/// The declared upgrade, and the state of each node that this one sees or has a report of.
pub(crate) fn describe(mesh: &Mesh) -> UpgradeReply {
    let (view, records, rights) = (mesh.view(), mesh.records(), mesh.rights());
    let upgrade = declared(&records);
    let sites: BTreeSet<CellName> =
        records.iter().filter_map(OfflineSite::of).map(|(cell, _)| cell).collect();
    let own = view.node(mesh.node_id()).map(|node| node.cell.clone()).unwrap_or_default();
    let row = |node: NodeId| {
        let (seen, report) = (view.node(node), report_of(&records, node));
        let cell = seen.map(|seen| &seen.cell).or(report.as_ref().map(|it| &it.cell))?.clone();
        let wanted = upgrade.as_ref().filter(|(_, upgrade)| upgrade.covers(&cell));
        let (state, reason) = match (&report, wanted) {
            (Some(report), _) if wanted.is_none_or(|(id, _)| *id == report.upgrade) => {
                (report.state, report.reason.clone())
            }
            (_, Some(_)) => (UpgradeState::Waiting, None),
            (_, None) => (UpgradeState::Idle, None),
        };
        let version = report.as_ref().map(|report| report.version.clone());
        let is_offline = cell != own && (sites.contains(&own) || sites.contains(&cell));
        Some(NodeUpgrade {
            node,
            name: seen.and_then(|seen| seen.name.clone()).or(report.and_then(|it| it.name)),
            cell,
            version: version.or_else(|| seen?.about.version.parse().ok()),
            state,
            reason,
            is_reachable: !is_offline && seen.is_some_and(|seen| seen.status == NodeStatus::Alive),
            is_offline,
        })
    };
    let reporters = records.iter().filter(|record| UpgradeReport::of(record).is_some());
    let all = view.nodes.keys().copied().chain(reporters.map(|record| record.version.writer));
    let all: BTreeSet<NodeId> =
        all.filter(|node| !rights.is_revoked(*node) && rights.present(*node) == *node).collect();
    let mut nodes: Vec<NodeUpgrade> = all.into_iter().filter_map(row).collect();
    nodes.sort_by(|one, other| (&one.cell, &one.name).cmp(&(&other.cell, &other.name)));
    let upgrade = records.get(&Upgrade::key()).zip(upgrade).map(|(record, (id, release))| {
        let by = signer(record.version.writer, &records, Some(&rights));
        DeclaredUpgrade { release, at: id.written().0, by }
    });
    let offline_sites = sites.into_iter().filter(|cell| *cell != own).collect();
    UpgradeReply { upgrade, nodes, offline_sites, partial: view.is_partial }
}
