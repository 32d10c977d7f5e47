//! The problems that this node announces for its replicas. Other nodes derive a store's health from them.

use wattle_contracts::consensus::{ReplicaState, ReplicaStatus};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::StoreInstance;
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_core::deployment::StoreStatus;
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::routing::carries;
use wattle_mesh_net::{NodeStatus, NodeView};

use super::ProviderHost;

impl ProviderHost {
    /// The replicas of this node's own site that don't work or have no quorum, each with the reason.
    pub(super) fn replica_problems(&self) -> Vec<(ComponentId, String)> {
        let (desired, view) = (self.state.desired(), self.state.view().unwrap_or_default());
        let problems = self.replicas.statuses().into_iter().filter_map(|mut one| {
            let Ok(Target::Provider(spec)) = desired.target(&one.instance.store) else {
                return None;
            };
            // An offline site does without a tiebreaker in the office.
            let wants_tiebreaker =
                spec.replication.as_ref()?.tiebreaker.as_ref().is_some_and(|on| {
                    let is_able = |node: &NodeView| {
                        carries(&node.about.labels, on) && !view.is_across_gap(node)
                    };
                    desired.own_offline_site().is_none() || view.nodes.values().any(is_able)
                });
            if one.status.is_tiebreaker || !one.instance.is_used_by(desired.labels()) {
                return None;
            }
            self.replicas.report_room(&mut one.status);
            let problem = self.problem_of(&one.instance, &one.status, wants_tiebreaker)?;
            Some((one.instance.store, problem))
        });
        problems.collect()
    }

    /// Whether this node's replica of `instance` belongs to a majority of live voters.
    pub(crate) fn has_quorum(&self, instance: &StoreInstance, status: &ReplicaStatus) -> bool {
        matches!(status.state, ReplicaState::Leader | ReplicaState::Follower)
            && self.store_status(instance, status).serves()
    }

    /// The status of `instance`, as this node's replica of it sees it.
    pub(crate) fn store_status(
        &self,
        instance: &StoreInstance,
        status: &ReplicaStatus,
    ) -> StoreStatus {
        let view = self.state.view().unwrap_or_default();
        let present = |node: NodeId| self.state.mesh().map_or(node, |mesh| mesh.present(node));
        let live_runs = |node: NodeId| {
            view.node(node).filter(|it| it.status == NodeStatus::Alive).map(|it| &it.runs)
        };
        StoreStatus::seen_by(self.state.id(), &instance.store, status, present, live_runs)
    }

    fn problem_of(
        &self,
        instance: &StoreInstance,
        status: &ReplicaStatus,
        wants_tiebreaker: bool,
    ) -> Option<String> {
        let tiebreaker = status.members.iter().find(|one| one.member.is_tiebreaker);
        Some(match (status.state, &status.problem) {
            (ReplicaState::Copying, _) => "it is still copying the data".into(),
            (ReplicaState::Fenced, _) => {
                "it was fenced by a take-over, and waits for a new copy".into()
            }
            (ReplicaState::Detached, _) if status.has_data => format!(
                "it was restored, and waits for the other replicas; without them: {}",
                instance.take_over_command()
            ),
            (ReplicaState::Detached, Some(problem)) => {
                format!("it is damaged, and waits for a new copy: {problem}")
            }
            (ReplicaState::Detached, None) => "it is damaged, and waits for a new copy".into(),
            _ if !self.has_quorum(instance, status) => {
                let store = self.store_status(instance, status);
                let (working, all) = (store.working(), store.voters().count());
                Reason::NoQuorum.with(format_args!("{working} of {all} voters can be reached"))
            }
            (_, Some(problem)) => Reason::Degraded.with(problem),
            _ => Reason::Degraded.with(match tiebreaker {
                None if wants_tiebreaker => "it has no tiebreaker",
                Some(one) if wants_tiebreaker && !self.is_member_alive(one.member.node) => {
                    "its tiebreaker can't be reached"
                }
                _ => return None,
            }),
        })
    }

    fn is_member_alive(&self, node: NodeId) -> bool {
        let Some(mesh) = self.state.mesh() else { return false };
        mesh.view().node(mesh.present(node)).is_some_and(|it| it.status == NodeStatus::Alive)
    }
}
