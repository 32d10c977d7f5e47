//! Reconciles the replicas of one node with the desired state: the components that are assigned to
//! it run, and no others.
//!
//! The driver calls [`Reconciler::reconcile`] after every change and at
//! [`Reconciler::next_deadline`], executes the returned actions in order, and reports the end of
//! each start and each service. A replica serves until its replacement is ready.
//!
//! Bounds: one start, one start of the previous version and one failure for each assigned component.

mod announcement;
mod load;
mod replicas;
mod services;
#[cfg(test)]
mod tests;
mod updates;

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::id::{ComponentId, LabelSelector};
use wattle_contracts::record::ComponentSpec;

use crate::desired_state::{DesiredState, Target};
use crate::live_nodes::LiveNodes;
use crate::placement::{Assignment, Assignments, ReplicaState};
use crate::rollout::StartupCheck;
use crate::scaling::Scaling;
use crate::statement::Runs;
use crate::time::Time;
pub use announcement::NodeHoldings;
pub use load::{LOAD_CHECK_INTERVAL, LoadReporter, LoadSnapshot, MEASURE_INTERVAL};
pub use replicas::{ReconcileAction, ReplicaStatus, ReplicaTable};
pub use services::SERVICE_START_TIME;
use services::Services;
pub use updates::{RolloutInputs, placed_on_trial};

/// Delay after the first failure of a start. It is short because an artifact may be on its way.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(500);

/// Delay after each further failure of a start.
pub const START_RETRY_DELAY: Duration = Duration::from_secs(5);

/// A component as it is to run on this node, with the check that it must pass first.
#[derive(Debug, Clone, PartialEq)]
pub struct StartRequest {
    /// The declaration to run.
    pub spec: ComponentSpec,
    /// The probe that the new instance must pass before it serves.
    pub check: Option<StartupCheck>,
}

impl StartRequest {
    fn of(desired: &DesiredState, id: &ComponentId) -> Option<Self> {
        let Ok(Target::Component(spec)) = desired.target(id) else { return None };
        Some(Self { spec: spec.clone(), check: desired.startup_check(id).cloned() })
    }

    /// The id of the update that waits for this start.
    fn update(&self) -> Option<&str> {
        self.check.as_ref()?.update.as_deref()
    }
}

/// The result of a start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StartOutcome {
    /// The instance has passed its check and can serve.
    Ready,
    /// The start failed, with the reason for the operator.
    Failed(String),
}

/// The inputs of one reconciliation.
#[derive(Clone, Copy)]
pub struct ReconcileInputs<'a> {
    /// The desired state.
    pub desired: &'a DesiredState,
    /// The reports of all nodes that are alive.
    pub nodes: &'a LiveNodes<'a>,
    /// The replicas of this node.
    pub replicas: &'a ReplicaTable,
    /// Whether this node carries all of these labels.
    pub carries: &'a dyn Fn(&LabelSelector) -> bool,
    /// Whether calls on this node use a component or wait for it.
    pub is_called: &'a dyn Fn(&ComponentId) -> bool,
    /// Whether node values with which a replica was started have been replaced since.
    pub has_replaced_values: &'a dyn Fn(&ComponentId) -> bool,
    /// The reason why a declaration may not run on this node, if there is one.
    pub refusal: &'a dyn Fn(&ComponentId, &ComponentSpec) -> Option<String>,
    /// Whether this node is the only member of the mesh.
    pub is_only_member: &'a dyn Fn() -> bool,
    /// Whether this node knows that it was revoked.
    pub is_shut_out: bool,
    /// The time for which a service has been computing since it last waited; zero while it waits.
    pub computing_time: &'a dyn Fn(&ComponentId) -> Duration,
}

/// Decides which replicas one node starts, serves and stops.
#[derive(Debug, Default)]
pub struct Reconciler {
    assignments: Assignments,
    starting: BTreeMap<ComponentId, StartRequest>,
    /// The starts of previous versions in place of new ones that fail.
    fallbacks: BTreeMap<ComponentId, ComponentSpec>,
    /// The failed starts, each with the time of its retry. The mesh may change every second, and a
    /// failing component must not be fetched that often.
    failed: BTreeMap<ComponentId, (StartRequest, Time)>,
    services: Services,
    announced: Option<Runs>,
    /// The time at which an announcement that was not published is retried.
    announce_again: Option<Time>,
}

