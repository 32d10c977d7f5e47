//! Executes or relays calls from other nodes.

use std::collections::BTreeMap;

use wattle_contracts::call::{CallError, CallHeader, ErrorKind};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::Rule;
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_core::authorization::ingress::{RecentCallers, propagation_wait};
use wattle_mesh_core::invoke::retry::WaitTimer;
use wattle_mesh_core::routing::relay::{RelayGuard, RelayRefusal, check_next};
use wattle_mesh_core::time::Time;

use super::frame::{Body, ResponseBody};
use super::streams::Whose;
use super::{Cx, Machine, Wake};
use crate::simulated_mesh::event::SimEvent;
use crate::simulated_mesh::fabric::draw;
use crate::wasm::{CallResults, Input};

/// The calls from other nodes that are in progress here.
#[derive(Debug, Default)]
pub(super) struct Serving {
    passing: RelayGuard,
    pub(super) callers: RecentCallers,
    next: u64,
    waiting: BTreeMap<u64, ArrivedCall>,
    executing: BTreeMap<u64, Executing>,
}

/// A call of a peer that has not begun. It may wait for the records that grant it, and then for its target to wake up.
#[derive(Debug)]
struct ArrivedCall {
    /// The connection, and the number of the call on it.
    stream: (u64, u64),
    origin: NodeId,
    header: CallHeader,
    call: u64,
    bytes: usize,
    input: Input,
    since: Time,
    /// The timer of the wait for its target, once it is admitted.
    admitted: Option<WaitTimer>,
    /// The time of the next step. Wake-ups that were planned before are ignored.
    wakes: Time,
}

#[derive(Debug)]
struct Executing {
    answers: Whom,
    target: ComponentId,
    result: Result<CallResults, ErrorKind>,
}

/// The receiver of an execution's result.
#[derive(Debug)]
pub(super) enum Whom {
    /// An attempt of this node itself.
    Own(u64),
    Peer {
        connection: u64,
        id: u64,
    },
}

impl Serving {
    /// Number of calls of `component` in progress.
    pub(super) fn under_way(&self, component: &ComponentId) -> u32 {
        u32::try_from(self.targets().filter(|target| *target == component).count())
            .unwrap_or(u32::MAX)
    }

    /// The target of each call that is being executed.
    pub(super) fn targets(&self) -> impl Iterator<Item = &ComponentId> {
        self.executing.values().map(|one| &one.target)
    }

    /// Stops responding to requests that arrived over this connection.
    pub(super) fn forget(&mut self, connection: u64) {
        let is_its =
            |whom: &Whom| matches!(whom, Whom::Peer { connection: of, .. } if *of == connection);
        self.executing.retain(|_, one| !is_its(&one.answers));
        self.waiting.retain(|_, one| one.stream.0 != connection);
    }

    /// The targets of the calls that wait for a replica to start here.
    pub(super) fn waited_for(&self) -> impl Iterator<Item = &ComponentId> {
        let admitted = self.waiting.values().filter(|one| one.admitted.is_some());
        admitted.map(|one| &one.header.route.target)
    }

    /// Lets the waiting calls check again.
    pub(super) fn wake_waiting(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now;
        for (id, one) in self.waiting.iter_mut().filter(|(_, one)| now < one.wakes) {
            one.wakes = now;
            cx.wake(now, Wake::Admit(*id));
        }
    }

    pub(super) fn passed(&mut self, passing: (NodeId, u64)) {
        self.passing.end(passing);
    }
}

impl Machine {
    /// Serves the call `id` that `from` has sent over `connection`.
    pub(super) fn serve(
        &mut self,
        from: NodeId,
        (connection, id): (u64, u64),
        header: CallHeader,
        body: Body,
        cx: &mut Cx<'_>,
    ) {
        if header.relay.as_ref().is_some_and(|relay| relay.to != self.me) {
            return self.pass_on((from, connection, id), header, body, cx);
        }
        if self.has_drained() {
            return self.respond(connection, id, Err(self.not_running(&header)), cx);
        }
        match body {
            Body::Call { call, bytes, input } => {
                let (stream, origin, since) = ((connection, id), header.origin(from), cx.now);
                let (admitted, wakes) = (None, since);
                let arrived = ArrivedCall {
                    stream,
                    origin,
                    header,
                    call,
                    bytes,
                    input,
                    since,
                    admitted,
                    wakes,
                };
                self.serving.next += 1;
                self.serving.waiting.insert(self.serving.next, arrived);
                self.advance_arrived(self.serving.next, cx);
            }
            Body::Delivery(delivery) => {
                self.serve_delivery(from, (connection, id), &header, &delivery, cx);
            }
        }
    }

