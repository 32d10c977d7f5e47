//! The replicas of one node, and the actions that change them.

use std::collections::BTreeMap;
use std::sync::Arc;

use wattle_contracts::id::{ComponentId, Digest};
use wattle_contracts::record::ComponentSpec;

use super::StartRequest;
use crate::desired_state::DesiredState;
use crate::placement::Assignment;

/// The status of the current declaration of a component on this node. An earlier version may serve meanwhile.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReplicaStatus {
    /// It is being fetched, compiled or probed, or its service has only just begun.
    Starting,
    /// It serves.
    Running,
    /// It can't be started, or its service has ended, for this reason.
    Failed(String),
    /// It is being started again, after it has failed for this reason. Until that succeeds it counts as failed, so
    /// that a substitute on another node goes on.
    Retrying(String),
}

/// An action of the [`Reconciler`](super::Reconciler), for its driver to execute.
#[derive(Debug, Clone, PartialEq)]
pub enum ReconcileAction {
    /// Fetch, compile and probe a component, then call [`handle_started`](super::Reconciler::handle_started).
    Start {
        /// The component.
        id: ComponentId,
        /// The version to start.
        request: StartRequest,
    },
    /// Abort the start of a component.
    Cancel(ComponentId),
    /// Start the previous version of a component, retrying until that succeeds, then call
    /// [`handle_fallback_started`](super::Reconciler::handle_fallback_started).
    StartFallback {
        /// The component.
        id: ComponentId,
        /// Its previous version.
        spec: ComponentSpec,
    },
    /// Abort the start of the previous version of a component.
    CancelFallback(ComponentId),
    /// Put the instance that has just started into service, replacing an earlier one, and set the status to running.
    Serve {
        /// The component.
        id: ComponentId,
        /// The version of the instance.
        spec: ComponentSpec,
    },
    /// Begin the long call of the service that serves, once the previous one has ended, and call
    /// [`handle_service_ended`](super::Reconciler::handle_service_ended) when it ends. A later `Serve`, `Stop` or
    /// `Forbid` of the component stops it.
    RunService(ComponentId),
    /// Stop that call, which is not reported as an end. The replica keeps serving its other exports.
    StopService(ComponentId),
    /// Stop a replica that is no longer assigned to this node, or whose service keeps failing.
    Stop(ComponentId),
    /// Stop the replica, if there is one, because the component may not run here, and set the status to failed.
    Forbid {
        /// The component.
        id: ComponentId,
        /// The refused version.
        spec: ComponentSpec,
        /// The reason.
        why: String,
    },
    /// Set the status of a component.
    SetStatus(ComponentId, ReplicaStatus),
    /// Remove the status of a component.
    ClearStatus(ComponentId),
    /// Log and audit a failed start, or the end of a service.
    ReportFailure {
        /// The component.
        id: ComponentId,
        /// The version that failed.
        digest: Digest,
        /// The reason.
        why: String,
    },
    /// Call [`Rollouts::handle_passed`](crate::rollout::Rollouts::handle_passed), and rebuild the desired state.
    Passed {
        /// The component that has passed its check.
        id: ComponentId,
        /// The id of the update.
        update: String,
    },
    /// Let the rollouts check the health of their components.
    CheckUpdates,
}

/// The replicas of one node.
#[derive(Debug, Clone, Default)]
pub struct ReplicaTable {
    /// The components that serve, each with the declaration with which it was started.
    pub serving: BTreeMap<ComponentId, Arc<ComponentSpec>>,
    /// The status of each component that belongs on this node.
    pub statuses: BTreeMap<ComponentId, ReplicaStatus>,
}

impl ReplicaTable {
    /// Records the effect of `action`, for a driver that has no table of its own.
    pub fn apply(&mut self, action: &ReconcileAction) {
        match action {
            ReconcileAction::Serve { id, spec } => {
                self.serving.insert(id.clone(), Arc::new(spec.clone()));
                self.statuses.insert(id.clone(), ReplicaStatus::Running);
            }
            ReconcileAction::Stop(id) => _ = self.serving.remove(id),
            ReconcileAction::Forbid { id, why, .. } => {
                self.serving.remove(id);
                self.statuses.insert(id.clone(), ReplicaStatus::Failed(why.clone()));
            }
            ReconcileAction::SetStatus(id, status) => {
                self.statuses.insert(id.clone(), status.clone());
            }
            ReconcileAction::ClearStatus(id) => _ = self.statuses.remove(id),
            _ => {}
        }
    }

    /// Whether `id` serves as it is declared now.
    pub(crate) fn is_current(&self, desired: &DesiredState, id: &ComponentId) -> bool {
        self.serving.get(id).is_some_and(|spec| is_declared(desired, id, spec))
    }

    /// The reason why `id` is failing, if it is.
    pub(super) fn failure(&self, id: &ComponentId) -> Option<&str> {
        match self.statuses.get(id)? {
            ReplicaStatus::Failed(why) | ReplicaStatus::Retrying(why) => Some(why),
            ReplicaStatus::Starting | ReplicaStatus::Running => None,
        }
    }

    /// The actions that remove everything but `assignments`.
    pub(super) fn retain(
        &self,
        assignments: &BTreeMap<ComponentId, Assignment>,
    ) -> Vec<ReconcileAction> {
        let stopped = self.serving.keys().filter(|id| !assignments.contains_key(id));
        let statuses = self.statuses.iter().filter_map(|(id, status)| match assignments.get(id) {
            Some(Assignment::Run) => None,
            // The start of its replacement is cancelled.
            Some(Assignment::Keep) if self.serving.contains_key(id) => (*status
                != ReplicaStatus::Running)
                .then(|| ReconcileAction::SetStatus(id.clone(), ReplicaStatus::Running)),
            Some(Assignment::Keep) | None => Some(ReconcileAction::ClearStatus(id.clone())),
        });
        stopped.cloned().map(ReconcileAction::Stop).chain(statuses).collect()
    }
}

/// Whether `spec` is the current declaration of the component `id`.
pub(super) fn is_declared(desired: &DesiredState, id: &ComponentId, spec: &ComponentSpec) -> bool {
    desired.app(&id.app).and_then(|app| app.components.get(&id.name)) == Some(spec)
}
