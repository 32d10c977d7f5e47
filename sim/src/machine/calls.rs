//! Calls that begin here, from the choice of their link to their end. Drives [`Invocation`] and [`Retry`].

mod choice;
mod replicated;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use wattle_contracts::call::{CallError, CallHeader, CallRoute, ErrorKind, TraceContext};
use wattle_contracts::id::{ComponentId, ContractId, NodeId};
use wattle_contracts::record::LinkOptions;
use wattle_mesh_core::invoke::retry::{
    Departures, Retry, RetryContext, RetryStep, classify_failure,
};
use wattle_mesh_core::invoke::{Budgets, Invocation, Step, Verdict, may_repeat};
use wattle_mesh_core::routing::{MeshView as _, NodeSelector, RemoteNode, Router, ServingNode};
use wattle_mesh_core::time::Time;

use super::frame::Body;
use super::serve::Whom;
use super::streams::Whose;
use super::{Cx, Machine, Wake};
use crate::mutant::Mutant;
use crate::simulated_mesh::event::SimEvent;
use crate::wasm::{CallResults, Input};

/// A request to make a call.
#[derive(Debug, Clone)]
pub(crate) struct Calling {
    /// Its number in this run.
    pub(crate) call: u64,
    /// The calling component, or `None` for an operator and for the gateway, which has a request instead.
    pub(crate) from: Option<ComponentId>,
    /// The target, unless a link determines it.
    pub(crate) to: Option<ComponentId>,
    pub(crate) contract: ContractId,
    pub(crate) function: String,
    pub(crate) bytes: usize,
    pub(crate) time: Duration,
    /// The call's input.
    pub(crate) input: Input,
    /// The execution that awaits the result, and the number of its host call.
    pub(crate) asked_by: Option<(u64, u64)>,
}

/// The calls in progress on one node.
#[derive(Debug, Default)]
pub(super) struct Calls {
    router: Router,
    budgets: Budgets,
    departures: Departures,
    next: u64,
    outgoing: BTreeMap<u64, Outgoing>,
}

#[derive(Debug)]
struct Outgoing {
    calling: Calling,
    route: Arc<CallRoute>,
    options: LinkOptions,
    deadline: Time,
    phase: CallPhase,
    /// The time of the next step. Wake-ups that were planned before are ignored.
    wakes: Time,
}

#[derive(Debug)]
enum CallPhase {
    /// The first attempt is under way.
    First,
    /// The link allows repeats. The error is that of the last attempt.
    Repeating(Invocation, Option<CallError>),
    Retrying(Retry),
    /// The target is a replicated store.
    Replicated(replicated::Following),
}

impl Calls {
    /// Whether a call from outside the mesh is under way.
    pub(super) fn has_requests(&self) -> bool {
        self.outgoing.values().any(|one| one.calling.asked_by.is_none())
    }

    /// The targets of the calls that wait for a node.
    fn waited_for(&self) -> impl Iterator<Item = &ComponentId> {
        let waits = |one: &&Outgoing| matches!(one.phase, CallPhase::Retrying(_));
        self.outgoing.values().filter(waits).map(|one| &one.route.target)
    }
}

impl Outgoing {
    fn wake_at(&mut self, at: Time, id: u64, cx: &mut Cx<'_>) {
        self.wakes = at;
        cx.wake(at, Wake::Call(id));
    }
}

impl Machine {
    /// Starts a call from this node.
    pub(crate) fn call(&mut self, calling: Calling, cx: &mut Cx<'_>) {
        let (call, time, deadline) = (calling.call, calling.time, cx.now.plus(calling.time));
        let (route, options) = match self.resolve(&calling, cx) {
            Ok(resolved) => resolved,
            Err(kind) => {
                cx.happens(SimEvent::CallBegan { call, may_repeat: false, time });
                return self.tell_end(&calling, Err(kind), cx);
            }
        };
        let may_repeat = may_repeat(&options, &calling.function);
        cx.happens(SimEvent::CallBegan { call, may_repeat, time });
        let hedge = options.hedge_millis.map(|millis| Duration::from_millis(millis.into()));
        let (mut phase, mut options) = (CallPhase::First, options);
        let to = match self.serving_node(&route.target, &options) {
            _ if self.reads_copy(&route, &calling.input, cx.disk) => Some(Ok(self.me)),
            _ if self.replication_of(&route.target).is_some() => {
                let mode = self.replication_of(&route.target);
                phase = CallPhase::Replicated(replicated::Following::new(&route, mode));
                None
            }
            ServingNode::Local => Some(Ok(self.me)),
            ServingNode::Remote(RemoteNode::Home(node) | RemoteNode::Pinned(node)) => {
                options = LinkOptions::ONCE;
                Some(Ok(node))
            }
            ServingNode::Remote(_) if may_repeat || self.is_broken(Mutant::RepeatEverything) => {
                phase = CallPhase::Repeating(Invocation::new(cx.now, deadline, hedge), None);
                None
            }
            ServingNode::Remote(_) => {
                let selector =
                    NodeSelector { me: self.me, desired: &self.desired, view: &self.node };
                let pick = |found: &[_]| self.calls.router.pick(cx.now, found, cx.rng);
                Some(selector.choose(&route.target, &options, &[], pick))
            }
        };
        self.calls.next += 1;
        let (id, route) = (self.calls.next, Arc::new(route));
        let wakes = if to.is_some() { Time::NEVER } else { cx.now };
        self.calls
            .outgoing
            .insert(id, Outgoing { calling, route, options, deadline, phase, wakes });
        match to {
            Some(to) => self.attempt_call(id, to, cx),
            None => self.advance_call(id, cx),
        }
        self.settle(cx);
    }

