//! Gathers the facts on which this node's turn and its trial depend.

use std::collections::BTreeSet;

use wattle_contracts::consensus::{ReplicaState, ReplicaStatus};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{Hlc, Upgrade, UpgradeReport, UpgradeState};
use wattle_mesh_core::deployment::ReplicaTrouble;
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::upgrade::{Baseline, Peer, Surroundings};
use wattle_mesh_net::{NodeStatus, View};
use wattle_node_api::{Client, Status, UpgradeReply};
use wattle_node_stores::ProviderAccess as _;

use super::{Upgrader, report_of};

impl Upgrader {
    /// The state of the other nodes in the upgrade `id`, and of the stores that this node shares with them.
    pub(super) fn surroundings(&self, id: Hlc, upgrade: &Upgrade) -> Surroundings {
        let (view, records, rights) = (self.mesh.view(), self.mesh.records(), self.mesh.rights());
        let (me, cell) = (self.state.id(), self.cell());
        let is_alive =
            |node: NodeId| view.node(node).is_some_and(|it| it.status == NodeStatus::Alive);
        let (mut stores, mut partners) = (Vec::new(), BTreeSet::<NodeId>::new());
        for replica in self.providers.replicas().statuses() {
            let status = self.providers.store_status(&replica.instance, &replica.status);
            if status.voters().any(|node| node == me) && is_sound(&replica.status) {
                partners.extend(status.voters());
                stores.push((replica.instance.store, status));
            }
        }
        let reports =
            records.iter().filter_map(|one| Some((one.version.writer, UpgradeReport::of(one)?)));
        let reports: Vec<_> = reports.filter(|(node, _)| !rights.is_revoked(*node)).collect();
        // A peer that is having its turn may be missing from the view.
        let known = view.others().map(|node| (node.id, &node.cell));
        let known = known.chain(reports.iter().map(|(node, report)| (*node, &report.cell)));
        let peers = known.filter(|(node, of)| {
            (**of == cell || partners.contains(node)) && upgrade.covers(of) && *node != me
        });
        let peers: BTreeSet<NodeId> = peers.map(|(node, _)| node).collect();
        let peer = |node: NodeId| Peer {
            node,
            is_alive: is_alive(node),
            report: report_of(&records, node).map(|report| (report.upgrade, report.state)),
        };
        Surroundings {
            peers: peers.into_iter().filter(|node| !rights.is_revoked(*node)).map(peer).collect(),
            has_failed: reports.iter().any(|(_, report)| {
                report.upgrade == id && report.state == UpgradeState::RolledBack
            }),
            stores,
            is_busy: !self.state.restart_holds().is_empty(),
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
            Some(format!("{id} fails: {}", failure.why))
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

fn has_peers(view: &View) -> bool {
    view.others().any(|node| node.connected)
}

fn is_sound(replica: &ReplicaStatus) -> bool {
    matches!(replica.state, ReplicaState::Leader | ReplicaState::Follower)
}