impl Reconciler {
    /// Computes the actions that bring this node to its assignments.
    pub fn reconcile(&mut self, now: Time, inputs: &ReconcileInputs<'_>) -> Vec<ReconcileAction> {
        let assignments = self.assign(now, inputs);
        let mut out = inputs.replicas.retain(&assignments);
        let is_assigned = |id: &ComponentId| assignments.get(id) == Some(&Assignment::Run);
        self.failed.retain(|id, _| is_assigned(id));
        let cancelled = self.starting.extract_if(.., |id, _| !is_assigned(id));
        out.extend(cancelled.map(|(id, _)| ReconcileAction::Cancel(id)));
        let cancelled = self.fallbacks.extract_if(.., |id, spec| {
            !is_assigned(id) || inputs.desired.fallback(id) != Some(&*spec)
        });
        out.extend(cancelled.map(|(id, _)| ReconcileAction::CancelFallback(id)));
        for (id, _) in assignments.iter().filter(|(_, assigned)| **assigned == Assignment::Run) {
            let Some(request) = StartRequest::of(inputs.desired, id) else { continue };
            let is_failing = self.ensure(now, inputs, id, request, &mut out);
            if is_failing && !inputs.replicas.serving.contains_key(id) {
                self.ensure_fallback(inputs, id, &mut out);
            }
        }
        if !self.services.is_empty() {
            let mut replicas = inputs.replicas.clone();
            out.iter().for_each(|action| replicas.apply(action));
            let owns_status = |id: &ComponentId| {
                is_assigned(id) && !self.starting.contains_key(id) && !self.failed.contains_key(id)
            };
            self.services.step(now, inputs, &replicas, owns_status, &mut out);
        }
        out
    }

    /// Handles the end of a [`ReconcileAction::Start`]. Unless the actions contain
    /// [`ReconcileAction::Serve`], the driver drops the instance.
    pub fn handle_started(
        &mut self,
        now: Time,
        desired: &DesiredState,
        id: ComponentId,
        request: StartRequest,
        outcome: StartOutcome,
    ) -> Vec<ReconcileAction> {
        let mut out = Vec::new();
        // Ignore the result of a superseded start.
        if self.starting.get(&id) != Some(&request) {
            return out;
        }
        self.starting.remove(&id);
        if StartRequest::of(desired, &id).as_ref() != Some(&request) {
            // Makes the next reconciliation correct the status.
            self.failed.insert(id, (request, now));
            return out;
        }
        match outcome {
            StartOutcome::Ready => {
                self.failed.remove(&id);
                if let Some(update) = request.update() {
                    out.push(ReconcileAction::Passed { id: id.clone(), update: update.into() });
                }
                let is_update = request.update().is_some();
                self.services.handle_replaced(now, &id);
                let status = self.services.handle_served(&id, &request.spec, is_update);
                out.push(ReconcileAction::Serve { id: id.clone(), spec: request.spec });
                out.extend(status.map(|status| ReconcileAction::SetStatus(id, status)));
            }
            StartOutcome::Failed(why) => {
                let (digest, status) = (request.spec.digest, ReplicaStatus::Failed(why.clone()));
                out.push(ReconcileAction::ReportFailure { id: id.clone(), digest, why });
                out.push(ReconcileAction::SetStatus(id.clone(), status));
                let delay = match self.failed.get(&id) {
                    Some((failed, _)) if *failed == request => START_RETRY_DELAY,
                    _ => FIRST_RETRY_DELAY,
                };
                self.failed.insert(id, (request, now.plus(delay)));
            }
        }
        out.push(ReconcileAction::CheckUpdates);
        out
    }

