//! The arguments of handlers: Wattle's own, and those of Spin and wasmCloud that receive messages and timers.

use std::sync::LazyLock;

use wasmtime::Store;
use wasmtime::component::{ComponentNamedList, Instance, Lift, Lower};
use wattle_contracts::id::ContractId;
use wattle_runtime_wasi::StoreData;

use super::Export;
use super::exports::Exports;
use super::messages::Message;
use crate::adapters::types::{BrokerMessage, cron, redis, redis_1};
use crate::host::delivery::CurrentMessage;
use crate::state::State;

/// The outer error is a trap. The inner one is the text that the handler returned.
pub(super) type Handled<E = String> = wasmtime::Result<Result<(), E>>;

/// A handler in an instance.
pub(super) struct Callee<'a> {
    pub(super) store: &'a mut Store<StoreData>,
    pub(super) instance: Instance,
    pub(super) export: &'a Export,
}

/// The input of a handler, which determines its signature.
pub(super) trait HandlerInput {
    fn pass_to(self, callee: Callee<'_>) -> impl Future<Output = Handled> + Send;
}

/// The interfaces through which a component can receive messages.
#[derive(Clone, Copy)]
pub(super) enum MessageInterface {
    Wattle,
    Wasmcloud,
    SpinRedis,
    SpinRedis3,
}

/// A message for a handler with this interface.
pub(super) struct Delivery {
    pub(super) interface: MessageInterface,
    pub(super) message: Message,
    pub(super) reply_to: Option<String>,
    /// The id of the site at which it was published.
    pub(super) site: Option<String>,
    /// The app through whose provider it was published.
    pub(super) app: Option<String>,
}

/// A firing for the handler of Spin's cron trigger.
pub(super) struct CronEvent {
    /// The planned time, in milliseconds since the Unix epoch.
    pub(super) planned: u64,
}

static ADAPTED: LazyLock<[(MessageInterface, ContractId); 3]> = LazyLock::new(|| {
    [
        (MessageInterface::Wasmcloud, ContractId::fixed("wasmcloud", "messaging", "handler")),
        (MessageInterface::SpinRedis3, ContractId::fixed("spin", "redis", "inbound-redis")),
        (MessageInterface::SpinRedis, ContractId::fixed("fermyon", "spin", "inbound-redis")),
    ]
});

impl Exports {
    /// The message handler of a component for Spin or wasmCloud.
    pub(super) fn adapted_handler(&self) -> Option<(MessageInterface, &Export)> {
        ADAPTED.iter().find_map(|(interface, contract)| {
            Some((*interface, self.find(Some(contract), "handle-message")?))
        })
    }
}

impl Callee<'_> {
    async fn call<P, E>(self, arguments: P) -> Handled<E>
    where
        P: ComponentNamedList + Lower + 'static,
        E: Lift + 'static,
    {
        let Self { store, instance, export } = self;
        let handle = instance.get_typed_func::<P, (Result<(), E>,)>(&mut *store, export.index)?;
        Ok(handle.call_async(store, arguments).await?.0)
    }
}

impl<P: ComponentNamedList + Lower + 'static> HandlerInput for P {
    fn pass_to(self, callee: Callee<'_>) -> impl Future<Output = Handled> + Send {
        callee.call(self)
    }
}

impl HandlerInput for Delivery {
    async fn pass_to(self, callee: Callee<'_>) -> Handled {
        let Self { interface, message, reply_to, site, app } = self;
        let current = CurrentMessage { site, app, rejection: None };
        *State::of(callee.store.data_mut())?.current_message() = Some(Box::new(current));
        match interface {
            MessageInterface::Wattle => callee.call((message,)).await,
            MessageInterface::Wasmcloud => {
                let Message { subject, body, .. } = message;
                callee.call((BrokerMessage { subject, body, reply_to },)).await
            }
            MessageInterface::SpinRedis => {
                let handled = callee.call((message.body,)).await?;
                Ok(handled.map_err(|_: redis_1::Error| "it returned an error".into()))
            }
            MessageInterface::SpinRedis3 => {
                Ok(callee.call((message.body,)).await?.map_err(|error| match error {
                    redis::Error::Other(why) => why,
                    error => error.to_string(),
                }))
            }
        }
    }
}

impl HandlerInput for CronEvent {
    async fn pass_to(self, callee: Callee<'_>) -> Handled {
        let handled = callee.call((cron::Metadata { timestamp: self.planned / 1000 },)).await?;
        Ok(handled.map_err(|cron::Error::Other(why)| why))
    }
}