    /// Whether a call waits here for `component` to be started.
    pub(super) fn is_waited_for(&self, component: &ComponentId) -> bool {
        let mut targets = self.calls.waited_for().chain(self.serving.waited_for());
        !self.runs(component) && targets.any(|target| target == component)
    }

    /// The view has changed: nodes may have departed or fallen silent, and waiting calls may proceed.
    pub(super) fn step_calls(&mut self, cx: &mut Cx<'_>) {
        if self.desired.apps().next().is_some() {
            let selector = NodeSelector { me: self.me, desired: &self.desired, view: &self.node };
            self.calls.departures.update(cx.now, &selector);
        }
        for (id, outgoing) in &mut self.calls.outgoing {
            if let CallPhase::Repeating(call, _) = &mut outgoing.phase {
                call.check_silence(cx.now, |node| self.node.is_silent(*node));
            }
            let polls = matches!(outgoing.phase, CallPhase::Replicated(_));
            if cx.now < outgoing.wakes && outgoing.wakes != Time::NEVER && !polls {
                outgoing.wake_at(cx.now, *id, cx);
            }
        }
        self.serving.wake_waiting(cx);
    }

    /// Takes the next step of a call that is repeated or retried, if that is due.
    pub(super) fn advance_call(&mut self, id: u64, cx: &mut Cx<'_>) {
        let Some(outgoing) = self.calls.outgoing.get(&id).filter(|one| one.wakes <= cx.now) else {
            return;
        };
        let runs_here = self.runs(&outgoing.route.target);
        let (is_stopping, is_timed) = (self.is_stopping(), !self.is_broken(Mutant::NoDeadline));
        let is_replayable = !self.is_broken(Mutant::NeverRetry);
        let Calls { router, budgets, departures, outgoing, .. } = &mut self.calls;
        let Some(outgoing) = outgoing.get_mut(&id) else { return };
        let Outgoing { route, options, deadline, phase, wakes, .. } = outgoing;
        let (now, target, deadline) = (cx.now, &route.target, *deadline);
        let selector = NodeSelector { me: self.me, desired: &self.desired, view: &self.node };
        let mut pick = |found: &[_]| router.pick(now, found, cx.rng);
        *wakes = Time::NEVER;
        match phase {
            CallPhase::First => {}
            &mut CallPhase::Replicated(state) => self.advance_replicated(id, state, cx),
            CallPhase::Repeating(call, failed) => match call.next(now, budgets.of(target)) {
                Step::Wait(until) if is_timed => outgoing.wake_at(until, id, cx),
                Step::Wait(_) => {}
                Step::GiveUp => {
                    let error = failed.take();
                    let error = error.unwrap_or_else(|| CallError::new(ErrorKind::Deadline, ""));
                    self.retry_call(id, error, None, cx);
                }
                Step::Begin { hedge, .. } => {
                    let to = call
                        .place(hedge, |tried| selector.choose(target, options, tried, &mut pick));
                    match &to {
                        Some(Ok(to)) => call.asked(*to),
                        Some(Err(_)) => {}
                        None => call.skipped(budgets.of(target)),
                    }
                    outgoing.wake_at(now, id, cx);
                    to.into_iter().for_each(|to| self.attempt_call(id, to, cx));
                }
            },
            CallPhase::Retrying(retry) => {
                let context = RetryContext {
                    selector,
                    departures,
                    target,
                    options,
                    deadline,
                    is_replayable,
                    runs_here,
                    is_stopping,
                };
                match retry.next(now, &context, pick) {
                    RetryStep::Attempt(to) => self.attempt_call(id, Ok(to), cx),
                    RetryStep::ServeLocally => self.attempt_call(id, Ok(self.me), cx),
                    RetryStep::Wait(until) => outgoing.wake_at(until, id, cx),
                    RetryStep::GiveUp => {
                        if let CallPhase::Retrying(retry) =
                            std::mem::replace(phase, CallPhase::First)
                        {
                            self.end_call(id, Err(retry.into_error().kind), cx);
                        }
                    }
                }
            }
        }
    }

