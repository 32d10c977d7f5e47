//! `wattle:messaging/producer`, backed by the node's messaging.

use std::sync::Arc;

use wasmtime::component::{HasSelf, Linker};
use wattle_contracts::call::CallError;
use wattle_contracts::message::Published;
use wattle_runtime_wasi::StoreData;

use self::wattle::messaging::producer;
use self::wattle::messaging::types;
pub(crate) use self::wattle::messaging::types::{Error, MessageId};
use crate::host_services::{CallContext, PublishError, ReplySlot, sent};
use crate::state::State;

wasmtime::component::bindgen!({
    path: "../contracts/wit/wattle-messaging-0.1.0",
    world: "wattle:messaging/imports",
    imports: { default: async | trappable },
});

/// The version of the WIT that the bindings are generated from.
pub(super) const VERSION: &str = "0.1.0";

pub(super) fn add(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    producer::add_to_linker::<_, HasSelf<_>>(linker, |data| data)
}

/// The outer error traps the component. The inner one is returned to it.
type Outcome<T> = wasmtime::Result<Result<T, types::Error>>;

impl From<PublishError> for types::Error {
    fn from(error: PublishError) -> Self {
        match error {
            PublishError::BadSubject(why) => Self::BadSubject(why),
            PublishError::NotAllowed(why) => Self::NotAllowed(why),
            PublishError::TooLarge(why) => Self::TooLarge(why),
            PublishError::Full(why) => Self::Full(why),
            PublishError::Other(why) => Self::Other(why),
        }
    }
}

impl From<Error> for PublishError {
    fn from(error: Error) -> Self {
        let cut = CallError::truncate;
        match error {
            Error::BadSubject(why) => Self::BadSubject(cut(why)),
            Error::NotAllowed(why) => Self::NotAllowed(cut(why)),
            Error::TooLarge(why) => Self::TooLarge(cut(why)),
            Error::Full(why) => Self::Full(cut(why)),
            Error::Other(why) => Self::Other(cut(why)),
        }
    }
}

/// Reports a full queue as an outage: it drains when its subscriber is back.
pub(crate) fn note_refusal<T>(context: &CallContext, published: &Result<T, PublishError>) {
    if let Err(PublishError::Full(why)) = published {
        context.note_outage(why);
    }
}

impl State {
    /// Publishes a durable message, as part of an open transaction if that has an outbox. The future does not borrow
    /// the state, so the component may run meanwhile.
    pub(crate) fn start_durable(
        &mut self,
        subject: String,
        body: Vec<u8>,
    ) -> Result<impl Future<Output = Result<MessageId, PublishError>> + Send + use<>, CallError>
    {
        let (context, gate) = self.outbound()?.into_parts();
        let actor = Arc::clone(self.actor());
        let (databases, open): (Vec<_>, Vec<_>) = self.open_transactions().into_iter().unzip();
        Ok(async move {
            let (host, source) = (&actor.host_services, &actor.id);
            let published = if open.is_empty() {
                gate.pass().await.map_err(|error| PublishError::Other(error.message))?;
                host.publish(context.clone(), source, subject, body, true).await.and_then(sent)
            } else {
                host.publish_in((context.clone(), gate), (source, databases), subject, body).await
            };
            note_refusal(&context, &published);
            let id = match published? {
                Published::Sent(id) => id,
                Published::Staged { id, transaction, statements } => {
                    let Some(transaction) = open.get(transaction) else {
                        return Err(PublishError::Other("internal: an unknown transaction".into()));
                    };
                    if let Err(error) = transaction.stage(&context, statements).await {
                        context.note_sql(&error);
                        let why = format!("failed to add the message to the transaction: {error}");
                        return Err(PublishError::Other(why));
                    }
                    id
                }
            };
            Ok(MessageId { publisher: id.publisher.to_string(), sequence: id.sequence })
        })
    }
}

impl producer::Host for StoreData {
    async fn publish(&mut self, subject: String, body: Vec<u8>) -> Outcome<()> {
        let state = State::of(self)?;
        let context = state.outbound()?.pass().await?;
        if subject.starts_with(ReplySlot::PREFIX) {
            return Ok(state.publish_reply(&subject, body).map_err(Into::into));
        }
        let actor = state.actor();
        let published = actor.host_services.publish(context, &actor.id, subject, body, false).await;
        note_refusal(&state.context(), &published);
        Ok(published.map(drop).map_err(Into::into))
    }

    async fn publish_durable(
        &mut self,
        subject: String,
        body: Vec<u8>,
    ) -> Outcome<types::MessageId> {
        Ok(State::of(self)?.start_durable(subject, body)?.await.map_err(Into::into))
    }
}
