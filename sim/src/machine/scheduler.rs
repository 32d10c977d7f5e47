//! Drives the reconciler of `mesh::core`. Fetching and compiling a component is only the time that it takes.

use std::collections::BTreeMap;

use wattle_contracts::call::{CallError, Source};
use wattle_contracts::id::{ComponentId, Digest};
use wattle_contracts::record::LimitSpec;
use wattle_mesh_core::migrations::{SchemaNeed, SchemaWait};
use wattle_mesh_core::reconciler::{
    NodeHoldings, ReconcileAction, ReconcileInputs, Reconciler, ReplicaTable, StartOutcome,
    StartRequest,
};
use wattle_mesh_core::rollout::StartupProbe;
use wattle_mesh_core::time::Time;
use wattle_mesh_core::{routing, sites};

use super::guests::Ends;
use super::{Cx, Machine, Wake};
use crate::mutant::Mutant;
use crate::simulated_mesh::event::SimEvent;
use crate::wasm::http::{pack_probe, unpack_response};
use crate::wasm::{CallResults, Input, Job};

/// The replicas of a simulated node, and their starts.
#[derive(Debug, Default)]
pub(super) struct SimScheduler {
    pub(super) reconciler: Reconciler,
    pub(super) replicas: ReplicaTable,
    /// The starts in progress, by number.
    pub(super) starts: BTreeMap<u64, SimStart>,
    /// The number of each running service that is real.
    pub(super) services: BTreeMap<ComponentId, u64>,
    /// The last number of a start or a service.
    pub(super) last_start: u64,
    deadline: Option<Time>,
}

#[derive(Debug)]
pub(super) struct SimStart {
    pub(super) id: ComponentId,
    pub(super) request: StartRequest,
    pub(super) is_fallback: bool,
    pub(super) schemas: SchemaWait,
    /// The call that asks for a schema.
    pub(super) asked: Option<(u64, SchemaNeed)>,
    /// The time at which its files have arrived.
    fetched: Time,
}

impl Machine {
    /// Whether a component runs here.
    pub(crate) fn runs(&self, component: &ComponentId) -> bool {
        self.scheduler.replicas.serving.contains_key(component)
    }

    /// The components that run here.
    pub(crate) fn running(&self) -> impl Iterator<Item = &ComponentId> {
        self.scheduler.replicas.serving.keys()
    }

    /// The version in which a component runs here.
    pub(crate) fn version_of(&self, component: &ComponentId) -> Option<Digest> {
        self.scheduler.replicas.serving.get(component).map(|spec| spec.digest)
    }

    /// Whether the version of `id` that all nodes are to run can't be started here. That is this node's failure alone
    /// (docs/internals/decisions/0031).
    pub(crate) fn is_left_behind(&self, id: &ComponentId) -> bool {
        self.desired.update(&id.app).is_none_or(|update| !update.outcome.is_mixed())
            && self.desired.digest(id).is_some_and(|version| self.refuses(&version))
    }

    /// The files that are arriving.
    pub(super) fn downloads(&self, now: Time) -> Vec<Digest> {
        let starts = self.scheduler.starts.values().filter(|start| now < start.fetched);
        starts.map(|start| start.request.spec.digest).collect()
    }

    fn refuses(&self, version: &Digest) -> bool {
        self.settings.refused.get(version).is_some_and(|nodes| nodes.contains(&self.me))
    }

    /// Whether this node answers calls of `target`: it runs it, or holds it.
    pub(super) fn serves_here(&self, target: &ComponentId) -> bool {
        self.desired.call_target(target).is_ok_and(|target| match target.provider {
            Some(spec) if spec.kind.is_stateful() => self.serves_store(target.id),
            Some(spec) => routing::provides(spec, self.me, self.node.labels(self.me)),
            None => self.runs(target.id),
        })
    }

    /// Runs one reconciliation, and announces the result.
    pub(super) fn reconcile(&mut self, cx: &mut Cx<'_>) {
        if self.desired.apps().next().is_none() && !self.scheduler.reconciler.has_announced() {
            return;
        }
        self.plan_measurements(cx);
        self.check_services(cx);
        // Taken out, so that its inputs can borrow the whole machine.
        let mut reconciler = std::mem::take(&mut self.scheduler.reconciler);
        let inputs = ReconcileInputs {
            desired: &self.desired,
            nodes: &self.node.live_nodes(),
            replicas: &self.scheduler.replicas,
            carries: &|labels| routing::carries(self.node.labels(self.me), labels),
            is_called: &|id| self.is_waited_for(id) || self.load.reporter.is_busy(cx.now, id),
            // A scenario has no publishers or revocations, and its node values never change.
            has_replaced_values: &|_| false,
            refusal: &|_, _| None,
            is_only_member: &|| self.is_only_member(cx.now),
            is_shut_out: false,
            computing_time: &|id| {
                let guests = self.guests.as_ref();
                guests.and_then(|guests| guests.computing_time(id, cx.now)).unwrap_or_default()
            },
        };
        let actions = reconciler.reconcile(cx.now, &inputs);
        self.perform_reconcile_actions(actions, cx);
        let mut unavailable = self.home_problems();
        unavailable.extend(self.connect_brokers(cx));
        let holdings = NodeHoldings {
            brokers: self.brokers.clone(),
            stores: self.announced_stores(),
            unavailable,
            ..Default::default()
        };
        let mut runs = self.scheduler.replicas.announcement(self.me, &self.desired, holdings);
        if self.is_broken(Mutant::HideFailedStarts) {
            runs.failing.clear();
        }
        if let Some(runs) = reconciler.announce(runs) {
            self.publish_runs(&runs, cx);
            reconciler.handle_announced(runs);
        }
        let deadline = reconciler.next_deadline(cx.now);
        if std::mem::replace(&mut self.scheduler.deadline, deadline) != deadline {
            deadline.into_iter().for_each(|at| cx.wake(at, Wake::Reconcile));
        }
        self.scheduler.reconciler = reconciler;
    }

