//! Gives the rollouts the placement and the health of the components on trial.

use wattle_contracts::id::{AppName, ComponentId, Digest, Labels, NodeId};
use wattle_contracts::record::{ComponentSpec, ProviderSpec};
use wattle_contracts::trust::UnixMillis;

use super::{ReplicaStatus, ReplicaTable};
use crate::desired_state::DesiredState;
use crate::live_nodes::LiveNodes;
use crate::outcomes::Outcomes;
use crate::placement::place;
use crate::rollout::{
    Health, Output, Rollouts, Surroundings, Workload, replicas_on_trial, site_label,
};
use crate::routing::carries;
use crate::time::Time;
use crate::timers::JOIN_TIME;

/// The inputs of one step of the rollouts.
pub struct RolloutInputs<'a> {
    /// The desired state.
    pub desired: &'a DesiredState,
    /// The reports of all nodes that are alive.
    pub nodes: &'a LiveNodes<'a>,
    /// The replicas of this node.
    pub replicas: &'a ReplicaTable,
    /// The current replica count of a component.
    pub replica_count: &'a dyn Fn(&ComponentId, &ComponentSpec) -> u32,
    /// The number of calls of a replica of this node, and the number of those that failed.
    pub call_counts: &'a dyn Fn(&ComponentId) -> (u64, u64),
    /// The labels of the members that run Wattle 0.3 or earlier.
    pub older_nodes: &'a [Labels],
    /// Whether this node holds the files of a component.
    pub has_files: &'a dyn Fn(&ComponentSpec) -> bool,
    /// Whether this node has yet to fetch the migrations, the model or the program of a provider.
    pub lacks_provider_file: &'a dyn Fn(&ProviderSpec) -> bool,
    /// Whether bytes of a file are arriving at this node.
    pub is_arriving: &'a dyn Fn(Digest) -> bool,
    /// Whether this node is the only member of the mesh.
    pub is_only_member: &'a dyn Fn() -> bool,
}

impl RolloutInputs<'_> {
    /// Whether this node has had the time to find the others, if there are any.
    pub fn has_joined(&self, now: Time) -> bool {
        has_joined(now, self.nodes, self.is_only_member)
    }

    /// Advances the updates of the desired state. The next step is due at [`Rollouts::next_deadline`].
    pub fn advance(
        &self,
        rollouts: &mut Rollouts,
        (now, wall): (Time, UnixMillis),
        outcomes: &Outcomes,
        has_joined: bool,
    ) -> Vec<Output> {
        let is_settled = |app: &AppName| self.is_settled(app);
        let surroundings = Surroundings {
            work: Some(Workload {
                outcomes,
                is_settled: &is_settled,
                older_nodes: self.older_nodes,
            }),
            placed: |id: &ComponentId, spec: &ComponentSpec| {
                placed_on_trial(self.nodes, id, spec, (self.replica_count)(id, spec))
            },
            health: |id: &ComponentId| self.health(id),
            labels: &|node| self.nodes.get(node).map(|node| node.labels),
            has_files: self.has_files,
            lacks_provider_file: self.lacks_provider_file,
            is_arriving: self.is_arriving,
            has_joined,
        };
        let (apps, mut out) = (self.desired.updates().map(|update| &update.declared), Vec::new());
        rollouts.handle_timeout(now, wall, apps, &surroundings, &mut out);
        out
    }

    /// Whether all replicas of `app` on this node serve as they are declared now, except those that can't start at all.
    fn is_settled(&self, app: &AppName) -> bool {
        let Self { desired, replicas, .. } = self;
        let is_down =
            |id: &ComponentId| replicas.failure(id).is_some() && !replicas.serving.contains_key(id);
        replicas.statuses.keys().filter(|id| id.app == *app && !is_down(id)).all(|id| {
            replicas.is_current(desired, id)
                && desired.startup_check(id).is_none_or(|check| check.update.is_none())
        })
    }

    /// The health of the new version of a component on this node.
    fn health(&self, id: &ComponentId) -> Health {
        let Self { desired, replicas, .. } = self;
        let is_taken = desired.update(&id.app).is_some_and(|update| update.takes(&id.name));
        if !is_taken || desired.digest(id).is_none() {
            return Health::Starting;
        }
        let spec = desired.app(&id.app).and_then(|app| app.components.get(&id.name));
        let is_service_down = spec.is_some_and(|spec| spec.service)
            && replicas.statuses.get(id) != Some(&ReplicaStatus::Running);
        if desired.startup_check(id).is_none()
            && replicas.is_current(desired, id)
            && !is_service_down
        {
            let (calls, failures) = (self.call_counts)(id);
            return Health::Running { calls, failures };
        }
        let has_sites =
            desired.update(&id.app).is_some_and(|one| site_label(&one.declared).is_some());
        let lacks_files = || spec.is_some_and(|spec| !(self.has_files)(spec));
        match replicas.statuses.get(id) {
            Some(ReplicaStatus::Failed(why)) if lacks_files() => Health::Unfetched(why.clone()),
            Some(ReplicaStatus::Retrying(why)) if has_sites && lacks_files() => {
                Health::Unfetched(why.clone())
            }
            Some(ReplicaStatus::Failed(why)) => Health::Failing(why.clone()),
            // A retry may need longer than the patience with failed starts, to compile for instance.
            _ => Health::Starting,
        }
    }
}

/// See [`RolloutInputs::has_joined`].
pub(super) fn has_joined(
    now: Time,
    nodes: &LiveNodes<'_>,
    is_only_member: &dyn Fn() -> bool,
) -> bool {
    nodes.ids().any(|node| node != nodes.me()) || now.elapsed() >= JOIN_TIME || is_only_member()
}

/// The nodes that an update of a component goes through, if its current replica count is `count`.
pub fn placed_on_trial(
    nodes: &LiveNodes<'_>,
    id: &ComponentId,
    spec: &ComponentSpec,
    count: u32,
) -> Vec<NodeId> {
    let is_at_site = |node| {
        spec.per.is_none() || nodes.get(node).is_some_and(|one| carries(one.labels, &spec.on))
    };
    let running = nodes.ids().filter(|node| nodes.runs(*node, id) && is_at_site(*node)).count();
    let replicas = replicas_on_trial(spec, count, running);
    place(id, &spec.with_replicas(replicas), &nodes.candidates()).nodes
}