    /// Handles the end of a [`ReconcileAction::RunService`] that the driver has not stopped. Any end is a failure. If
    /// it repeats, the replica is stopped, and retried like a failed start. `lost` is the part of the run that went into
    /// failed connection attempts, or into the spinning that ended it.
    pub fn handle_service_ended(
        &mut self,
        now: Time,
        desired: &DesiredState,
        id: ComponentId,
        why: String,
        lost: Duration,
    ) -> Vec<ReconcileAction> {
        let Some(service) = self.services.handle_ended(now, &id, why, lost) else {
            return Vec::new();
        };
        let (digest, why) = (service.spec.digest, service.failure());
        let mut out =
            vec![ReconcileAction::ReportFailure { id: id.clone(), digest, why: why.clone() }];

        // While its replacement starts or fails, the status is that one's.
        let is_replaced = self.starting.contains_key(&id) || self.failed.contains_key(&id);
        let request = StartRequest::of(desired, &id)
            .filter(|next| !is_replaced && next.spec == service.spec && next.update().is_none());
        let Some(request) = request else { return out };
        out.push(ReconcileAction::SetStatus(id.clone(), ReplicaStatus::Failed(why)));
        if service.keeps_failing() {
            self.failed.insert(id.clone(), (request, now.plus(service.restart_delay())));
            out.push(ReconcileAction::Stop(id));
        }
        out.push(ReconcileAction::CheckUpdates);
        out
    }

    /// Handles the success of a [`ReconcileAction::StartFallback`]: the previous version serves if
    /// it is still needed. The status stays that of the new version.
    pub fn handle_fallback_started(
        &mut self,
        desired: &DesiredState,
        replicas: &ReplicaTable,
        id: ComponentId,
        spec: ComponentSpec,
    ) -> Vec<ReconcileAction> {
        if self.fallbacks.get(&id) == Some(&spec) {
            self.fallbacks.remove(&id);
        }
        let is_needed = !replicas.serving.contains_key(&id) && desired.fallback(&id) == Some(&spec);
        let Some(status) = replicas.statuses.get(&id).filter(|_| is_needed) else {
            return Vec::new();
        };
        let status = ReconcileAction::SetStatus(id.clone(), status.clone());
        self.services.handle_served(&id, &spec, false);
        vec![ReconcileAction::Serve { id, spec }, status]
    }

    /// Handles a [`ReconcileAction::StartFallback`] that ended without an instance. The next
    /// reconciliation repeats it.
    pub fn handle_fallback_lost(&mut self, id: &ComponentId) {
        self.fallbacks.remove(id);
    }

    /// The start of `id` that is in progress.
    pub fn starting(&self, id: &ComponentId) -> Option<&StartRequest> {
        self.starting.get(id)
    }

    /// The replica counts that follow the load, as of the last reconciliation.
    pub fn scaling(&self) -> &Scaling {
        self.assignments.scaling()
    }

    /// The time of the next reconciliation if nothing changes until then.
    pub fn next_deadline(&self, now: Time) -> Option<Time> {
        // A retry in progress needs no deadline: its end triggers a reconciliation.
        let waiting = self.failed.iter().filter(|(id, _)| !self.starting.contains_key(id));
        let retries = waiting.map(|(_, (_, at))| *at).chain(self.announce_again);
        retries.chain(self.services.next_deadline()).chain(self.assignments.next_update(now)).min()
    }

    /// This node's assignments, given the reports of the others.
    fn assign(
        &mut self,
        now: Time,
        inputs: &ReconcileInputs<'_>,
    ) -> BTreeMap<ComponentId, Assignment> {
        let ReconcileInputs { desired, nodes, replicas, carries, is_called, .. } = *inputs;
        let state = |id: &ComponentId, of| {
            if of == nodes.me() {
                let is_current = replicas.is_current(desired, id);
                return if is_current { ReplicaState::Running } else { ReplicaState::Pending };
            }
            let Some(runs) = nodes.get(of).map(|node| node.runs) else {
                return ReplicaState::Pending;
            };
            let failed = runs.failing.get(id).map(|failure| failure.declaration);
            if runs.components.get(id).is_some_and(|running| desired.accepts(id, running)) {
                ReplicaState::Running
            } else if failed.is_some() && failed == desired.declaration(id) {
                ReplicaState::Failed
            } else {
                ReplicaState::Pending
            }
        };
        let candidates = nodes.candidates();
        let report = |id: &ComponentId, of| load::report(nodes, id, of, is_called);
        self.assignments.handle_load(now, desired.apps(), &candidates, report);
        let mut assignments = self.assignments.update(now, nodes.me(), desired, &candidates, state);
        let may_run = |id: &ComponentId| matches!(desired.target(id), Ok(Target::Component(spec)) if carries(&spec.on));
        let pinned = desired.updates().flat_map(|update| update.pinned()).filter(may_run);
        let pinned = pinned.filter(|id| !services::has_left_pilots(inputs, id));
        assignments.extend(pinned.map(|id| (id, Assignment::Run)));
        assignments.retain(|id, _| !services::is_superseded(inputs, id));
        assignments.retain(|id, _| !desired.is_stopped_by_closing(id));
        // The node's label has changed. The instance of its former site must not serve the new one for a moment.
        let has_moved = |spec: &ComponentSpec| spec.per.is_some() && !carries(&spec.on);
        assignments.retain(|id, _| !replicas.serving.get(id).is_some_and(|spec| has_moved(spec)));
        assignments
    }

