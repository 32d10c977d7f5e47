//! The secrets that belong to one site.
//!
//! Such a secret has the site in its [name](ConfigKey::at_site), and takes the place of the shared secret there. Any node
//! can claim a label, so it is sealed and handed over only to the nodes that the roster binds to the site. It is also
//! sealed to custodians at the office, which hand it over to the site's later machines.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use wattle_contracts::call::CallError;
use wattle_contracts::id::{CellName, ComponentId, ConfigName, NodeId};
use wattle_contracts::record::{ConfigKey, OfflineSite, RecordKey, Secret};
use wattle_mesh_core::bundles::recipients;
use wattle_mesh_core::custodians::CUSTODIANS;
use wattle_mesh_core::desired_state::{DesiredState, Target};
use wattle_mesh_core::roster::{Roster, RosterMember};
use wattle_mesh_net::{Mesh, RecordSnapshot};

use super::{SecretService, owner, reader, secret_in};

/// Time for which a read waits for the records of a site. With contact, they take a round or two.
const SITE_RECORDS_PATIENCE: Duration = Duration::from_secs(5);

/// The records, once they have the secrets of this node's site or that has taken too long.
pub(super) async fn with_site_secrets(mesh: &Mesh) -> Arc<RecordSnapshot> {
    if mesh.records().may_lack_site_secrets() {
        let mut records = mesh.watch_records();
        let arrived = async { records.wait_for(|all| !all.may_lack_site_secrets()).await.is_ok() };
        _ = timeout(SITE_RECORDS_PATIENCE, arrived).await;
    }
    mesh.records()
}

/// The site to which a signed label binds `node`.
pub(crate) fn bound_site(roster: &Roster, node: NodeId) -> Option<CellName> {
    roster.member(node)?.bound.get(CellName::LABEL)?.parse().ok()
}

impl SecretService {
    /// The secret that `component` reads as `name` on this node: its site's own, or else the shared one. `None` if the
    /// name is that of a site's secret, which no component may ask for.
    pub(super) fn in_force(
        &self,
        records: &RecordSnapshot,
        component: &ComponentId,
        name: ConfigName,
    ) -> Option<ConfigKey> {
        let shared = ConfigKey { component: component.clone(), name };
        if shared.site().is_some() {
            return None;
        }

        let own = shared.at_site(&self.state.cell()).ok();
        Some(own.filter(|own| secret_in(records, own).is_some()).unwrap_or(shared))
    }

    /// The nodes to which a secret of `component` for `site` is sealed, also if they are off now.
    pub(crate) fn nodes_for_site(
        &self,
        desired: &DesiredState,
        component: &ComponentId,
        site: &CellName,
    ) -> Result<Vec<NodeId>, CallError> {
        let mesh = self.state.mesh_started()?;
        let roster = mesh.roster();
        // The labels of a component that is not declared yet are unknown, so its nodes fetch the secret later.
        let is_declared = owner(desired, component).is_ok();
        let reader = is_declared.then(|| reader(desired, component)).transpose()?;

        let mut nodes = self.central_custodians().unwrap_or_else(|| {
            let others = self.custodians(mesh, &roster, reader.as_ref(), site);
            [self.state.id()].into_iter().chain(others).collect()
        });
        let rights = mesh.rights();
        let readers = roster.members().filter(|(node, member)| {
            bound_site(&roster, *node).as_ref() == Some(site)
                && reader.as_ref().is_some_and(|reader| {
                    reader.may_run_on(&rights.labels_of(*node, &member.labels()))
                })
        });
        nodes.extend(readers.map(|(node, _)| node));

        nodes.truncate(Secret::MAX_NODES);
        nodes.sort();
        nodes.dedup();
        Ok(nodes)
    }

    /// The custodians besides this node: its neighbours, or the nodes of a hub if this node is at `site` itself. The
    /// office that packs the bundles of the site has custodians in any case.
    fn custodians(
        &self,
        mesh: &Mesh,
        roster: &Roster,
        reader: Option<&Target<'_>>,
        site: &CellName,
    ) -> Vec<NodeId> {
        let (view, records, rights) = (mesh.view(), mesh.records(), mesh.rights());
        // Before a mesh has leaves, other shops are hubs too.
        let is_office = |cell: &&CellName| {
            let mut members = roster.members().filter(|(_, member)| member.site() == **cell);
            reader.is_some_and(|reader| {
                !members.any(|(_, member)| reader.may_run_on(&member.labels()))
            }) && !view.leaves.contains(*cell)
        };
        let own = self.state.cell();
        let office = if own == *site {
            view.alive().map(|node| &node.cell).filter(|cell| *cell != site).find(is_office)
        } else {
            Some(&own)
        };
        let others = view.alive().filter(|node| !node.is_self && Some(&node.cell) == office);
        let mut custodians: Vec<NodeId> = others.take(CUSTODIANS).map(|node| node.id).collect();

        let declared =
            records.get(&OfflineSite::key(site)).and_then(OfflineSite::offline_or_online);
        if let Some((_, OfflineSite { via, .. })) = declared.filter(|(_, it)| it.via != own) {
            let summary = records.get(&RecordKey::Cell(via.clone()));
            custodians.extend(recipients(&via, summary, [], &rights).into_iter().take(CUSTODIANS));
        }
        custodians
    }
}

/// The members of `site` that could run `owner`, but whose label `cell` is only claimed.
pub(crate) fn unbound_members<'a>(
    roster: &'a Roster,
    owner: Option<&Target<'_>>,
    site: &CellName,
) -> Vec<(NodeId, &'a RosterMember)> {
    let unbound = roster.members().filter(|(node, member)| {
        member.site() == *site
            && bound_site(roster, *node).is_none()
            && owner.is_none_or(|owner| owner.may_run_on(&member.labels()))
    });
    unbound.collect()
}
