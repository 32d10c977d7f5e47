//! `wattle:messaging` on NATS, whose subjects are the mesh's. Invalid tokens of incoming ones are escaped.
//!
//! Durable messages need JetStream: outgoing ones any stream that takes their subject, and incoming ones the stream of the
//! setting `stream`. Without that setting, incoming messages are live. All nodes that serve a provider are connected, and
//! NATS gives each message to one of them.

mod closer;
mod consumers;
mod live;
mod publish;
mod request;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::pending;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use wattle_contracts::id::{BrokerName, ComponentId};
use wattle_contracts::message::{MessageRequestError, RequestFailure};
use wattle_node_providers::backends::{Kind, Service, Setting, Settings};
use wattle_node_providers::error::{BackendError, InvalidValue, SettingsError};
use wattle_node_providers::messaging::{Broker, Incoming, NotPublished, Outgoing, Session};

use self::closer::Closer;
use self::consumers::{Source, leave_streams};
use crate::broker_settings::{SET_PASSWORD, SET_USERNAME};
use crate::messaging::MARK;
use crate::nats::connection::Connection;
use crate::nats::endpoint::{Endpoint, SET_DOMAIN, SET_URL, is_token};
use crate::nats::error::Error;
use crate::nats::login::{SET_CREDS, SET_JWT, SET_SEED, SET_TOKEN};
use crate::registry::MESSAGING;
use crate::tls::{SET_AUTHORITY, SET_CERTIFICATE, SET_KEY};

pub(crate) const KIND: Kind = Kind {
    name: "nats",
    contract: MESSAGING,
    settings: &[
        SET_URL,
        SET_USERNAME,
        SET_PASSWORD,
        SET_TOKEN,
        SET_CREDS,
        SET_JWT,
        SET_SEED,
        SET_AUTHORITY,
        SET_CERTIFICATE,
        SET_KEY,
        SET_DOMAIN,
        Setting { name: STREAM, check: check_stream },
    ],
    open: |provider, _, settings| Ok(Service::Messaging(Arc::new(Nats::open(provider, settings)?))),
};

const STREAM: &str = "stream";

/// A messaging provider on NATS.
struct Nats {
    endpoint: Endpoint,
    source: Option<Source>,
    /// Other streams that earlier manifests named.
    former_streams: Mutex<BTreeSet<String>>,
    /// The connection of the running session.
    served: Mutex<Weak<Connection>>,
}

fn check_stream(name: &str) -> Result<(), InvalidValue> {
    let form = "the name of a stream in JetStream, such as \"ORDERS\"";
    is_token(name).then_some(()).ok_or_else(|| InvalidValue::expected(form))
}

impl Nats {
    fn open(provider: &ComponentId, settings: &Settings) -> Result<Self, SettingsError> {
        let stream = settings.get(STREAM).cloned();
        if let Some(stream) = &stream {
            check_stream(stream).map_err(|why| SettingsError::invalid(STREAM, why))?;
        }
        let endpoint = Endpoint::new(provider, settings)?;
        Ok(Self {
            endpoint,
            source: stream.map(Source::new),
            former_streams: Mutex::default(),
            served: Mutex::default(),
        })
    }

    fn served(&self) -> MutexGuard<'_, Weak<Connection>> {
        self.served.lock()
    }

    fn former_streams(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.former_streams.lock()
    }

    async fn run(&self, session: Session) -> Result<Infallible, Error> {
        let connection = Arc::new(self.endpoint.connect().await?);
        let closer = Arc::new(Closer::new((*connection).clone()));
        *self.served() = Arc::downgrade(&connection);
        let streams = self.former_streams().clone();
        let (name, filters) = (session.name.clone(), session.former.clone());
        let left = async {
            leave_streams(&connection, streams, name, filters).await;
            pending().await
        };
        let received = async {
            match &self.source {
                Some(source) => source.receive(&self.endpoint, &closer, session).await,
                None => live::receive(&self.endpoint, &connection, session).await,
            }
        };
        tokio::select! {
            biased;
            error = connection.ended() => Err(error),
            failed = received => failed,
            never = left => never,
        }
    }
}

fn incoming(message: async_nats::Message, acknowledge: Option<BoxFuture<'static, ()>>) -> Incoming {
    let headers = message.headers.as_ref();
    let mark = headers.and_then(|headers| headers.get(MARK)).map(|mark| mark.as_str().to_owned());
    let name = message.subject.to_string();
    let BrokerName { subject, is_shortened } = BrokerName::of_dotted(&name);
    Incoming { name, subject, is_shortened, body: message.payload, mark, acknowledge, reply: None }
}

impl Broker for Nats {
    fn is_exclusive(&self) -> bool {
        false
    }

    fn serve(&self, session: Session) -> BoxFuture<'_, BackendError> {
        Box::pin(async move {
            let Err(error) = self.run(session).await;
            self.endpoint.failed(error)
        })
    }

    fn publish(&self, message: Outgoing) -> BoxFuture<'_, Result<(), NotPublished>> {
        Box::pin(async move {
            let Some(connection) = self.served().upgrade() else {
                return Err(NotPublished::Away(self.endpoint.describe("there is no connection")));
            };
            publish::publish(&connection, message).await.map_err(|error| {
                let why = self.endpoint.describe(&error);
                if error.is_outage() { NotPublished::Away(why) } else { NotPublished::Refused(why) }
            })
        })
    }

    fn request(
        &self,
        message: Outgoing,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Bytes, MessageRequestError>> {
        Box::pin(async move {
            let connection = self.served().upgrade().filter(|served| !served.has_ended());
            let reply = match connection {
                Some(connection) => request::send(&connection, message, timeout).await,
                None => Err(RequestFailure::Unreachable.because("there is no connection")),
            };
            reply.map_err(|error| error.kind.because(self.endpoint.describe(&error)))
        })
    }

    fn note_former_settings(&self, settings: &Settings) {
        let present = self.source.as_ref().map(|source| &source.name);
        let former = settings.get(STREAM).filter(|name| is_token(name) && Some(*name) != present);
        self.former_streams().extend(former.cloned());
    }

    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(async move {
            let endpoint = &self.endpoint;
            let connection = endpoint.connect().await.map_err(|error| endpoint.failed(error))?;
            if let Some(source) = &self.source {
                source.info(&connection).await.map_err(|problem| endpoint.failed(problem))?;
            }
            Ok(())
        })
    }
}
