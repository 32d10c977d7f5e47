//! The facts about a site's machines that closing and rebuilding it need: `/v1/sites/ID/machines`.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::{
    DrainReport, OfflineSite, RecordBody, SiteRebuild, SiteRecord as _,
};
use wattle_contracts::wire::{OPEN_RECORDS, RELEASE_0_4};
use wattle_mesh_core::homes::HomeDirectory;
use wattle_mesh_core::roster::closing::{DrainProgress, ReportDates};
use wattle_mesh_core::statement::Backlog;
use wattle_mesh_net::{Mesh, WallClock};
use wattle_node_api::{Handover, SiteMachines};
use wattle_node_base::state::NodeState;

use super::failure;

pub(super) async fn describe(
    State(state): State<Arc<NodeState>>,
    Path(id): Path<String>,
) -> Response {
    let id: CellName = match id.parse() {
        Ok(id) => id,
        Err(error) => return failure(StatusCode::BAD_REQUEST, error),
    };
    let Some(mesh) = state.mesh() else {
        return failure(StatusCode::SERVICE_UNAVAILABLE, "this node is still starting");
    };
    Json(machines_of(mesh, &id)).into_response()
}

fn machines_of(mesh: &Mesh, id: &CellName) -> SiteMachines {
    let records = mesh.records();
    let view = mesh.view();
    let now = WallClock::default().now();
    let behind = mesh.behind(RELEASE_0_4, now);

    let handover = |node: NodeId| {
        let seen = view.node(node).or_else(|| view.departed.get(&node));
        let mut backlog = Backlog::default();
        for held in seen.iter().flat_map(|seen| seen.backlog.values()) {
            backlog.waiting = backlog.waiting.saturating_add(held.waiting);
            backlog.parked = backlog.parked.saturating_add(held.parked);
        }
        let record = records.get(&DrainReport::key(node));
        Handover {
            can_drain: !behind.contains(&node),
            backlog,
            report: record.and_then(|record| DrainReport::of(record, id)),
        }
    };
    let roster = mesh.roster();
    let nodes: Vec<NodeId> = roster.members_of(id).map(|(node, _)| node).collect();
    let members: BTreeMap<_, _> = nodes.iter().map(|node| (*node, handover(*node))).collect();
    let progress = DrainProgress::of(id, &nodes, &mesh.rights(), |key| records.get(key));
    let reports = nodes.iter().filter_map(|node| records.get(&DrainReport::key(*node)));
    let reports = ReportDates::of(id, reports);

    let directory = HomeDirectory::read(records.iter());
    let revoked: BTreeMap<_, _> =
        directory.revoked_at(id).map(|(node, labels)| (node, labels.clone())).collect();

    let declared = records.get(&OfflineSite::key(id)).and_then(OfflineSite::offline_or_online);
    let invitation = declared.and_then(|(_, site)| site.invitations.last().map(|last| last.key));
    let has_joined = |body: &RecordBody| matches!(body, RecordBody::Membership(it) if it.first_certificate.invite_key() == invitation);
    let has_unanswered_stick =
        invitation.is_some() && !records.iter().any(|record| has_joined(&record.body));

    let rebuild = records.get(&SiteRebuild::key(id)).and_then(SiteRebuild::of);
    let rebuild = rebuild.map(|(_, order)| order);
    let mut moves = roster.pending_moves().to_vec();
    moves.retain(|one| one.from == *id || one.to == *id);

    let mut outdated = mesh.behind(OPEN_RECORDS, now);
    outdated.retain(|node| !members.contains_key(node));
    SiteMachines {
        members,
        revoked,
        progress,
        reports,
        has_unanswered_stick,
        moves,
        rebuild,
        outdated,
    }
}
