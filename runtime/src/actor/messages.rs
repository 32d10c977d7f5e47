//! Messages into a component: `wattle:messaging/incoming-handler`.

use std::sync::{Arc, LazyLock};

use futures::future::BoxFuture;
use wasmtime::PoolConcurrencyLimitError;
use wasmtime::component::{ComponentType, Lower};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::ContractId;
use wattle_contracts::record::Work;
use wattle_contracts::wire::reasons::Reason;

use super::handler_input::{Callee, Delivery, Handled, HandlerInput, MessageInterface};
use super::instances::Seat;
use super::{Actor, Export};
use crate::host::inbox::InboxTransaction;
use crate::host_services::{CallContext, IncomingMessage, OutageWatch};
use crate::output_gate::GateWait;
use crate::state::State;

/// The handler interface, in the version that is called.
static HANDLER: LazyLock<Option<ContractId>> =
    LazyLock::new(|| "wattle:messaging/incoming-handler@0.1.0".parse().ok());

/// `types.message-id`.
#[derive(ComponentType, Lower)]
#[component(record)]
pub(super) struct MessageId {
    publisher: String,
    sequence: u64,
}

/// `types.message`.
#[derive(ComponentType, Lower)]
#[component(record)]
pub(super) struct Message {
    pub(super) subject: String,
    pub(super) body: Vec<u8>,
    id: Option<MessageId>,
}

