//! Executes calls of real components, and serves their calls to the mesh.

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt as _;
use wattle_contracts::call::{CallError, CallHeader, ErrorKind, Source};
use wattle_contracts::id::{ComponentId, Subject};
use wattle_contracts::message::{MAX_BODY, OutboxError, OutboxPlan, Published};
use wattle_contracts::provider::PublishError;
use wattle_contracts::record::{ComponentSpec, LimitSpec, ProviderKind};
use wattle_contracts::wire;
use wattle_mesh_core::outbox::{
    CONTRACT, DELIVERY_FUNCTION, MessageOrigin, OutboxCall, OutboxCallError, OutboxWriter,
    PreparedCall,
};
use wattle_mesh_core::stores::Writers;
use wattle_mesh_core::timers::Firing;

use super::calls::Calling;
use super::{Cx, Machine, Wake};
use crate::wasm::{
    self, CallResults, GuestOutput, Guests, Input, Job, MessageBatch, QueuedOutboxCall,
    QueuedPublication, TimerFiring,
};

/// Timeout of a message handler, unless the component's own limit is shorter. As in a real node.
const HANDLER: Duration = Duration::from_secs(300);

/// The interface that a component exports for timers.
const TIMER_HANDLER: &str = "wattle:timers/handler";

/// The operation that completes when an execution ends.
#[derive(Debug, Clone, Copy)]
pub(super) enum Ends {
    /// An execution of a call.
    Serve(u64),
    /// The next message of a delivery.
    Handle(u64),
    /// A call by a timer.
    Timer(u64),
    /// The startup probe of a component.
    Probe(u64),
    /// The long call of a service.
    Service(u64),
}

impl Machine {
    /// Executes a call on a real component or a store. Returns false if the callee is a stub.
    pub(super) fn begin_guest(
        &mut self,
        serve: u64,
        header: &CallHeader,
        input: &Input,
        cx: &mut Cx<'_>,
    ) -> bool {
        let Some(code) = &self.settings.code else { return false };
        let route = &header.route;
        let target = &route.target;
        let provider = self.desired.call_target(target).ok().and_then(|target| target.provider);
        let provider = provider.map(|spec| spec.kind.clone());
        match (provider, input) {
            (Some(kind), Input::Store(call)) => {
                let time = (cx.now, cx.now.plus(header.time_left));
                let schema = self.schema_for(target, &call.request);
                let allowed =
                    Writers::of(&self.desired, target).check(self.node.labels(call.origin));
                let refusal = allowed
                    .err()
                    .and_then(|denial| self.stores.refuse_write(target, call, &denial));
                let step = refusal.unwrap_or_else(|| {
                    self.stores.accept(serve, (target, &kind), (call, schema), time, code)
                });
                self.perform_store_step(serve, step, cx);
                return true;
            }
            (Some(ProviderKind::HttpClient { hosts }), Input::Http(request)) => {
                self.ask_outside(serve, &hosts, header, request, cx);
                return true;
            }
            (Some(_), _) => {
                if let (Source::Component(caller), Input::Bytes(_)) = (&route.source, input) {
                    let contract = route.contract.unversioned();
                    cx.lacks(caller, format!("it calls {contract} of {target}, which is not simulated: set `made-up = true` for it"));
                }
                return false;
            }
            (None, Input::Http(_)) => {}
            // A caller without an HTTP request expects a stub response.
            (None, _) if wasm::is_http(&route.contract) => return false,
            (None, _) => {}
        }
        let job = Job {
            source: route.source.clone(),
            contract: &route.contract,
            function: &route.function,
            input,
            time: header.time_left,
        };
        self.begin_job(Ends::Serve(serve), target, &job, cx)
    }

    /// Passes a message to a real component. Returns false if it is a stub.
    pub(super) fn begin_handling(
        &mut self,
        delivery: u64,
        target: &ComponentId,
        batch: &Arc<MessageBatch>,
        cx: &mut Cx<'_>,
    ) -> bool {
        if self.settings.code.is_none() {
            return false;
        }
        let Ok(contract) = CONTRACT.parse() else { return false };
        let job = Job {
            source: Source::Messages,
            contract: &contract,
            function: DELIVERY_FUNCTION,
            input: &Input::Messages(Arc::clone(batch)),
            time: HANDLER,
        };
        self.begin_job(Ends::Handle(delivery), target, &job, cx)
    }

