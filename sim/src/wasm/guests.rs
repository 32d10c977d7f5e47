//! Executes one node's calls of real components as manually polled futures.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::future::ready;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use wattle_contracts::call::{CallError, ErrorKind, Source};
use wattle_contracts::id::{ComponentId, ContractId, Digest, NodeId};
use wattle_contracts::record::{ComponentHandlers, ComponentSpec, Work};
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::time::Time;
use wattle_runtime::{
    Actor, CallContext, CallStats, Component, Computation, Engine, HandlerCalls, HttpBody, Service,
    ServiceConnections, ServiceEnd, work_of_request,
};

use super::host_call_queue::{
    HostCall, HostCallQueue, ImportCall, Moment, QueuedOutboxCall, QueuedPublication, Shared,
};
use super::http::{BODY, pack_response, unpack_request};
use super::store::client::BLOBSTORE;
use super::store::server::serve_with;
use super::tasks::Tasks;
use super::{CallResults, Input, TimerFiring, code, internal, time_of};
use crate::machine::Settings;
use crate::outside::Caller;
use crate::simulated_mesh::event::SimEvent;

/// The timeout of a call that nobody awaits, such as the rollback of a dropped transaction.
const DETACHED_TIMEOUT: Duration = Duration::from_secs(5);

/// A call that a component is to execute.
pub(crate) struct Job<'a> {
    pub(crate) source: Source,
    pub(crate) contract: &'a ContractId,
    pub(crate) function: &'a str,
    pub(crate) input: &'a Input,
    /// The timeout, unless the component's own limit is shorter.
    pub(crate) time: Duration,
}

/// An effect of an execution. `asked_by` is the execution and the number of its host call, for [`Guests::answer`].
#[derive(Debug)]
pub(crate) enum GuestOutput<T> {
    /// [Resume](Guests::resume) this execution at this time.
    Wake(u64, Time),
    Event(SimEvent),
    Call {
        call: ImportCall,
        time: Duration,
        asked_by: Option<(u64, u64)>,
    },
    Publish {
        message: QueuedPublication,
        asked_by: (u64, u64),
    },
    Outbox {
        call: QueuedOutboxCall,
        asked_by: (u64, u64),
    },
    /// The execution with this token has ended.
    Ended(T, Result<CallResults, CallError>),
}

/// The executions of one node. Each has a token of type `T`, which is returned when it ends.
pub(crate) struct Guests<T> {
    queue: Shared,
    /// Present once a component may spawn tasks.
    tasks: Option<Tasks>,
    /// By version: one may serve while another is on trial.
    actors: BTreeMap<(ComponentId, Digest), (ComponentSpec, Arc<Actor>)>,
    executions: BTreeMap<u64, Execution<T>>,
    next: u64,
}

type CallFuture = Pin<Box<dyn Future<Output = Result<Vec<u8>, CallError>> + Send>>;

struct Execution<T> {
    token: T,
    actor: Arc<Actor>,
    /// `None` for [`Input::Start`] and [`Input::Service`], which are not counted.
    function: Option<String>,
    input: Input,
    state: ExecutionState,
    /// The fuel whose time has passed.
    charged: u64,
    /// The time until which it computes, and is not resumed.
    busy_until: Time,
    deadline: Time,
    /// Present while it runs as a service.
    service: Option<RunningService>,
}

/// The deadline of a service limits only how long it computes at a stretch.
struct RunningService {
    connections: ServiceConnections,
    is_waiting: bool,
}

enum ExecutionState {
    Running(CallFuture),
    /// The call has returned, and the time of its last fuel is passing.
    Returned(Result<CallResults, CallError>),
}

/// Records that a component has yielded rather than blocked.
#[derive(Default)]
struct Flag(AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl<T> std::fmt::Debug for Guests<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Guests").field("executions", &self.executions.len()).finish_non_exhaustive()
    }
}

impl<T> Guests<T> {
    /// No executions yet. `seed` is the source of all their randomness.
    pub(crate) fn new(node: NodeId, seed: u64, settings: Arc<Settings>) -> Self {
        let queue = Shared::new(HostCallQueue::new(node, seed, settings));
        Self { queue, tasks: None, actors: BTreeMap::new(), executions: BTreeMap::new(), next: 0 }
    }

