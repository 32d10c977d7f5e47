//! Runs the long calls of real services when the reconciler says so. A stub's service never ends.

use std::time::Duration;

use wattle_contracts::call::{CallError, Source};
use wattle_contracts::id::{ComponentId, ContractId};
use wattle_contracts::record::LimitSpec;
use wattle_mesh_core::reconciler::{ReconcileAction, ReplicaStatus};

use super::guests::Ends;
use super::{Cx, Machine, Wake};
use crate::simulated_mesh::event::SimEvent;
use crate::simulated_mesh::observation::Observation;
use crate::wasm::{CallResults, Input, Job};

impl Machine {
    /// Executes the part of `action` that concerns a service.
    pub(super) fn perform_service_action(&mut self, action: &ReconcileAction, cx: &mut Cx<'_>) {
        match action {
            ReconcileAction::RunService(id) if !self.is_draining() => self.run_service(id, cx),
            ReconcileAction::Serve { id, .. }
            | ReconcileAction::StopService(id)
            | ReconcileAction::Stop(id)
            | ReconcileAction::Forbid { id, .. } => self.stop_service(id, cx),
            ReconcileAction::SetStatus(id, status)
                if self.scheduler.replicas.serving.get(id).is_some_and(|spec| spec.service) =>
            {
                let failure = match status {
                    ReplicaStatus::Running => None,
                    ReplicaStatus::Failed(why) | ReplicaStatus::Retrying(why) => Some(why.clone()),
                    ReplicaStatus::Starting => return,
                };
                let observed = Observation::Service { component: id.clone(), failure };
                cx.happens(SimEvent::Observed(Box::new(observed)));
            }
            _ => {}
        }
    }

    /// Ends the services whose connections are no longer granted.
    pub(super) fn check_services(&mut self, cx: &mut Cx<'_>) {
        if let Some(guests) = self.guests.as_mut().filter(|_| !self.scheduler.services.is_empty()) {
            for execution in guests.check_services(&self.desired) {
                cx.wake(cx.now, Wake::Guest(execution));
            }
        }
    }

    /// Stops all services, as a node does when it is about to leave the mesh.
    pub(super) fn stop_services(&mut self, cx: &mut Cx<'_>) {
        while let Some(id) = self.scheduler.services.keys().next().cloned() {
            self.stop_service(&id, cx);
        }
    }

    /// Reports the end of a service to the reconciler, unless it was stopped.
    pub(super) fn service_ended(
        &mut self,
        number: u64,
        result: Result<CallResults, CallError>,
        cx: &mut Cx<'_>,
    ) {
        let ended = self.scheduler.services.extract_if(.., |_, own| *own == number).next();
        let (Some((id, _)), Err(error)) = (ended, result) else { return };
        let reconciler = &mut self.scheduler.reconciler;
        // The runtime measures lost time by the real clock.
        let (why, lost) = (error.message, Duration::ZERO);
        let actions = reconciler.handle_service_ended(cx.now, &self.desired, id, why, lost);
        self.perform_reconcile_actions(actions, cx);
        self.changed = true;
    }

    fn run_service(&mut self, id: &ComponentId, cx: &mut Cx<'_>) {
        let job = Job {
            source: Source::Gateway,
            contract: &ContractId::fixed("wasi", "cli", "run"),
            function: "run",
            input: &Input::Service,
            time: LimitSpec::MAX_TIME,
        };
        self.scheduler.last_start += 1;
        let number = self.scheduler.last_start;
        if self.begin_job(Ends::Service(number), id, &job, cx) {
            self.scheduler.services.insert(id.clone(), number);
        }
    }

    fn stop_service(&mut self, id: &ComponentId, cx: &mut Cx<'_>) {
        if let (Some(_), Some(guests)) = (self.scheduler.services.remove(id), &mut self.guests) {
            for execution in guests.stop_service(id) {
                cx.wake(cx.now, Wake::Guest(execution));
            }
        }
    }
}