    /// Passes a timer to a real component. Returns false if it is a stub.
    pub(super) fn begin_timer(&mut self, id: u64, firing: &Firing, cx: &mut Cx<'_>) -> bool {
        let Ok(contract) = TIMER_HANDLER.parse() else { return false };
        let input = TimerFiring {
            timer: firing.timer.name.to_string(),
            planned: firing.planned.0,
            attempt: firing.attempt,
        };
        let job = Job {
            source: Source::Messages,
            contract: &contract,
            function: "handle",
            input: &Input::Timer(Arc::new(input)),
            time: LimitSpec::MAX_TIME,
        };
        self.begin_job(Ends::Timer(id), &firing.component, &job, cx)
    }

    pub(super) fn begin_job(
        &mut self,
        ends: Ends,
        target: &ComponentId,
        job: &Job<'_>,
        cx: &mut Cx<'_>,
    ) -> bool {
        let serving = self.scheduler.replicas.serving.get(target).map(|spec| &**spec);
        let declared = || self.desired.app(&target.app)?.components.get(&target.name);
        let Some(spec) = serving.or_else(declared).cloned() else { return false };
        self.begin_version(ends, target, spec, job, cx)
    }

    /// Begins an execution in the given version of the component.
    pub(super) fn begin_version(
        &mut self,
        ends: Ends,
        target: &ComponentId,
        spec: ComponentSpec,
        job: &Job<'_>,
        cx: &mut Cx<'_>,
    ) -> bool {
        let Some(code) = &self.settings.code else { return false };
        let Some(component) = code.component(target, &spec) else { return false };
        let guests = self.guests.get_or_insert_with(|| {
            Box::new(Guests::new(self.me, cx.rng.random(), Arc::clone(&self.settings)))
        });
        let outputs = guests.begin(ends, (target, component, &spec), job, &self.desired, cx.now);
        self.perform_guest_outputs(outputs, cx);
        true
    }

    /// Resumes an execution.
    pub(super) fn guest_due(&mut self, id: u64, cx: &mut Cx<'_>) {
        let Some(guests) = self.guests.as_mut() else { return };
        let outputs = guests.resume(id, (cx.now, cx.wall), cx.caller, &self.desired);
        self.perform_guest_outputs(outputs, cx);
    }

    fn perform_guest_outputs(&mut self, outputs: Vec<GuestOutput<Ends>>, cx: &mut Cx<'_>) {
        let told = |result: Result<CallResults, CallError>| result.map_err(|error| error.kind);
        for output in outputs {
            match output {
                GuestOutput::Wake(id, at) => cx.wake(at, Wake::Guest(id)),
                GuestOutput::Event(event) => cx.happens(event),
                GuestOutput::Call { call, time, asked_by } => {
                    let calling = Calling {
                        // The scenario's own calls have lower numbers.
                        call: cx.rng.random::<u64>() | 1 << 63,
                        from: Some(call.from),
                        to: None,
                        contract: call.contract,
                        function: call.function,
                        bytes: call.bytes,
                        time,
                        input: call.input,
                        asked_by,
                    };
                    self.call(calling, cx);
                }
                GuestOutput::Publish { message, asked_by } => {
                    if let Err(error) = self.guest_publishes(asked_by, message, cx) {
                        self.answer_guest(asked_by, Err(error), cx);
                    }
                }
                GuestOutput::Outbox { call, asked_by } => {
                    let plan = wire::encode(&self.plan_outbox(&call, cx));
                    let internal = |error| CallError::new(ErrorKind::Internal, format!("{error}"));
                    self.answer_guest(asked_by, plan.map_err(internal), cx);
                }
                GuestOutput::Ended(ends, result) => {
                    self.watch_outcomes(cx);
                    match ends {
                        Ends::Serve(id) => self.executed_with(id, told(result), cx),
                        Ends::Handle(id) => self.handled_with(id, result.map(drop), cx),
                        Ends::Timer(id) => self.timer_ended(id, told(result).map(drop), cx),
                        Ends::Probe(id) => self.probe_ended(id, result, cx),
                        Ends::Service(id) => self.service_ended(id, result, cx),
                    }
                }
            }
        }
    }

    /// Delivers the result of a call that a component made.
    pub(super) fn guest_answered(
        &mut self,
        asked_by: (u64, u64),
        outcome: Result<CallResults, ErrorKind>,
        cx: &mut Cx<'_>,
    ) {
        let answer = outcome.map(|bytes| bytes.to_vec()).map_err(wasm::call_error);
        self.answer_guest(asked_by, answer, cx);
    }