    /// Begins an execution, which runs from its first wake.
    pub(crate) fn begin(
        &mut self,
        token: T,
        (id, component, spec): (&ComponentId, &Component, &ComponentSpec),
        job: &Job<'_>,
        desired: &DesiredState,
        now: Time,
    ) -> Vec<GuestOutput<T>> {
        self.queue.lock().know(id, &spec.from_node, desired.links().get(id, &BLOBSTORE));
        let begun = self.actor(id, component, spec).and_then(|actor| {
            if let Some(app) = desired.app(&id.app) {
                actor.set_handlers(ComponentHandlers::of(app, &id.name));
            }
            let (call, service) = call(Arc::clone(&actor), component, job)?;
            Ok((actor, ExecutionState::Running(call), service))
        });
        let (actor, state, service) = match begun {
            Ok(begun) => begun,
            Err(error) => return vec![GuestOutput::Ended(token, Err(error))],
        };
        let is_counted = !matches!(job.input, Input::Start | Input::Service);
        let function = is_counted.then(|| job.function.to_owned());
        let deadline = now.plus(job.time.min(code::limits(spec).time));
        let input = job.input.clone();
        let execution = Execution {
            token,
            actor,
            function,
            input,
            state,
            charged: 0,
            busy_until: now,
            deadline,
            service,
        };
        self.next += 1;
        self.executions.insert(self.next, execution);
        vec![GuestOutput::Wake(self.next, now), GuestOutput::Wake(self.next, deadline)]
    }

    /// The component as it is declared and configured now. Running calls keep their actor.
    fn actor(
        &mut self,
        id: &ComponentId,
        component: &Component,
        spec: &ComponentSpec,
    ) -> Result<Arc<Actor>, CallError> {
        let version = (id.clone(), spec.digest);
        if let Some((known, actor)) = self.actors.get(&version)
            && known == spec
        {
            return Ok(Arc::clone(actor));
        }
        if self.tasks.is_none() && code::spawns_tasks(component) {
            self.tasks = Some(Tasks::new().map_err(internal)?);
        }
        let actor = self.queue.bind(id, component, spec).map_err(internal)?;
        self.actors.insert(version, (spec.clone(), Arc::clone(&actor)));
        Ok(actor)
    }

    /// Resets the call statistics when a version of a component starts.
    pub(crate) fn renew(&mut self, id: &ComponentId, version: Digest) {
        self.actors.remove(&(id.clone(), version));
    }

    /// The call statistics of a version since it started.
    pub(crate) fn stats(&self, id: &ComponentId, version: Digest) -> CallStats {
        let known = self.actors.get(&(id.clone(), version));
        known.map(|(_, actor)| actor.stats()).unwrap_or_default()
    }

    /// Takes the outcomes of a version's calls, by handler.
    pub(crate) fn take_outcomes(&self, id: &ComponentId, version: Digest) -> Vec<HandlerCalls> {
        let known = self.actors.get(&(id.clone(), version));
        known.map(|(_, actor)| actor.take_outcomes()).unwrap_or_default()
    }

