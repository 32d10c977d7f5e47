//! `wattle:requests`: request and reply, backed by the node's messaging.

use std::time::Duration;

use wasmtime::component::{HasSelf, Linker};
use wattle_contracts::message::{MAX_BODY, MessageRequestError, RequestFailure};
use wattle_runtime_wasi::StoreData;

use self::wattle::requests::{requester, responder};
use crate::host_services::PublishError;
use crate::state::State;

wasmtime::component::bindgen!({
    path: "../contracts/wit/wattle-requests-0.1.0",
    world: "wattle:requests/imports",
    imports: { "wattle:requests/requester.request": async | trappable, default: trappable },
});

/// The version of the WIT that the bindings are generated from.
pub(super) const VERSION: &str = "0.1.0";

pub(super) fn add_requester(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    requester::add_to_linker::<_, HasSelf<_>>(linker, |data| data)
}

pub(super) fn add_responder(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    responder::add_to_linker::<_, HasSelf<_>>(linker, |data| data)
}

impl State {
    /// Sends a request, and waits for its reply. The outer error traps the component.
    pub(crate) async fn send_request(
        &mut self,
        subject: String,
        body: Vec<u8>,
        timeout: Duration,
    ) -> wasmtime::Result<Result<Vec<u8>, MessageRequestError>> {
        let context = self.outbound()?.pass().await?;
        let actor = self.actor();
        let reply = actor.host_services.request(context, &actor.id, subject, body, timeout).await;
        if let Err(error) = &reply
            && error.kind.is_outage()
        {
            self.context().note_outage(error);
        }
        Ok(reply)
    }

    /// Sends the reply to this call's request.
    fn reply(&mut self, body: Vec<u8>) -> Result<(), responder::Error> {
        self.count_host_call();
        let slot = self.reply_slot().as_mut().ok_or(responder::Error::NoRequest)?;
        if body.len() > MAX_BODY {
            return Err(responder::Error::TooLarge);
        }
        slot.send(body).then_some(()).ok_or(responder::Error::AlreadyReplied)
    }

    /// Sends a message that was published to a reply subject as the reply to this call's request.
    pub(super) fn publish_reply(
        &mut self,
        subject: &str,
        body: Vec<u8>,
    ) -> Result<(), PublishError> {
        let is_own = self.reply_slot().as_ref().is_some_and(|slot| slot.subject() == subject);
        let sent = if is_own { self.reply(body) } else { Err(responder::Error::NoRequest) };
        sent.map_err(|error| match error {
            responder::Error::NoRequest => PublishError::NotAllowed(
                "only the handler of a request can publish to its reply subject, before it returns"
                    .into(),
            ),
            responder::Error::AlreadyReplied => {
                PublishError::Other("the request already has its reply".into())
            }
            responder::Error::TooLarge => {
                PublishError::TooLarge(format!("a reply may have at most {MAX_BODY} bytes"))
            }
        })
    }
}

impl requester::Host for StoreData {
    async fn request(
        &mut self,
        subject: String,
        body: Vec<u8>,
        timeout_ms: u32,
    ) -> wasmtime::Result<Result<Vec<u8>, requester::Error>> {
        let timeout = Duration::from_millis(timeout_ms.into());
        Ok(State::of(self)?.send_request(subject, body, timeout).await?.map_err(Into::into))
    }
}

impl responder::Host for StoreData {
    fn is_request(&mut self) -> wasmtime::Result<bool> {
        let state = State::of(self)?;
        state.count_host_call();
        Ok(state.reply_slot().is_some())
    }

    fn reply(&mut self, body: Vec<u8>) -> wasmtime::Result<Result<(), responder::Error>> {
        Ok(State::of(self)?.reply(body))
    }
}

impl From<MessageRequestError> for requester::Error {
    fn from(MessageRequestError { kind, message }: MessageRequestError) -> Self {
        match kind {
            RequestFailure::BadSubject => Self::BadSubject(message),
            RequestFailure::NotAllowed => Self::NotAllowed(message),
            RequestFailure::TooLarge => Self::TooLarge(message),
            RequestFailure::NoSubscribers | RequestFailure::Unreachable => {
                Self::NoResponders(message)
            }
            RequestFailure::Busy => Self::Busy(message),
            RequestFailure::Timeout => Self::Timeout(message),
            RequestFailure::Ignored | RequestFailure::Failed => Self::NoReply(message),
            RequestFailure::Unsupported => Self::Other(message),
        }
    }
}
