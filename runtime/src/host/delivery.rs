//! `wattle:messaging/delivery`: the origin of the message that a call handles, and its rejection.

use wasmtime::component::{HasSelf, Linker};
use wattle_contracts::call::CallError;
use wattle_runtime_wasi::StoreData;

use super::outbox::delivery;
use crate::state::State;

/// The message that a call handles.
pub(crate) struct CurrentMessage {
    /// The id of the site at which it was published.
    pub(crate) site: Option<String>,
    /// The app through whose provider it was published.
    pub(crate) app: Option<String>,
    /// The reason for which the handler has first rejected it.
    pub(crate) rejection: Option<String>,
}

pub(super) fn add(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    delivery::add_to_linker::<_, HasSelf<_>>(linker, |data| data)
}

impl delivery::Host for StoreData {
    fn origin(&mut self) -> wasmtime::Result<Option<String>> {
        let state = State::of(self)?;
        state.count_host_call();
        let site = state.current_message().as_ref().and_then(|message| message.site.clone());
        Ok(site.map(|id| state.actor().host_services.reply_address(id)))
    }

    fn origin_app(&mut self) -> wasmtime::Result<Option<String>> {
        let state = State::of(self)?;
        state.count_host_call();
        Ok(state.current_message().as_ref().and_then(|message| message.app.clone()))
    }

    fn reject(&mut self, reason: String) -> wasmtime::Result<Result<(), delivery::Error>> {
        let state = State::of(self)?;
        state.count_host_call();
        let Some(message) = state.current_message() else {
            return Ok(Err(delivery::Error::NoMessage));
        };
        message.rejection.get_or_insert_with(|| CallError::truncate(reason));
        Ok(Ok(()))
    }
}
