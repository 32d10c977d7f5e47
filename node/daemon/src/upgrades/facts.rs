//! Gathers the facts on which this node's turn and its trial depend.

use wattle_contracts::consensus::{ReplicaState, ReplicaStatus};
use wattle_contracts::id::{CellName, ComponentId};
use wattle_contracts::record::{Hlc, Site, SiteRecord as _, StoreInstance, Upgrade};
use wattle_mesh_core::deployment::ReplicaTrouble;
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::sites::site_zone;
use wattle_mesh_core::upgrade::{Baseline, Contact, Opening, Reports, Seen, Surroundings, Vote};
use wattle_mesh_net::{NodeStatus, NodeView, RecordSnapshot, View, WallClock};
use wattle_node_api::{Client, Status, UpgradeReply};
use wattle_node_stores::ProviderAccess as _;

use super::{Upgrader, waiver_of};

impl Upgrader {
    /// The state of the other nodes in the upgrade `id`, and of the stores that this node shares with them.
    ///
    /// The caller adds what only it knows: whether the program is here, and whether the contact is steady.
    pub(super) fn surroundings(&self, id: Hlc, upgrade: &Upgrade) -> Surroundings {
        let view = self.mesh.view();
        let records = self.mesh.records();
        let rights = self.mesh.rights();
        let cell = self.cell();

        let closed = self.state.desired().closed_sites().clone();
        let reports = Reports::of(records.iter(), &rights, &closed);
        let mut seen = seen(&view);
        seen.retain(|one| !closed.contains(one.cell) && !rights.is_revoked(one.node));
        let votes = self.votes(&records);

        let waiver = waiver_of(&records);
        let zone = site_zone(&cell, |key| records.get(key));
        let wall = WallClock::default().now();
        Surroundings {
            gate: reports.gate(id, upgrade, &cell),
            opening: Opening::of(
                id,
                upgrade,
                &reports,
                waiver.as_ref(),
                &cell,
                zone.as_deref(),
                wall,
            ),
            is_busy: !self.state.restart_holds().is_empty(),
            peers: reports.peers(self.state.id(), &cell, upgrade, &seen, &votes),
            votes,
            ..Surroundings::default()
        }
    }

    /// The stores in which this node's vote counts, except those of closed sites.
    fn votes(&self, records: &RecordSnapshot) -> Vec<Vote> {
        let desired = self.state.desired();
        let mut votes = Vec::new();
        for replica in self.providers.replicas().statuses() {
            let status = self.providers.store_status(&replica.instance, &replica.status);
            let is_voter = status.voters().any(|node| node == self.state.id());
            let is_closed =
                cell_of(&replica.instance).is_some_and(|it| desired.closed_sites().contains(&it));
            if is_voter && is_sound(&replica.status) && !is_closed {
                votes.push(Vote {
                    store: store_name(records, &replica.instance),
                    is_foreign: !replica.instance.is_used_by(desired.labels()),
                    status,
                });
            }
        }
        votes
    }

    /// The parts of the mesh that this node reaches now.
    pub(super) fn contact(&self) -> Contact {
        let view = self.mesh.view();
        let cell = self.cell();
        // The line of a port call may end for weeks, so no trial depends on it.
        let is_reached =
            |node: &NodeView| node.status == NodeStatus::Alive && !view.is_across_gap(node);
        Contact {
            has_neighbours: view.others().any(|node| node.cell == cell && node.connected),
            // Only the bridges of a site are connected to other sites.
            has_line: has_peers(&view)
                && view.others().any(|node| node.cell != cell && is_reached(node)),
        }
    }

    /// The work that this node does now.
    pub(super) fn baseline(&self) -> Baseline {
        let view = self.mesh.view();
        let own = view.node(self.state.id()).into_iter();
        let served = own.flat_map(|own| own.runs.components.keys());
        Baseline {
            had_peers: has_peers(&view),
            served: served.filter(|id| self.fault_of(&view, id).is_none()).cloned().collect(),
        }
    }

    /// The reason why this node is not as healthy as it was at `baseline`, if there is one.
    pub(super) async fn obstacle(&self, baseline: &Baseline) -> Option<String> {
        // Without its API, a site could not take the bundle that repairs it.
        if let Err(error) = Client::new(&self.socket, None).get::<UpgradeReply>("/v1/upgrade").await
        {
            return Some(format!("its API fails: {error}"));
        }
        let view = self.mesh.view();
        if baseline.had_peers && !has_peers(&view) {
            return Some("it has not rejoined the mesh".into());
        }
        baseline.served.iter().find_map(|id| self.fault_of(&view, id))
    }

    /// The fault of a component or provider, unless it works here, has moved, or is no longer wanted.
    fn fault_of(&self, view: &View, id: &ComponentId) -> Option<String> {
        match self.state.desired().target(id).ok()? {
            Target::Component(spec) if self.replicas.scaled(id, spec).replicas == 0 => return None,
            _ => {}
        }
        let replicas = self.providers.replicas().statuses();
        // A warning about the surroundings, such as a missing tiebreaker, says nothing about the program.
        let is_warning = |trouble: ReplicaTrouble| {
            trouble.is_warning()
                && replicas
                    .iter()
                    .any(|one| one.instance.store == *id && one.status.problem.is_none())
        };
        let failure = view.node(self.state.id()).and_then(|own| own.runs.failing.get(id));
        if let Some(failure) = failure.filter(|failure| !is_warning(failure.trouble())) {
            let why =
                if self.state.withholds_errors() { "see that node's log" } else { &failure.why };
            Some(format!("{id} fails: {why}"))
        } else if replicas.iter().any(|one| one.storage == *id && !is_sound(&one.status)) {
            Some(format!("its replica of {id} is not in sync"))
        } else if matches!(self.running.statuses().get(id), Some(Status::Starting))
            || !view.alive().any(|node| node.runs.components.contains_key(id))
        {
            Some(format!("{id} does not run"))
        } else {
            None
        }
    }
}

/// The nodes of `view`, including this one.
pub(super) fn seen(view: &View) -> Vec<Seen<'_>> {
    let nodes = view.nodes.values().map(|node| Seen {
        node: node.id,
        cell: &node.cell,
        is_alive: node.status == NodeStatus::Alive,
        last_contact: node.last_contact,
    });
    nodes.collect()
}

/// The site whose store `instance` is, if the label `cell` defines that.
fn cell_of(instance: &StoreInstance) -> Option<CellName> {
    instance.site.as_ref().filter(|site| site.label == CellName::LABEL)?.value.parse().ok()
}

fn store_name(records: &RecordSnapshot, instance: &StoreInstance) -> String {
    let store = &instance.store;
    match (cell_of(instance), &instance.site) {
        (Some(cell), _) => match records.get(&Site::key(&cell)).and_then(Site::of) {
            Some((_, site)) => format!("{store} of {}", site.name),
            None => format!("{store} of {cell}"),
        },
        (None, Some(site)) => format!("{store} of {site}"),
        (None, None) => store.to_string(),
    }
}

fn has_peers(view: &View) -> bool {
    view.others().any(|node| node.connected)
}

fn is_sound(replica: &ReplicaStatus) -> bool {
    matches!(replica.state, ReplicaState::Leader | ReplicaState::Follower)
}