    fn guest_publishes(
        &mut self,
        asked_by: (u64, u64),
        publication: QueuedPublication,
        cx: &mut Cx<'_>,
    ) -> Result<(), CallError> {
        let QueuedPublication { from: source, subject, body, durable, databases } = publication;
        let subject = subject.parse::<Subject>();
        let subject = subject.map_err(|e| CallError::new(ErrorKind::NotLinked, e.to_string()))?;
        let function = if durable { "publish-durable" } else { "publish" };
        let Some(from) = self.authorize_publish(&source, &subject, function, body.len(), cx) else {
            return Err(CallError::new(ErrorKind::NotAllowed, "no link lets it publish that"));
        };
        if !durable {
            let MessageOrigin::Component(provider) = &from.origin else {
                cx.lacks(
                    &source,
                    "it publishes live messages in the mesh, which are not simulated",
                );
                return Err(CallError::new(
                    ErrorKind::Internal,
                    "only durable messages are rehearsed",
                ));
            };
            if !self.reaches_broker(&from, &subject) {
                let why = format!("no node is connected to the broker of {provider}");
                return Err(CallError::new(ErrorKind::Unreachable, why));
            }
            self.send_to_broker(provider, (subject.as_str(), &body), cx);
            self.answer_guest(asked_by, Ok(Vec::new()), cx);
            return Ok(());
        }
        if !databases.is_empty() {
            let new = || OutboxWriter::new(cx.rng.random());
            let writer = self.relays.writer.get_or_insert_with(new);
            let staged = writer.stage(&self.desired, (&source, &databases), &from, &subject, &body);
            if let Some(staged) = staged {
                let (router, is_partial) = (self.message_router(), self.node.cell_plan().is_leaf);
                let is_valid = body.len() <= MAX_BODY
                    && router.checked_recipients(&from, &subject, &self.node, is_partial).is_ok();
                self.guest_published(asked_by, is_valid.then_some(staged), cx);
                return Ok(());
            }
        }
        if self.publish((&from, &subject), 0, Some(body.into()), Some(asked_by), cx).is_err() {
            self.guest_published(asked_by, None, cx);
        }
        Ok(())
    }

    /// Authorizes a call of `wattle:messaging/outbox`, and returns the work that executes it.
    fn plan_outbox(
        &mut self,
        QueuedOutboxCall { from: source, request, databases }: &QueuedOutboxCall,
        cx: &mut Cx<'_>,
    ) -> Result<OutboxPlan, OutboxError> {
        let not_allowed = |why: String| OutboxError::from(PublishError::NotAllowed(why));
        let call = OutboxCall { desired: &self.desired, source, databases, wall: cx.wall };
        let message = match call.prepare(request) {
            Ok(PreparedCall::Message(message)) => message,
            Ok(PreparedCall::Plan(plan)) => return Ok(plan),
            Err(OutboxCallError::Failed(error)) => return Err(error),
            Err(denied) => return Err(not_allowed(denied.to_string())),
        };

        let (subject, size) = (&message.subject, message.body.len());
        if size > MAX_BODY {
            return Err(PublishError::TooLarge("the message is too large".into()).into());
        }
        self.authorize_publish(source, subject, message.function, size, cx)
            .ok_or_else(|| not_allowed("no link lets it publish that".into()))?;
        let is_partial = self.node.cell_plan().is_leaf;
        self.message_router()
            .checked_recipients(&message.from, subject, &self.node, is_partial)
            .map_err(|why| not_allowed(why.to_string()))?;
        let new = || OutboxWriter::new(cx.rng.random());
        Ok(message.stage(self.relays.writer.get_or_insert_with(new)))
    }

    /// Tells a component that its message was persisted or refused.
    pub(super) fn guest_published(
        &mut self,
        asked_by: (u64, u64),
        published: Option<Published>,
        cx: &mut Cx<'_>,
    ) {
        let full = || CallError::new(ErrorKind::Overloaded, "this node's outbox does not take it");
        let answer = published.ok_or_else(full).and_then(|published| {
            wire::encode(&published).map_err(|e| CallError::new(ErrorKind::Internal, e.to_string()))
        });
        self.answer_guest(asked_by, answer, cx);
    }

    fn answer_guest(
        &mut self,
        asked_by: (u64, u64),
        answer: Result<Vec<u8>, CallError>,
        cx: &mut Cx<'_>,
    ) {
        let Some(guests) = self.guests.as_mut() else { return };
        guests.answer(asked_by, answer);
        cx.wake(cx.now, Wake::Guest(asked_by.0));
    }
}