    /// Starts a component, unless it runs already or failed a moment ago. Returns whether it is failing afterwards.
    fn ensure(
        &mut self,
        now: Time,
        inputs: &ReconcileInputs<'_>,
        id: &ComponentId,
        request: StartRequest,
        out: &mut Vec<ReconcileAction>,
    ) -> bool {
        let ReconcileInputs { desired, replicas, .. } = *inputs;
        if let Some(why) = (inputs.refusal)(id, &request.spec) {
            // No retry can succeed before a record changes.
            self.failed.remove(id);
            self.cancel(id, out);
            if desired.is_pending(id) && replicas.serving.contains_key(id) {
                // The previous version keeps serving.
                self.failed.insert(id.clone(), (request, now.plus(START_RETRY_DELAY)));
                out.push(ReconcileAction::SetStatus(id.clone(), ReplicaStatus::Failed(why)));
            } else {
                out.push(ReconcileAction::Forbid { id: id.clone(), spec: request.spec, why });
            }
            out.push(ReconcileAction::CheckUpdates);
            return true;
        }
        if self.starting.get(id) == Some(&request) {
            return replicas.failure(id).is_some();
        }
        let was_superseded = self.cancel(id, out);
        let is_current = replicas.is_current(desired, id) && request.update().is_none();
        if is_current && !(inputs.has_replaced_values)(id) {
            // The declaration that failed, or was starting, has been withdrawn.
            if self.failed.remove(id).is_some() || was_superseded {
                out.push(ReconcileAction::SetStatus(id.clone(), ReplicaStatus::Running));
            }
            return false;
        }
        let retry_at = self.failed.get(id).filter(|(failed, _)| *failed == request);
        if retry_at.is_some_and(|(_, at)| now < *at) {
            return replicas.failure(id).is_some();
        }
        if retry_at.is_some() && self.services.has_substitute(now, inputs, id) {
            self.failed.insert(id.clone(), (request, now.plus(START_RETRY_DELAY)));
            return true;
        }
        let failure = retry_at.and(replicas.failure(id));
        let status =
            failure.map_or(ReplicaStatus::Starting, |why| ReplicaStatus::Retrying(why.into()));
        out.push(ReconcileAction::SetStatus(id.clone(), status));
        out.push(ReconcileAction::Start { id: id.clone(), request: request.clone() });
        self.starting.insert(id.clone(), request);
        failure.is_some()
    }

    /// Starts the previous version of a component whose new version fails while nothing serves: it
    /// slept, or the node restarted.
    fn ensure_fallback(
        &mut self,
        inputs: &ReconcileInputs<'_>,
        id: &ComponentId,
        out: &mut Vec<ReconcileAction>,
    ) {
        let Some(spec) = inputs.desired.fallback(id) else { return };
        if !self.fallbacks.contains_key(id)
            && (inputs.carries)(&spec.on)
            && (inputs.refusal)(id, spec).is_none()
        {
            self.fallbacks.insert(id.clone(), spec.clone());
            out.push(ReconcileAction::StartFallback { id: id.clone(), spec: spec.clone() });
        }
    }

    /// Cancels the start of `id`. Returns whether one was in progress.
    fn cancel(&mut self, id: &ComponentId, out: &mut Vec<ReconcileAction>) -> bool {
        let was_starting = self.starting.remove(id).is_some();
        if was_starting {
            out.push(ReconcileAction::Cancel(id.clone()));
        }
        was_starting
    }
}
