//! The facts about a site's machines that closing and rebuilding it need: `GET /v1/sites/ID/machines`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{Labels, NodeId};
use wattle_contracts::record::{DrainReport, SiteRebuild};
use wattle_mesh_core::roster::PendingMove;
use wattle_mesh_core::roster::closing::{DrainProgress, ReportDates};
use wattle_mesh_core::statement::Backlog;

/// The present and the former machines of one site.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SiteMachines {
    /// Its members.
    pub members: BTreeMap<NodeId, Handover>,
    /// Its revoked machines, each with its last labels.
    pub revoked: BTreeMap<NodeId, Labels>,
    /// The progress of its members in handing everything over.
    pub progress: DrainProgress,
    /// The dates of their reports.
    pub reports: ReportDates,
    /// Whether a stick sets up machines for it, and none is known to have joined with the latest one.
    pub has_unanswered_stick: bool,
    /// The unfinished moves from it and to it.
    pub moves: Vec<PendingMove>,
    /// The order of its last rebuild.
    pub rebuild: Option<SiteRebuild>,
    /// The members of other sites that are not known to read the record of a closing or a rebuild.
    pub outdated: Vec<NodeId>,
}

/// The work that a member has yet to hand over.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Handover {
    /// Whether it is known to run a release that stops and reports when its site closes.
    pub can_drain: bool,
    /// The messages that it held at the last contact.
    pub backlog: Backlog,
    /// Its last report, once it has learnt that its site is closed.
    pub report: Option<DrainReport>,
}