    /// Executes or refuses a call that has arrived, or lets it wait.
    pub(super) fn advance_arrived(&mut self, number: u64, cx: &mut Cx<'_>) {
        if self.serving.waiting.get(&number).is_none_or(|one| cx.now < one.wakes) {
            return;
        }
        let Some(mut one) = self.serving.waiting.remove(&number) else { return };
        let (connection, id) = one.stream;
        match self.waits_until(&mut one, cx.now) {
            Ok(Some(wakes)) => {
                cx.wake(wakes, Wake::Admit(number));
                self.serving.waiting.insert(number, ArrivedCall { wakes, ..one });
            }
            Ok(None) => {
                one.header.time_left = one.header.time_left.saturating_sub(cx.now.since(one.since));
                self.execute(Whom::Peer { connection, id }, &one.header, one.call, &one.input, cx);
            }
            Err(error) => self.respond(connection, id, Err(error), cx),
        }
    }

    /// The end of a call's next wait; `None` if it can begin.
    fn waits_until(&mut self, one: &mut ArrivedCall, now: Time) -> Result<Option<Time>, CallError> {
        let ArrivedCall { origin, header, since, .. } = one;
        let (route, denied) = (&header.route, || CallError::new(ErrorKind::NotAllowed, ""));
        if one.admitted.is_none() {
            if let Err(denial) = self.admit(*origin, route, now) {
                if denial.rule == Rule::Site {
                    return Err(self.not_running(header));
                }
                let wait = propagation_wait(&denial, *since, header.time_left);
                let until = wait.map(|wait| since.plus(wait)).filter(|until| now < *until);
                return until.map(Some).ok_or_else(denied);
            }
            let granted = self.authorize_ingress(route, &one.input, (*origin, one.bytes), now);
            granted.map_err(|_| denied())?;
        }
        let target = &route.target;
        if self.serves_here(target) {
            return Ok(None);
        }
        let has_failed =
            self.node.runs(self.me).is_some_and(|own| own.failing.contains_key(target));
        let gives_up = (has_failed && !self.desired.is_on_trial(target))
            || one.admitted.as_ref().is_some_and(|timer| timer.has_expired(now));
        if gives_up || self.selector().waker(target) != Some(self.me) {
            return Err(self.not_running(header));
        }
        let timer = one.admitted.get_or_insert_default();
        Ok(Some(timer.begin(now, since.plus(header.time_left), self.is_stopping())))
    }

    fn not_running(&self, header: &CallHeader) -> CallError {
        let reason = Reason::NotRunning { target: &header.route.target, node: self.me };
        CallError::new(ErrorKind::Unreachable, reason.to_string())
    }

    /// Relays a call towards its target.
    fn pass_on(
        &mut self,
        (from, connection, id): (NodeId, u64, u64),
        mut header: CallHeader,
        body: Body,
        cx: &mut Cx<'_>,
    ) {
        let Some(relay) = header.relay.as_deref_mut() else { return };
        let to = relay.to;
        let passing = match self.serving.passing.begin(from, relay) {
            Ok(passing) => passing,
            Err(refusal) => {
                return self.respond(connection, id, Err(refusal.error(self.me, to)), cx);
            }
        };
        let next = self
            .node
            .route(to)
            .and_then(|route| Some((self.node.peer_of(route.connection)?, route.is_relayed)));
        let goes_on = next.ok_or(RelayRefusal::NoWay);
        let goes_on = goes_on.and_then(|(peer, is_relayed)| check_next(relay, peer, is_relayed));
        if let Err(refusal) = goes_on {
            self.serving.passed(passing);
            return self.respond(connection, id, Err(refusal.error(self.me, to)), cx);
        }
        header.hops = header.hops.saturating_add(1);
        self.request(Whose::Relayed { connection, id, passing }, to, header, body, cx);
    }

