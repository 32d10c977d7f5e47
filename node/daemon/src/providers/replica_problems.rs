//! The problems that this node announces for its replicas. Other nodes derive a store's health from them.

use wattle_contracts::consensus::{Member, ReplicaState, ReplicaStatus};
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::StoreInstance;
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_core::deployment::ReplicaTrouble;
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
                    let is_able =
                        |node: &NodeView| carries(&node.about.labels, on) && !view.is_offline(node);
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
        let (working, all) = self.count_voters(instance, status);
        matches!(status.state, ReplicaState::Leader | ReplicaState::Follower) && 2 * working > all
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
            (ReplicaState::Detached, _) => "it is damaged, and waits for a new copy".into(),
            _ if !self.has_quorum(instance, status) => {
                let (working, all) = self.count_voters(instance, status);
                Reason::NoQuorum.with(format_args!("{working} of {all} voters can be reached"))
            }
            (_, Some(problem)) => Reason::Degraded.with(problem),
            _ => Reason::Degraded.with(match tiebreaker {
                None if wants_tiebreaker => "it has no tiebreaker",
                Some(one) if wants_tiebreaker && !self.works(instance, status, &one.member) => {
                    "its tiebreaker can't be reached"
                }
                _ => return None,
            }),
        })
    }

    /// The numbers of the voters that work, and of all voters.
    fn count_voters(&self, instance: &StoreInstance, status: &ReplicaStatus) -> (usize, usize) {
        let voters = || status.members.iter().map(|one| &one.member).filter(|one| one.is_voter);
        (voters().filter(|one| self.works(instance, status, one)).count(), voters().count())
    }

    fn works(&self, instance: &StoreInstance, status: &ReplicaStatus, member: &Member) -> bool {
        let Some(mesh) = self.state.mesh() else { return false };
        let view = mesh.view();
        view.node(mesh.present(member.node)).is_some_and(|node| {
            let announces = !node.is_self && !member.is_tiebreaker;
            let failure = node.runs.failing.get(&instance.store).filter(|_| announces);
            // A new member votes before its announcement has arrived, but then there is a leader.
            let has_lost_replica = announces
                && status.leader.is_none()
                && !node.runs.components.contains_key(&instance.store);
            node.status == NodeStatus::Alive
                && !has_lost_replica
                && failure.is_none_or(|failure| {
                    ReplicaTrouble::of(&failure.why) != ReplicaTrouble::Unusable
                })
        })
    }
}