impl Actor {
    /// Delivers a message to the component. The error kind shows whether the handler started.
    /// [`ErrorKind::Overloaded`] means that this node has no capacity for another call of the
    /// component. Any kind other than that and [`ErrorKind::Unreachable`] means that the component
    /// received the message and failed, even if the cause was an overloaded callee. If a
    /// dependency was unavailable, the error says so ([`OutageWatch::explain`]), unless the
    /// handler has rejected the message. Only that error begins with [`Reason::Rejected`].
    pub fn handle_message(
        &self,
        mut context: CallContext,
        mut message: IncomingMessage,
    ) -> BoxFuture<'_, Result<(), CallError>> {
        Box::pin(async move {
            let counter = self.shared.outcomes.of(Work::Message(&message.subject));
            let id = message.id;
            let watch = OutageWatch::begin(&mut context);
            let handled = match message.inbox.take() {
                None => self.pass_message(context, message, None).await,
                // Boxed, to keep each message's future small.
                Some(entry) => Box::pin(self.handle_once(context, message, entry)).await,
            };
            let handled = explain(watch, handled);
            counter.inspect(|counter| counter.add_message(&handled, id));
            handled
        })
    }

    /// Calls the handler, in the transaction of its `inbox` if it has one.
    pub(super) async fn pass_message(
        &self,
        context: CallContext,
        message: IncomingMessage,
        inbox: Option<Arc<InboxTransaction>>,
    ) -> Result<(), CallError> {
        let (interface, export) = self.message_handler()?;
        let IncomingMessage { subject, body, id, site, app, reply, .. } = message;
        let id =
            id.map(|id| MessageId { publisher: id.publisher.to_string(), sequence: id.sequence });
        let reply_to = reply.as_ref().map(|slot| slot.subject().to_owned());
        let message =
            Delivery { interface, message: Message { subject, body, id }, reply_to, site, app };

        let prepare = |state: &mut State| {
            *state.reply_slot() = reply.map(Box::new);
            state.transactions().inbox = inbox;
        };
        self.call_handler(context, export, message, "the message", prepare).await
    }

    fn message_handler(&self) -> Result<(MessageInterface, &Export), CallError> {
        let own = |export| (MessageInterface::Wattle, export);
        let found = self.exports.find(HANDLER.as_ref(), "handle").map(own);
        match found.or_else(|| self.exports.adapted_handler()) {
            Some(found) => Ok(found),
            None => self.export(HANDLER.as_ref(), "handle").map(own),
        }
    }

    /// Calls a handler that returns nothing or an error text. `what` names its input in the error,
    /// whose kind shows whether the handler started, as in [`Actor::handle_message`].
    pub(super) async fn call_handler<P>(
        &self,
        context: CallContext,
        export: &Export,
        arguments: P,
        what: &str,
        prepare: impl FnOnce(&mut State),
    ) -> Result<(), CallError>
    where
        P: HandlerInput,
    {
        let _in_flight = self.shared.enter()?;
        let trace = context.trace;
        let mut seat = self.instances.seat(&self.shared, context)?;
        prepare(seat.state_mut()?);
        // A reused instance can write to its sockets without an outbound call.
        if seat.state()?.network.is_some() {
            seat.state_mut()?.transactions().leave_inbox()?;
        }
        let deadline = seat.state()?.deadline();
        let called = self.in_time(deadline, self.run_handler(&mut seat, export, arguments)).await;
        // The host has stopped it, so this is not a failure to count or to log.
        let inbox = seat.state_mut()?.transactions().inbox.as_deref();
        inbox
            .map_or(Ok(()), InboxTransaction::check_stopped)
            .inspect_err(|_| self.count_fuel(&seat))?;

        let not_begun = matches!(
            &called,
            Ok(Err(error)) if error.downcast_ref::<PoolConcurrencyLimitError>().is_some()
        );
        let rejection = seat.state_mut()?.current_message().take().and_then(|it| it.rejection);
        // After a timeout or a failover, the message was judged by data that may be lost.
        let is_gate_open = seat.state()?.gate().wait().is_over();
        let outcome = self.outcome(seat, export, called);
        if let Some(why) = rejection.filter(|_| is_gate_open) {
            let message =
                Reason::Rejected.with(format!("{} can't handle {what}: {why}", self.id()));
            let error = CallError::new(ErrorKind::Trapped, message);
            return Err(self.shared.failed(trace, &export.name, error));
        }
        let answer = outcome.map_err(|error| if not_begun { error } else { begun(error) })?;
        answer.map_err(|why| {
            let message = format!("{} did not handle {what}: {why}", self.id());
            self.shared.failed(trace, &export.name, CallError::new(ErrorKind::Trapped, message))
        })
    }

    /// Runs a handler, and waits for its gate as far as its result needs that.
    async fn run_handler(
        &self,
        seat: &mut Seat,
        export: &Export,
        arguments: impl HandlerInput,
    ) -> Handled {
        let gate = seat.watch_gate()?;
        let state = seat.state_mut()?;
        // A reply leaves at once.
        gate.set_watched(state.reply_slot().is_none());

        // The inbox's transaction has run ahead before the instance was chosen.
        let inbox = state.transactions().inbox.as_ref().and_then(|inbox| inbox.pending.clone());
        if let Some(commits) = &inbox
            && gate.close_for(|| Some(commits.clone())).is_none()
        {
            GateWait::of(commits).pass().await?;
        }

        let handled = match seat.instance(self.instances.pre()).await {
            Ok(instance) => {
                arguments.pass_to(Callee { store: &mut seat.store, instance, export }).await
            }
            Err(error) => Err(error),
        };

        // A success leaves only through the inbox's commit, which follows those that it has seen. A failure has a text.
        let message = seat.state_mut()?.current_message();
        let is_rejected = message.as_ref().is_some_and(|message| message.rejection.is_some());
        let has_succeeded = matches!(handled, Ok(Ok(()))) && !is_rejected;
        gate.wait_except(inbox.as_ref().filter(|_| has_succeeded)).pass().await?;
        handled
    }
}

/// Ends the `watch` of a message, and adds an outage that it has seen to the message's error.
pub(super) fn explain(watch: OutageWatch, handled: Result<(), CallError>) -> Result<(), CallError> {
    let outage = watch.end();
    handled.map_err(|error| {
        if Reason::Rejected.matches(&error.message) {
            return error;
        }
        // A failed call of another component traps the handler with that call's error.
        let trapped = || OutageWatch::is_outage(&error.message).then(|| error.message.clone());
        match outage.or_else(trapped) {
            Some(outage) => OutageWatch::explain(&outage, error),
            None => error,
        }
    })
}

/// Maps the error of a handler that has started. An unreachable or overloaded callee must not make
/// the handler itself look so, and no text of a callee may pass for a rejection.
fn begun(error: CallError) -> CallError {
    match error.kind {
        ErrorKind::Overloaded | ErrorKind::Unreachable => {
            CallError::new(ErrorKind::Trapped, error.to_string())
        }
        kind if Reason::Rejected.matches(&error.message) => CallError::new(kind, error.to_string()),
        _ => error,
    }
}