    /// Runs an execution until it waits, has used a step of fuel, or ends.
    pub(crate) fn resume(
        &mut self,
        id: u64,
        (now, wall): (Time, UnixMillis),
        caller: Caller,
        desired: &Arc<DesiredState>,
    ) -> Vec<GuestOutput<T>> {
        let mut out = Vec::new();
        let Entry::Occupied(mut entry) = self.executions.entry(id) else { return out };
        let execution = entry.get_mut();
        if execution.busy_until > now {
            return out;
        }
        let ExecutionState::Running(call) = &mut execution.state else {
            if let Execution { token, state: ExecutionState::Returned(result), .. } = entry.remove()
            {
                out.push(GuestOutput::Ended(token, result));
            }
            return out;
        };
        self.queue.lock().moment = Moment {
            monotonic: u64::try_from(now.elapsed().as_nanos()).unwrap_or(u64::MAX),
            wall: Duration::from_millis(wall.0),
            caller,
        };
        self.queue.lock().desired = Arc::clone(desired);
        let limit = execution.actor.limits().time;
        if execution.service.as_ref().is_some_and(|service| service.is_waiting) {
            execution.deadline = now.plus(limit);
        }
        let is_late = execution.deadline <= now;
        let (polled, has_yielded) = if is_late {
            (Poll::Ready(Err(give_up(&execution.actor, &execution.input))), false)
        } else {
            poll(call, self.tasks.as_ref())
        };
        out.extend(self.queue.lock().take_events().into_iter().map(GuestOutput::Event));
        execution.service.iter_mut().for_each(|service| service.is_waiting = !has_yielded);
        if let Poll::Ready(result) = polled {
            execution.service = None;
            let component = execution.actor.id().clone();
            if let (Err(error), false) = (&result, is_late) {
                let (component, text) = (component.clone(), error.to_string());
                out.push(GuestOutput::Event(SimEvent::Said { component, text }));
            }
            let outcome = result.as_deref().map(Digest::of).map_err(|error| error.kind);
            // This drops the instance, whose open transactions queue their rollbacks, and whose sockets report what is left.
            execution.state = ExecutionState::Returned(result.map(CallResults::from));
            out.extend(self.queue.lock().take_events().into_iter().map(GuestOutput::Event));
            let fuel = self.queue.lock().take_used();
            let fuel = if is_late { 0 } else { fuel };
            if let Some(function) = execution.function.clone() {
                out.push(GuestOutput::Event(SimEvent::Ran { component, function, fuel, outcome }));
            }
            execution.busy_until = now.plus(time_of(fuel.saturating_sub(execution.charged)));
            out.push(GuestOutput::Wake(id, execution.busy_until));
        } else if has_yielded {
            execution.charged = execution.charged.saturating_add(Engine::FUEL_PER_STEP);
            execution.busy_until = now.plus(time_of(Engine::FUEL_PER_STEP));
            out.push(GuestOutput::Wake(id, execution.busy_until));
        }
        let time_left =
            if execution.service.is_some() { limit } else { execution.deadline.since(now) };
        let calls = self.queue.lock().take_calls().into_iter();
        out.extend(calls.map(|(request, call)| match call {
            HostCall::Import(call) => {
                let time = call.timeout.map_or(time_left, |timeout| timeout.min(time_left));
                GuestOutput::Call { call, time, asked_by: Some((id, request)) }
            }
            HostCall::Detached(call) => {
                GuestOutput::Call { call, time: DETACHED_TIMEOUT, asked_by: None }
            }
            HostCall::Publish(message) => GuestOutput::Publish { message, asked_by: (id, request) },
            HostCall::Outbox(call) => GuestOutput::Outbox { call, asked_by: (id, request) },
            HostCall::Sleep { until } => {
                let until = Time::since_start(Duration::from_micros(until.div_ceil(1000)));
                GuestOutput::Wake(id, until.max(now))
            }
        }));
        out
    }

    /// The time since the service of `component` last waited, if it is computing.
    pub(crate) fn computing_time(&self, component: &ComponentId, now: Time) -> Option<Duration> {
        let computing = self.executions.values().find(|execution| {
            execution.actor.id() == component
                && execution.service.as_ref().is_some_and(|service| !service.is_waiting)
        })?;
        Some(computing.actor.limits().time.saturating_sub(computing.deadline.since(now)))
    }

    /// Stops the service of `component`. Returns its execution, which must be resumed.
    pub(crate) fn stop_service(&mut self, component: &ComponentId) -> Vec<u64> {
        self.end_services(|id, _| (id == component).then(|| Ok(Vec::new())))
    }

    /// Ends the services with a connection that `desired` does not grant. Returns their executions, which must be resumed.
    pub(crate) fn check_services(&mut self, desired: &Arc<DesiredState>) -> Vec<u64> {
        self.queue.lock().desired = Arc::clone(desired);
        self.end_services(|_, connections| connections.check().err().map(|end| Err(ended(&end))))
    }

    /// Drops the instance of each service for which there is a `result`.
    fn end_services(
        &mut self,
        result: impl Fn(&ComponentId, &ServiceConnections) -> Option<Result<Vec<u8>, CallError>>,
    ) -> Vec<u64> {
        let ended = self.executions.iter_mut().filter_map(|(id, execution)| {
            let result = result(execution.actor.id(), &execution.service.as_ref()?.connections)?;
            execution.state = ExecutionState::Running(Box::pin(ready(result)));
            (execution.service, execution.deadline) = (None, Time::NEVER);
            Some(*id)
        });
        ended.collect()
    }

