//! `wattle:messaging/producer`, backed by the node's messaging.

use wasmtime::component::{HasData, Linker};

use self::wattle::messaging::producer;
use self::wattle::messaging::types;
pub(crate) use self::wattle::messaging::types::{Error, MessageId};
use crate::host_services::PublishError;
use crate::state::State;

wasmtime::component::bindgen!({
    path: "../contracts/wit/wattle-messaging-0.1.0",
    world: "wattle:messaging/imports",
    imports: { default: async | trappable },
});

/// The version of the WIT that the bindings are generated from.
pub(super) const VERSION: &str = "0.1.0";

pub(super) fn add(linker: &mut Linker<State>) -> wasmtime::Result<()> {
    producer::add_to_linker::<_, HasState>(linker, |state| state)
}

struct HasState;

impl HasData for HasState {
    type Data<'a> = &'a mut State;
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
        let cut = wattle_contracts::call::CallError::truncate;
        match error {
            Error::BadSubject(why) => Self::BadSubject(cut(why)),
            Error::NotAllowed(why) => Self::NotAllowed(cut(why)),
            Error::TooLarge(why) => Self::TooLarge(cut(why)),
            Error::Full(why) => Self::Full(cut(why)),
            Error::Other(why) => Self::Other(cut(why)),
        }
    }
}

impl State {
    /// Reports a full queue as an outage: it drains when its subscriber is back.
    fn note_refusal<T>(&self, published: &Result<T, PublishError>) {
        if let Err(PublishError::Full(why)) = published {
            self.context().note_outage(why);
        }
    }
}

impl producer::Host for State {
    async fn publish(&mut self, subject: String, body: Vec<u8>) -> Outcome<()> {
        let context = self.outbound()?;
        let actor = self.actor();
        let published = actor.host_services.publish(context, &actor.id, subject, body, false).await;
        self.note_refusal(&published);
        Ok(published.map(drop).map_err(Into::into))
    }

    async fn publish_durable(
        &mut self,
        subject: String,
        body: Vec<u8>,
    ) -> Outcome<types::MessageId> {
        let context = self.outbound()?;
        let actor = self.actor();
        let published = actor.host_services.publish(context, &actor.id, subject, body, true).await;
        self.note_refusal(&published);
        Ok(match published {
            Ok(Some(id)) => {
                Ok(types::MessageId { publisher: id.publisher.to_string(), sequence: id.sequence })
            }
            Ok(None) => Err(types::Error::Other("the message was not assigned an id".into())),
            Err(error) => Err(error.into()),
        })
    }
}
