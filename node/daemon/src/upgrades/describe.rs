//! The response of `GET /v1/upgrade`.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::{Hardening, Hlc, OfflineSite, Upgrade, UpgradeReport, UpgradeState};
use wattle_mesh_core::roster::{ClosedSites, Roster};
use wattle_mesh_core::sites::site_zone;
use wattle_mesh_core::upgrade::{Opening, Reports};
use wattle_mesh_net::{Mesh, NodeStatus, RecordSnapshot, View, WallClock};
use wattle_node_api::{DeclaredUpgrade, NodeUpgrade, UpgradeOpening, UpgradeReply};

use super::{declared, waiver_of};
use crate::apps::signer;

/// The sources of the nodes' rows.
struct Sources<'a> {
    view: &'a View,
    roster: &'a Roster,
    reports: BTreeMap<NodeId, &'a UpgradeReport>,
    upgrade: Option<&'a (Hlc, Upgrade)>,
    own_cell: &'a CellName,
    offline_sites: &'a BTreeSet<CellName>,
}

/// The declared upgrade, and the state of each member.
pub(crate) fn describe(mesh: &Mesh) -> UpgradeReply {
    let view = mesh.view();
    let records = mesh.records();
    let rights = mesh.rights();
    let roster = mesh.roster();
    let upgrade = declared(&records);
    let own_cell = view.node(mesh.node_id()).map(|node| node.cell.clone()).unwrap_or_default();

    let mut closed = ClosedSites::default();
    records.iter().for_each(|record| closed.add(record));
    let offline_sites: BTreeSet<CellName> =
        records.iter().filter_map(OfflineSite::of).map(|(cell, _)| cell).collect();

    let reports = Reports::of(records.iter(), &rights, &closed);
    // A leaf knows of another leaf's rollback only from a hub.
    let failure = upgrade.as_ref().and_then(|(id, _)| reports.failure(*id));
    let sources = Sources {
        view: &view,
        roster: &roster,
        reports: reports.iter().chain(failure).collect(),
        upgrade: upgrade.as_ref(),
        own_cell: &own_cell,
        offline_sites: &offline_sites,
    };
    let is_member = |node: &NodeId| !rights.is_revoked(*node) && rights.present(*node) == *node;
    let members = sources.nodes().into_iter().filter(is_member);
    let mut nodes: Vec<NodeUpgrade> = members.filter_map(|node| sources.row(node)).collect();
    nodes.retain(|node| !closed.contains(&node.cell));
    nodes.sort_by(|one, other| (&one.cell, &one.name).cmp(&(&other.cell, &other.name)));

    let named = roster.sites().filter(|(id, site)| site.name.as_str() != id.as_str());
    let is_other_open_site = |cell: &CellName| *cell != own_cell && !closed.contains(cell);
    let mut reply = UpgradeReply {
        upgrade: None,
        nodes,
        offline_sites: offline_sites.iter().filter(|it| is_other_open_site(it)).cloned().collect(),
        partial: view.is_partial,
        site_names: named.map(|(id, site)| (id.clone(), site.name.clone())).collect(),
        awaits_pilots: false,
        waiver: None,
        sites_without_zone: BTreeSet::new(),
        stopped_sites: BTreeSet::new(),
    };
    let Some(record) = records.get(&Upgrade::key()) else { return reply };
    let Some((id, release)) = upgrade else { return reply };

    reply.awaits_pilots = !release.pilots.is_empty() && !reports.is_piloted(id);
    if failure.is_none() {
        reply.stopped_sites = reports.failed_sites(id);
    }
    reply.waiver = waiver_of(&records).filter(|waiver| waiver.upgrade == id);
    add_windows(&mut reply, &records, &reports, id, &release, &own_cell);
    let by = signer(record.version.writer, &records, Some(&rights));
    reply.upgrade = Some(DeclaredUpgrade { release, at: id.written().0, by, id: Some(id) });
    reply
}

impl Sources<'_> {
    /// The nodes to list. A leaf leaves out the members of other leaves, since it never learns their state.
    fn nodes(&self) -> BTreeSet<NodeId> {
        let seen = || self.view.nodes.values().chain(self.view.departed.values());
        let visible: BTreeSet<&CellName> = seen().map(|node| &node.cell).collect();
        let members = self.roster.members();
        let members =
            members.filter(|(_, it)| !self.view.is_partial || visible.contains(&it.site()));

        let known = self.view.nodes.keys().chain(self.reports.keys()).copied();
        known.chain(members.map(|(node, _)| node)).collect()
    }

    fn row(&self, node: NodeId) -> Option<NodeUpgrade> {
        let seen = self.view.node(node).or_else(|| self.view.departed.get(&node));
        let report = self.reports.get(&node).copied();
        let member = self.roster.member(node);
        let cell = seen.map(|seen| &seen.cell).or(report.map(|report| &report.cell));
        let cell = cell.cloned().or_else(|| Some(member?.site()))?;

        let wanted = self.upgrade.filter(|(_, upgrade)| upgrade.covers(&cell));
        let (state, reason) = match (report, wanted) {
            (Some(report), _) if wanted.is_none_or(|(id, _)| *id == report.upgrade) => {
                (report.state, report.reason.clone())
            }
            (_, Some(_)) => (UpgradeState::Waiting, None),
            (_, None) => (UpgradeState::Idle, None),
        };

        let name = seen.and_then(|seen| seen.name.clone());
        let version = report.map(|report| report.version.clone());
        let is_across_gap = cell != *self.own_cell
            && (self.offline_sites.contains(self.own_cell) || self.offline_sites.contains(&cell));
        // A ship in port has a line.
        let is_offline = is_across_gap && seen.is_none_or(|seen| self.view.is_offline(seen));
        Some(NodeUpgrade {
            node,
            name: name.or_else(|| report?.name.clone()).or_else(|| member?.name.clone()),
            cell,
            version: version.or_else(|| seen?.about.version.parse().ok()),
            state,
            reason,
            is_reachable: !is_offline && seen.is_some_and(|seen| seen.status == NodeStatus::Alive),
            is_offline,
            window: None,
        })
    }
}

/// Adds the opening of the window to each node that waits, and lists the sites that lack a time zone.
fn add_windows(
    reply: &mut UpgradeReply,
    records: &RecordSnapshot,
    reports: &Reports,
    id: Hlc,
    upgrade: &Upgrade,
    own_cell: &CellName,
) {
    let Some(window) = &upgrade.window else { return };
    let wall = WallClock::default().now();

    // A leaf holds only its own site's values, and in a hardened mesh so does any site that is not central.
    let hardening = records.get(&Hardening::key()).and_then(Hardening::of);
    let holds_all = !reply.partial && hardening.is_none_or(|it| it.central.contains(own_cell));
    let waits = |node: &&mut NodeUpgrade| {
        node.state == UpgradeState::Waiting
            && upgrade.covers(&node.cell)
            && !reply.stopped_sites.contains(&node.cell)
            && (holds_all || node.cell == *own_cell)
    };
    for node in reply.nodes.iter_mut().filter(waits) {
        let zone = window.zone.clone().or_else(|| site_zone(&node.cell, |key| records.get(key)));
        let waiver = reply.waiver.as_ref();
        match Opening::of(id, upgrade, reports, waiver, &node.cell, zone.as_deref(), wall) {
            Opening::At(at) => {
                node.window = zone.map(|zone| UpgradeOpening { opens_at: at.0, zone });
            }
            Opening::NoZone => {
                reply.sites_without_zone.insert(node.cell.clone());
            }
            Opening::Now | Opening::Never | Opening::Invalid(_) => {}
        }
    }
}