    /// Makes one attempt on `to`, if there is a node.
    fn attempt_call(&mut self, id: u64, to: Result<NodeId, CallError>, cx: &mut Cx<'_>) {
        let to = match to {
            Ok(to) => to,
            Err(error) => return self.call_ended(id, None, Err(error), cx),
        };
        let Some(Outgoing { calling, route, deadline, .. }) = self.calls.outgoing.get(&id) else {
            return;
        };
        let (call, bytes, input) = (calling.call, calling.bytes, calling.input.clone());
        let header = CallHeader {
            time_left: deadline.since(cx.now),
            trace: TraceContext::default(),
            route: Arc::clone(route),
            hops: 1,
            relay: None,
        };
        if to == self.me {
            let attempt = self.new_attempt(Whose::Call(id), to, None, header.time_left, cx);
            return self.execute(Whom::Own(attempt), &header, call, &input, cx);
        }
        self.calls.router.began(to);
        self.request(Whose::Call(id), to, header, Body::Call { call, bytes, input }, cx);
    }

    /// Handles the result of a call's attempt on `to`.
    pub(super) fn call_answered(
        &mut self,
        id: u64,
        to: NodeId,
        mut result: Result<CallResults, CallError>,
        cx: &mut Cx<'_>,
    ) {
        if let Some(outgoing) = self.calls.outgoing.get(&id).filter(|_| to != self.me) {
            let mut for_router = Ok(());
            result = result.map_err(|error| {
                let (error, outcome) =
                    classify_failure(error, &outgoing.route.target, to, |_| false);
                for_router = outcome;
                error
            });
            self.calls.router.ended(cx.now, to, for_router);
        }
        self.call_ended(id, Some(to), result, cx);
    }

    fn call_ended(
        &mut self,
        id: u64,
        by: Option<NodeId>,
        result: Result<CallResults, CallError>,
        cx: &mut Cx<'_>,
    ) {
        let Some(outgoing) = self.calls.outgoing.get_mut(&id) else { return };
        let outcome = result.as_ref().map(drop).map_err(|error| error.kind);
        match (&mut outgoing.phase, result, by) {
            (CallPhase::Repeating(call, failed), result, _) => {
                match (call.ended(cx.now, by, outcome, cx.rng), result) {
                    (Verdict::GoesOn, Err(error)) => *failed = Some(error),
                    (_, Err(error)) => return self.retry_call(id, error, None, cx),
                    (_, Ok(results)) => {
                        let router = &mut self.calls.router;
                        call.waiting().iter().for_each(|node| router.lost_hedge(cx.now, *node));
                        return self.end_call(id, Ok(results), cx);
                    }
                }
            }
            (_, Ok(results), _) => return self.end_call(id, Ok(results), cx),
            (CallPhase::Replicated(_), Err(error), Some(_)) => {
                return self.replica_failed(id, &error, cx);
            }
            (CallPhase::Retrying(retry), Err(error), Some(by)) => retry.handle_failure(by, error),
            (_, Err(error), _) => return self.retry_call(id, error, by, cx),
        }
        outgoing.wake_at(cx.now, id, cx);
    }

    /// Hands a call that has failed, on `asked` if a node was called, to its retries.
    fn retry_call(&mut self, id: u64, error: CallError, asked: Option<NodeId>, cx: &mut Cx<'_>) {
        self.cancel_attempts(id, cx);
        let Some(outgoing) = self.calls.outgoing.get_mut(&id) else { return };
        (outgoing.phase, outgoing.wakes) = (CallPhase::Retrying(Retry::new(error, asked)), cx.now);
        self.advance_call(id, cx);
    }

    fn cancel_attempts(&mut self, id: u64, cx: &Cx<'_>) {
        for to in self.streams.cancel(id).filter(|to| *to != self.me) {
            self.calls.router.ended(cx.now, to, Err(ErrorKind::Cancelled));
        }
    }

    fn end_call(&mut self, id: u64, outcome: Result<CallResults, ErrorKind>, cx: &mut Cx<'_>) {
        self.cancel_attempts(id, cx);
        if let Some(outgoing) = self.calls.outgoing.remove(&id) {
            self.tell_end(&outgoing.calling, outcome, cx);
        }
    }

    fn tell_end(
        &mut self,
        calling: &Calling,
        outcome: Result<CallResults, ErrorKind>,
        cx: &mut Cx<'_>,
    ) {
        let how = outcome.as_ref().map(drop).map_err(|kind| *kind);
        cx.happens(SimEvent::CallEnded { call: calling.call, outcome: how });
        self.responded(calling, &outcome, cx);
        self.schema_answered(calling.call, &outcome, cx);
        if let Some(asked_by) = calling.asked_by {
            self.guest_answered(asked_by, outcome, cx);
        }
    }
}