    /// Refuses a call that was not processed, because its store is served elsewhere.
    pub(super) fn refuse(&mut self, answers: Whom, header: &CallHeader, cx: &mut Cx<'_>) {
        let CallError { kind, message, .. } = self.not_running(header);
        self.reply_to(answers, Err(CallError::unprocessed(kind, message)), cx);
    }

    /// Begins to execute a call of a target that is served here, and returns the number of the execution.
    pub(super) fn begin_execution(
        &mut self,
        answers: Whom,
        header: &CallHeader,
        call: u64,
        input: &Input,
        cx: &mut Cx<'_>,
    ) -> u64 {
        let id = self.add_execution(answers, header, call, cx);
        if !self.begin_guest(id, header, input, cx) {
            self.make_up(id, header, cx);
        }
        id
    }

    /// Executes a call that this node's read-only copy serves.
    pub(super) fn execute_on_copy(
        &mut self,
        answers: Whom,
        header: &CallHeader,
        call: u64,
        input: &Input,
        cx: &mut Cx<'_>,
    ) {
        let id = self.add_execution(answers, header, call, cx);
        match self.read_copy(header, input, cx) {
            Some(step) => self.perform_store_step(id, step, cx),
            None => self.make_up(id, header, cx),
        }
    }

    fn add_execution(
        &mut self,
        answers: Whom,
        header: &CallHeader,
        call: u64,
        cx: &mut Cx<'_>,
    ) -> u64 {
        let target = header.route.target.clone();
        self.serving.next += 1;
        let (id, result) = (self.serving.next, Ok(CallResults::default()));
        self.load.begun(&target, cx);
        self.serving.executing.insert(id, Executing { answers, target, result });
        cx.happens(SimEvent::Executed { call });
        id
    }

    /// Simulates a stub component with its configured duration and failure rate.
    fn make_up(&mut self, id: u64, header: &CallHeader, cx: &mut Cx<'_>) {
        let behaviour = self.settings.behaviours.get(&header.route.target);
        let behaviour = behaviour.copied().unwrap_or_default();
        let (takes, result) = match (draw(behaviour.fails_ppm, cx.rng), behaviour.takes) {
            (_, takes) if takes > header.time_left => (header.time_left, Err(ErrorKind::Deadline)),
            (true, takes) => (takes, Err(ErrorKind::Trapped)),
            (false, takes) => (takes, Ok(CallResults::default())),
        };
        if result.is_ok() {
            self.count_stub_call(&header.route.target, cx);
        }
        self.set_result(id, result);
        cx.wake(cx.now.plus(takes), Wake::Serve(id));
    }

    pub(super) fn result_of(&self, id: u64) -> Option<Result<CallResults, ErrorKind>> {
        self.serving.executing.get(&id).map(|executing| executing.result.clone())
    }

    pub(super) fn set_result(&mut self, id: u64, result: Result<CallResults, ErrorKind>) {
        if let Some(executing) = self.serving.executing.get_mut(&id) {
            executing.result = result;
        }
    }

    /// Completes an execution with this result.
    pub(super) fn executed_with(
        &mut self,
        id: u64,
        result: Result<CallResults, ErrorKind>,
        cx: &mut Cx<'_>,
    ) {
        self.set_result(id, result);
        self.executed(id, cx);
    }

    /// Completes an execution.
    pub(super) fn executed(&mut self, id: u64, cx: &mut Cx<'_>) {
        if let Some(Executing { answers, result, .. }) = self.serving.executing.remove(&id) {
            self.answer(answers, result, cx);
        }
    }

    pub(super) fn answer(
        &mut self,
        answers: Whom,
        result: Result<CallResults, ErrorKind>,
        cx: &mut Cx<'_>,
    ) {
        let result = result.map_err(|kind| CallError::new(kind, "")).map(|results| {
            // A stub's results get a typical size.
            let bytes = if results.is_empty() { 64 } else { results.len() };
            ResponseBody::Done { bytes, results }
        });
        self.reply_to(answers, result, cx);
    }

    fn reply_to(
        &mut self,
        answers: Whom,
        result: Result<ResponseBody, CallError>,
        cx: &mut Cx<'_>,
    ) {
        match answers {
            Whom::Own(attempt) => self.attempt_ended(attempt, result, cx),
            Whom::Peer { connection, id } => self.respond(connection, id, result, cx),
        }
    }
}
