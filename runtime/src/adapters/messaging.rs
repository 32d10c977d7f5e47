//! Spin's MQTT client and `wasmcloud:messaging/consumer`, over the component's `wattle:messaging` link.

use std::time::Duration;

use wasmtime::component::{Linker, Resource};
use wattle_runtime_wasi::StoreData;

use super::caller::Caller;
use super::error::{AdapterError, Result};
use super::functions::{Functions, add_resource};
use super::types::BrokerMessage;
use super::types::mqtt::{Error, Qos};
use crate::host::messaging::note_refusal;
use crate::host::messaging::wattle::messaging::producer::Host as Producer;
use crate::host_services::PublishError;
use crate::state::State;

/// An MQTT connection. It holds nothing, because the link decides where messages go.
struct Connection;

/// The address, user, password and keep-alive interval of a connection.
type Broker = (String, String, String, u64);
type Publication = (Resource<Connection>, String, Vec<u8>, Qos);

pub(super) fn add_mqtt(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    define_mqtt(Functions::blocking(linker, "fermyon:spin/mqtt@2.0.0")?)
}

#[cfg(feature = "wasi-0-3")]
pub(super) fn add_async_mqtt(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    define_mqtt(Functions::concurrent(linker, "spin:mqtt/mqtt@3.0.0")?)
}

pub(super) fn add_consumer(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    let mut instance = linker.instance("wasmcloud:messaging/consumer@0.2.0")?;
    instance.func_wrap_async("publish", |mut store, (message,): (BrokerMessage,)| {
        Box::new(async move {
            if message.reply_to.is_some() {
                let why = "a published message can't have `reply-to`: use `request`";
                return Ok((Err(why.to_owned()),));
            }
            let published =
                Producer::publish(store.data_mut(), message.subject, message.body).await?;
            Ok((published.map_err(|error| PublishError::from(error).to_string()),))
        })
    })?;
    instance.func_wrap_async("request", |mut store, request: (String, Vec<u8>, u32)| {
        Box::new(async move {
            let (subject, body, timeout_ms) = request;
            let timeout = Duration::from_millis(timeout_ms.into());
            let reply =
                State::of(store.data_mut())?.send_request(subject.clone(), body, timeout).await?;
            let reply = reply.map(|body| BrokerMessage { subject, body, reply_to: None });
            Ok((reply.map_err(|error| error.to_string()),))
        })
    })
}

/// Publishes a live message on a topic of MQTT or a channel of Redis.
pub(super) async fn publish_live(
    caller: &mut Caller<'_>,
    topic: &str,
    body: Vec<u8>,
) -> Result<()> {
    let (context, actor) = caller.outbound().await?;
    let host = &actor.host_services;
    let published = host.publish(context.clone(), &actor.id, subject(topic), body, false).await;
    note_refusal(&context, &published);
    Ok(published.map(drop)?)
}

fn define_mqtt(mut functions: Functions<'_, Error>) -> wasmtime::Result<()> {
    add_resource::<Connection>(&mut functions.instance, "connection")?;
    functions.add("[static]connection.open", |caller, _: Broker| {
        Box::pin(async move { caller.push(Connection) })
    })?;
    functions.add("[method]connection.publish", |caller, message: Publication| {
        Box::pin(publish_mqtt(caller, message))
    })
}

async fn publish_mqtt(caller: &mut Caller<'_>, (_, topic, body, qos): Publication) -> Result<()> {
    if qos == Qos::AtMostOnce {
        return publish_live(caller, &topic, body).await;
    }
    caller.with(|state| state.start_durable(subject(&topic), body))??.await?;
    Ok(())
}

/// Slashes and colons separate the parts of a topic or channel, as dots do in a subject.
fn subject(topic: &str) -> String {
    topic.replace(['/', ':'], ".")
}

impl From<AdapterError> for Error {
    fn from(error: AdapterError) -> Self {
        Self::Other(error.to_string())
    }
}