    pub(super) fn perform_reconcile_actions(
        &mut self,
        actions: Vec<ReconcileAction>,
        cx: &mut Cx<'_>,
    ) {
        for action in actions {
            if matches!(action, ReconcileAction::Stop(_)) && self.is_broken(Mutant::NeverStop) {
                continue;
            }
            self.perform_service_action(&action, cx);
            let SimScheduler { replicas, starts, last_start, .. } = &mut self.scheduler;
            replicas.apply(&action);
            let mut begin = |id, request, is_fallback| {
                *last_start += 1;
                let download = self.settings.downloads.get(&self.me).copied();
                let fetched = cx.now.plus(download.unwrap_or_default());
                starts.insert(
                    *last_start,
                    SimStart {
                        id,
                        request,
                        is_fallback,
                        schemas: SchemaWait::default(),
                        asked: None,
                        fetched,
                    },
                );
                cx.wake(fetched.plus(self.settings.start), Wake::Compiled(*last_start));
            };
            match action {
                ReconcileAction::Start { id, request } => begin(id, request, false),
                ReconcileAction::StartFallback { id, spec } => {
                    begin(id, StartRequest { spec, check: None }, true);
                }
                ReconcileAction::Cancel(id) => starts.retain(|_, s| s.is_fallback || s.id != id),
                ReconcileAction::CancelFallback(id) => {
                    starts.retain(|_, s| !s.is_fallback || s.id != id);
                }
                ReconcileAction::Serve { id, .. } => {
                    cx.happens(SimEvent::Runs { component: id, is_on: true });
                }
                ReconcileAction::Stop(component) => {
                    cx.happens(SimEvent::Runs { component, is_on: false });
                }
                ReconcileAction::Passed { id, update } => {
                    self.updates.rollouts.handle_passed(&id, &update);
                    self.refresh_desired_state(cx.now);
                }
                _ => {}
            }
        }
    }

    /// Continues a start whose component is fetched and compiled. Only a real component is probed.
    pub(super) fn compiled(&mut self, number: u64, cx: &mut Cx<'_>) {
        let Some(start) = self.scheduler.starts.get(&number) else { return };
        let (id, StartRequest { spec, check }) = (start.id.clone(), start.request.clone());
        if self.refuses(&spec.digest) {
            let failed = StartOutcome::Failed("it can't be started here".into());
            return self.end_start(number, failed, cx);
        }
        if let Err(why) = sites::check_config(&spec) {
            return self.end_start(number, StartOutcome::Failed(why.to_string()), cx);
        }
        if self.ask_for_schema(number, cx) {
            return;
        }
        if !self.settings.code.as_ref().is_some_and(|code| code.has(&id, spec.digest)) {
            return self.end_start(number, StartOutcome::Ready, cx);
        }
        let time = if check.is_some() { StartupProbe::TIMEOUT } else { LimitSpec::MAX_TIME };
        let (function, input) = match check.map(|check| check.probe) {
            None => ("instantiate", Input::Start),
            Some(StartupProbe::Instantiate) => ("instantiate", Input::Instantiate),
            Some(StartupProbe::Request(request)) => match pack_probe(&request) {
                Ok(request) => ("handle", Input::Http(request)),
                Err(error) => return self.probe_ended(number, Err(error), cx),
            },
        };
        if let Some(guests) = self.guests.as_mut() {
            guests.renew(&id, spec.digest);
        }
        let Ok(contract) = &"wasi:http/incoming-handler".parse() else { return };
        let job = Job { source: Source::Gateway, contract, function, input: &input, time };
        self.begin_version(Ends::Probe(number), &id, spec, &job, cx);
    }

    /// Judges the result of the probe of a start.
    pub(super) fn probe_ended(
        &mut self,
        number: u64,
        result: Result<CallResults, CallError>,
        cx: &mut Cx<'_>,
    ) {
        let Some(start) = self.scheduler.starts.get(&number) else { return };
        let judged = match start.request.check.as_ref().map(|check| &check.probe) {
            None | Some(StartupProbe::Instantiate) => {
                StartupProbe::judge_instance(result.map(drop))
            }
            Some(StartupProbe::Request(request)) => {
                let response = result.and_then(|bytes| unpack_response(&bytes));
                request.judge(response.map(|response| response.status()))
            }
        };
        let failed =
            judged.err().map(|why| StartOutcome::Failed(start.schemas.explain(why.to_string())));
        self.end_start(number, failed.unwrap_or(StartOutcome::Ready), cx);
    }

    pub(super) fn end_start(&mut self, number: u64, outcome: StartOutcome, cx: &mut Cx<'_>) {
        let SimScheduler { reconciler, replicas, starts, .. } = &mut self.scheduler;
        let Some(SimStart { id, request, is_fallback, .. }) = starts.remove(&number) else {
            return;
        };
        let actions = if !is_fallback {
            reconciler.handle_started(cx.now, &self.desired, id, request, outcome)
        } else if outcome == StartOutcome::Ready {
            reconciler.handle_fallback_started(&self.desired, replicas, id, request.spec)
        } else {
            // Its retries would all fail, so it never ends.
            return;
        };
        self.perform_reconcile_actions(actions, cx);
        self.changed = true;
    }
}
