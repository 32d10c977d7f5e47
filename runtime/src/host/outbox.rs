//! `wattle:messaging/outbox`. The node plans each call, and its statements run on the component's own databases.

use std::sync::Arc;
use std::time::Duration;

use wasmtime::component::{HasSelf, Linker};
use wattle_contracts::call::CallError;
use wattle_contracts::message::{
    MessageDestination, MessageId, MessageTime, OutboxError, OutboxPlan, OutboxRequest, OutboxStep,
    OutcomeReply,
};
use wattle_contracts::provider::{SqlError, SqlReply};
use wattle_contracts::trust::UnixMillis;
use wattle_runtime_wasi::StoreData;

pub(super) use self::wattle::messaging::delivery;
use self::wattle::messaging::outbox;
use crate::actor::Shared;
use crate::host_services::{CallContext, PublishError, SqlDatabase, SqlTransaction};
use crate::output_gate::OutputGate;
use crate::state::State;

wasmtime::component::bindgen!({
    path: "../contracts/wit-draft2/wattle-messaging-0.2.0",
    world: "wattle:messaging/imports",
    imports: { "wattle:messaging/outbox": async | trappable, default: trappable },
});

/// The version of the WIT that the bindings are generated from.
pub(super) const VERSION: &str = "0.2.0";

pub(super) fn add(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    outbox::add_to_linker::<_, HasSelf<_>>(linker, |data| data)
}

/// The outer error traps the component. The inner one is returned to it.
type Outcome<T> = wasmtime::Result<Result<T, outbox::Error>>;

/// One call of the interface.
struct Call {
    context: CallContext,
    actor: Arc<Shared>,
    gate: Arc<OutputGate>,
    /// The open transactions, each with the name of its database.
    open: Vec<(String, Arc<dyn SqlTransaction>)>,
}

impl Call {
    fn of(data: &mut StoreData) -> Result<Self, CallError> {
        let state = State::of(data)?;
        Ok(Self {
            context: state.outbound()?.for_databases(),
            actor: Arc::clone(state.actor()),
            gate: Arc::clone(state.gate()),
            open: state.open_transactions(),
        })
    }

    /// Sends or schedules a message.
    async fn store(&mut self, request: OutboxRequest) -> Result<MessageId, OutboxError> {
        let mut plan = self.plan(&request).await?;
        let mut own = None;
        if let OutboxPlan::Begin(database) = plan {
            let transaction = self.database(&database)?.begin(&self.context).await?;
            self.open.push((database, Arc::clone(&transaction)));
            own = Some(transaction);
            plan = self.plan(&request).await?;
        }
        let OutboxPlan::Run { id: Some(id), steps } = plan else {
            let why = "the provider's outbox changed during the call: try again";
            return Err(OutboxError::Unavailable(why.into()));
        };
        self.write(steps).await?;
        if let Some(transaction) = own {
            transaction.end(&self.context, true).await?;
        }
        Ok(id)
    }

    /// Returns whether the message was waiting.
    async fn cancel(&self, key: String) -> Result<bool, OutboxError> {
        let steps = self.steps(&OutboxRequest::Cancel(key)).await?;
        Ok(self.write(steps).await?)
    }

    async fn outcome(&self, id: MessageId) -> Result<OutcomeReply, OutboxError> {
        let host_services = &self.actor.host_services;
        for step in self.steps(&OutboxRequest::Outcome(id)).await? {
            let transaction = self.transaction_of(&step);
            for query in step.statements {
                let result = match &transaction {
                    // The tables may be missing, which must not end the component's transaction.
                    Some(transaction) => transaction.run(&self.context, query.recoverable()).await,
                    None => self.database(&step.database)?.run(&self.context, query).await,
                };
                match host_services.read_outcome(&step.app, id, succeeded(result))? {
                    OutcomeReply::Unknown => {}
                    known => return Ok(known),
                }
            }
        }
        Ok(OutcomeReply::Unknown)
    }

    async fn plan(&self, request: &OutboxRequest) -> Result<OutboxPlan, OutboxError> {
        let databases = self.open.iter().map(|(name, _)| name.clone()).collect();
        self.actor.host_services.plan_outbox((&self.actor.id, databases), request).await
    }

    /// The steps of a request that numbers no message.
    async fn steps(&self, request: &OutboxRequest) -> Result<Vec<OutboxStep>, OutboxError> {
        match self.plan(request).await? {
            OutboxPlan::Run { steps, .. } => Ok(steps),
            OutboxPlan::Begin(_) => {
                Err(PublishError::Other("internal: an unexpected transaction".into()).into())
            }
        }
    }