    /// Delivers the answer to a host call. The execution `id` must be resumed afterwards.
    pub(crate) fn answer(&mut self, (id, request): (u64, u64), answer: Result<Vec<u8>, CallError>) {
        let state = self.executions.get(&id).map(|execution| &execution.state);
        if matches!(state, Some(ExecutionState::Running(_))) {
            self.queue.lock().answer(request, answer);
        }
    }
}

/// The future that executes `job`, and the service if it is one.
fn call(
    actor: Arc<Actor>,
    component: &Component,
    job: &Job<'_>,
) -> Result<(CallFuture, Option<RunningService>), CallError> {
    let context = CallContext::untimed(job.source.clone());
    let (contract, function) = (job.contract.clone(), job.function.to_owned());
    let call: CallFuture = match job.input.clone() {
        Input::Service => {
            let Service { run, connections } = actor.service(Computation::default());
            let service = RunningService { connections, is_waiting: true };
            return Ok((Box::pin(async move { Err(ended(&run.await)) }), Some(service)));
        }
        Input::Store(call) => Box::pin(serve_with(actor, context, call)),
        Input::Bytes(bytes) => {
            Box::pin(async move { actor.call(context, &contract, &function, &bytes).await })
        }
        Input::Messages(batch) => {
            Box::pin(async move { batch.run(&actor, context).await.map(|()| Vec::new()) })
        }
        Input::Timer(firing) => Box::pin(async move {
            actor.handle_timer(context, TimerFiring::clone(&firing)).await.map(|()| Vec::new())
        }),
        Input::Http(bytes) => {
            let request = unpack_request(&bytes)?.map(HttpBody::full);
            Box::pin(async move {
                let response = actor.http_whole(context, request, BODY).await?;
                pack_response(&response.map(|body| body.to_vec())).map(|bytes| bytes.to_vec())
            })
        }
        Input::Instantiate | Input::Start => {
            Box::pin(async move { actor.instantiate(context).await.map(|()| Vec::new()) })
        }
        input @ (Input::Text(_) | Input::Nothing) => {
            let text = if let Input::Text(text) = input { text } else { "".into() };
            let found = code::export(component, &contract, &function);
            let own = found.and_then(|(contract, _)| contract.cloned());
            Box::pin(async move {
                let results = actor.call_wave(context, own.as_ref(), &function, &text).await;
                results.map(String::into_bytes)
            })
        }
    };
    Ok((call, None))
}

/// The result of a service's execution.
fn ended(end: &ServiceEnd) -> CallError {
    CallError::new(ErrorKind::Trapped, end.to_string())
}

/// Counts the timeout of a call with `input`, and returns its error.
fn give_up(actor: &Actor, input: &Input) -> CallError {
    match input {
        Input::Http(bytes) => {
            actor.give_up(unpack_request(bytes).ok().as_ref().map(work_of_request))
        }
        Input::Messages(batch) => actor.give_up(Some(Work::Message(batch.subject()))),
        Input::Timer(firing) => actor.give_up(Some(Work::Timer(&firing.timer))),
        Input::Bytes(_) | Input::Store(_) => actor.give_up(Some(Work::Call)),
        Input::Service => ended(&ServiceEnd::Spun(actor.limits().time)),
        Input::Nothing | Input::Text(_) | Input::Instantiate | Input::Start => actor.give_up(None),
    }
}

/// Polls a call and the node's tasks until neither makes progress. Also returns whether the call has yielded for fuel.
fn poll(call: &mut CallFuture, tasks: Option<&Tasks>) -> (Poll<Result<Vec<u8>, CallError>>, bool) {
    let flag = Arc::new(Flag::default());
    let waker = Waker::from(Arc::clone(&flag));
    loop {
        // A task that has its answer hands it over first.
        tasks.into_iter().for_each(Tasks::go_on);
        flag.0.store(false, Ordering::Relaxed);
        let inside = tasks.map(Tasks::enter);
        let polled = call.as_mut().poll(&mut Context::from_waker(&waker));
        drop(inside);
        let has_yielded = flag.0.load(Ordering::Relaxed);
        // New tasks queue their host calls, or complete at once.
        tasks.into_iter().for_each(Tasks::go_on);
        if polled.is_ready() || has_yielded || !flag.0.load(Ordering::Relaxed) {
            return (polled, has_yielded);
        }
    }
}