    /// Runs each step in its transaction, or in a new one. Returns whether the last statement of any has changed a row.
    async fn write(&self, steps: Vec<OutboxStep>) -> Result<bool, SqlError> {
        let mut has_changed = false;
        for step in steps {
            let (transaction, is_own) = match self.transaction_of(&step) {
                Some(transaction) => (transaction, false),
                None => (self.database(&step.database)?.begin(&self.context).await?, true),
            };
            let mut last = SqlReply::Done;
            for statement in step.statements {
                last = succeeded(transaction.run(&self.context, statement).await)?;
            }
            if is_own {
                transaction.end(&self.context, true).await?;
            }
            has_changed |= matches!(last, SqlReply::Changed(1..));
        }
        Ok(has_changed)
    }

    fn transaction_of(&self, step: &OutboxStep) -> Option<Arc<dyn SqlTransaction>> {
        self.open.get(step.transaction?).map(|(_, transaction)| Arc::clone(transaction))
    }

    fn database(&self, name: &str) -> Result<Arc<dyn SqlDatabase>, SqlError> {
        Ok(self.gate.guard(self.actor.host_services.sql(&self.actor.id, name)?))
    }

    /// Converts the result for the component, and reports an outage.
    fn finish<T>(&self, result: Result<T, OutboxError>) -> Result<T, outbox::Error> {
        if let Err(OutboxError::Unavailable(why) | OutboxError::Publish(PublishError::Full(why))) =
            &result
        {
            self.context.note_outage(why);
        }
        result.map_err(Into::into)
    }
}

fn succeeded(result: Result<SqlReply, SqlError>) -> Result<SqlReply, SqlError> {
    match result {
        Ok(SqlReply::Failed(error)) => Err(error),
        result => result,
    }
}

impl outbox::Host for StoreData {
    async fn send(
        &mut self,
        to: outbox::Destination,
        subject: String,
        body: Vec<u8>,
    ) -> Outcome<outbox::MessageId> {
        let mut call = Call::of(self)?;
        let sent = call.store(OutboxRequest::Send { to: to.into(), subject, body }).await;
        Ok(call.finish(sent).map(|MessageId { publisher, sequence }| outbox::MessageId {
            publisher: publisher.to_string(),
            sequence,
        }))
    }

    async fn outcome(&mut self, id: outbox::MessageId) -> Outcome<outbox::MessageOutcome> {
        let call = Call::of(self)?;
        let Ok(publisher) = id.publisher.parse() else {
            let why = "the id's publisher is malformed: pass the id that `send` has returned";
            return Ok(Err(outbox::Error::Invalid(why.into())));
        };
        let outcome = call.outcome(MessageId { publisher, sequence: id.sequence }).await;
        Ok(call.finish(outcome).map(Into::into))
    }

    async fn schedule(
        &mut self,
        key: String,
        due: outbox::Time,
        subject: String,
        body: Vec<u8>,
        to: Option<outbox::Destination>,
    ) -> Outcome<()> {
        let mut call = Call::of(self)?;
        let (due, to) = (due.into(), to.map(Into::into));
        let stored = call.store(OutboxRequest::Schedule { key, due, subject, body, to }).await;
        Ok(call.finish(stored).map(drop))
    }

    async fn cancel(&mut self, key: String) -> Outcome<bool> {
        let call = Call::of(self)?;
        let was_waiting = call.cancel(key).await;
        Ok(call.finish(was_waiting))
    }
}

impl From<outbox::Time> for MessageTime {
    fn from(time: outbox::Time) -> Self {
        match time {
            outbox::Time::At(millis) => Self::At(UnixMillis(millis)),
            outbox::Time::After(millis) => Self::After(Duration::from_millis(millis)),
        }
    }
}

impl From<outbox::Destination> for MessageDestination {
    fn from(outbox::Destination { site, deadline }: outbox::Destination) -> Self {
        Self { site, deadline: deadline.map(Into::into) }
    }
}

impl From<OutcomeReply> for outbox::MessageOutcome {
    fn from(outcome: OutcomeReply) -> Self {
        match outcome {
            OutcomeReply::Waiting => Self::Waiting,
            OutcomeReply::Handled => Self::Handled,
            OutcomeReply::Parked(why) => Self::Parked(why),
            OutcomeReply::Expired => Self::Expired,
            OutcomeReply::Dropped => Self::Dropped,
            OutcomeReply::Unknown => Self::Unknown,
        }
    }
}

impl From<OutboxError> for outbox::Error {
    fn from(error: OutboxError) -> Self {
        match error {
            OutboxError::Publish(PublishError::BadSubject(why)) => Self::BadSubject(why),
            OutboxError::Publish(PublishError::NotAllowed(why)) => Self::NotAllowed(why),
            OutboxError::Publish(PublishError::TooLarge(why)) => Self::TooLarge(why),
            OutboxError::Publish(PublishError::Full(why)) => Self::Full(why),
            OutboxError::Publish(PublishError::Other(why)) => Self::Other(why),
            OutboxError::Invalid(why) => Self::Invalid(why),
            OutboxError::NoOutbox(why) => Self::NoOutbox(why),
            OutboxError::Unavailable(why) => Self::Unavailable(why),
        }
    }
}
