//! `wattle:messaging` on MQTT 5 and 3.1.1. The subject `a.b` is the topic `a/b`, and the pattern `a.*.>` is the filter
//! `a/+/#`.
//!
//! Durable messages have QoS 1, live ones QoS 0. The broker keeps a provider's messages in one session. A node holds no
//! state that the session needs, so when the connected node is gone, another one takes the session over.

mod client;
mod config;
mod connection;
mod decode;
mod encode;
mod error;
pub(crate) mod fuzzing;
mod history;
mod inbox;
mod link;
mod packet;
mod publisher;
mod subscriptions;
mod topic;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use self::client::Client;
use self::config::Config;
use self::connection::Connection;
use self::error::Error;
use self::history::History;
use self::inbox::Inbox;
use self::link::MqttLink;
use self::packet::{Login, Message, Version};
use self::publisher::Publisher;
use self::subscriptions::Subscriptions;
pub(crate) use self::topic::has_escape;
use wattle_node_providers::backends::{Kind, Service};
use wattle_node_providers::error::{BackendError, Variant};
use wattle_node_providers::messaging::{Broker, NotPublished, Outgoing, Session, SessionReporter};

use crate::broker_settings::Server;
use crate::registry::MESSAGING;

pub(crate) const KIND: Kind = Kind {
    name: "mqtt",
    contract: MESSAGING,
    settings: config::SETTINGS,
    open: |provider, _, settings| {
        Ok(Service::Messaging(Arc::new(Mqtt::new(Config::new(provider, settings)?))))
    },
};

/// The maximum number of topics that wait to be checked for unknown filters.
const MAX_STRAYS: usize = 16;

/// A provider's MQTT broker.
struct Mqtt {
    config: Config,
    /// The index of the server to try first.
    preferred: AtomicUsize,
    /// The session that is being served, once it has subscribed.
    served: Mutex<Option<(Client, SessionReporter)>>,
    publisher: Publisher,
    history: Arc<Mutex<History>>,
}

/// Clears [`Mqtt::served`] when the session ends.
struct ServedGuard<'a>(&'a Mqtt);

impl Drop for ServedGuard<'_> {
    fn drop(&mut self) {
        *self.0.served.lock() = None;
    }
}

impl Mqtt {
    fn new(config: Config) -> Self {
        Self {
            config,
            preferred: AtomicUsize::default(),
            served: Mutex::default(),
            publisher: Publisher::default(),
            history: Arc::default(),
        }
    }

    /// Logs in to the first server that accepts, starting with the last that did. Returns each server's error otherwise.
    async fn connect(
        &self,
        client_id: String,
        is_persistent: bool,
    ) -> Result<(MqttLink, &Server), Vec<(&Server, Error)>> {
        let Config { servers, tls, user, version, .. } = &self.config;
        let login = Login { client_id, user: user.clone(), is_persistent };
        let first = self.preferred.load(Ordering::Relaxed);
        let mut errors = Vec::new();
        for (index, server) in servers.iter().enumerate().cycle().skip(first).take(servers.len()) {
            // Before the attempt, because the caller may give up on a server that does not respond.
            self.preferred.store(index + 1, Ordering::Relaxed);
            match MqttLink::open(server, tls.as_ref(), &login, *version).await {
                Ok(link) => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return Ok((link, server));
                }
                Err(error) => errors.push((server, error)),
            }
        }
        Err(errors)
    }

    /// Serves one connection, and returns why it ended.
    async fn run(&self, session: Session) -> BackendError {
        let Session { name, patterns, former, incoming, connected, report } = session;
        let client_id = self.config.client_id.clone().unwrap_or(name);
        let is_persistent = !patterns.is_empty() || former.is_empty();
        let (link, server) = match self.connect(client_id, is_persistent).await {
            Ok(connected) => connected,
            Err(errors) => return describe(&errors),
        };
        if link.version == Version::V311 && self.config.version.is_none() {
            tracing::info!(%server, "the broker does not speak MQTT 5; using 3.1.1");
        }
        let (client, requests) = Client::new(name_of(server).into(), link.limits);
        let history = (link.version == Version::V311).then(|| Arc::clone(&self.history));
        let (stray, strays) = mpsc::channel(MAX_STRAYS);
        let inbox =
            Inbox::new(patterns.clone(), report.clone(), history, stray, client.control.clone());

        // A task of its own, so that it can send the last acknowledgements after this future is dropped.
        let stop = CancellationToken::new();
        let mut connection =
            tokio::spawn(Connection::new(link, inbox, requests, incoming).run(stop.clone()));
        let _guards = (stop.drop_guard(), ServedGuard(self));
        let subscriptions = Subscriptions {
            client: &client,
            patterns: &patterns,
            former: &former,
            report: &report,
        };
        let subscribed = || {
            *self.served.lock() = Some((client.clone(), report.clone()));
            connected();
        };
        let ended = tokio::select! {
            ended = &mut connection => ended,
            // It fails only because the connection has.
            Err(_) = subscriptions.maintain(subscribed, strays) => connection.await,
        };
        let error = ended.unwrap_or_else(|_| Arc::new(Error::Stopped));
        error.variant()(error.into()).context(&*client.at)
    }

    async fn check_login(&self) -> Result<(), BackendError> {
        let report = self.served.lock().as_ref().map(|(_, report)| report.clone());
        if let Some(problem) = report.as_ref().and_then(|report| report.problem().borrow().clone())
        {
            return Err(BackendError::Other(problem.into()));
        }
        let fixed_id = self.config.client_id.as_deref();
        // A broker that needs a fixed id may accept no other.
        if fixed_id.is_some() && report.is_some() {
            return Ok(());
        }
        // The provider's own id would end its session. The default has the 23 characters that every broker accepts.
        let random = rand::random::<u64>() >> 24;
        let client_id = format!("{}_check_{random:010x}", fixed_id.unwrap_or("wattle"));
        match self.connect(client_id.clone(), false).await {
            Ok((link, _)) => {
                link.close();
                Ok(())
            }
            Err(errors) if fixed_id.is_none() => Err(describe(&errors)),
            Err(errors) if errors.iter().any(|(_, error)| matches!(error, Error::ClientId(_))) => {
                Ok(())
            }
            Err(errors) => {
                let error = describe(&errors);
                Err(error.variant()(
                    format!("{error} (this check used the client id `{client_id}`)").into(),
                ))
            }
        }
    }
}

impl Broker for Mqtt {
    fn is_exclusive(&self) -> bool {
        true
    }

    fn serve(&self, session: Session) -> BoxFuture<'_, BackendError> {
        Box::pin(self.run(session))
    }

    fn publish(&self, message: Outgoing) -> BoxFuture<'_, Result<(), NotPublished>> {
        Box::pin(async move {
            let Some((client, _)) = self.served.lock().clone() else {
                return Err(NotPublished::Away("there is no connection to the MQTT broker".into()));
            };
            let Outgoing { subject, body, id, mark } = message;
            let is_retained = self.config.retained.iter().any(|pattern| pattern.matches(&subject));
            let message = Message { topic: topic::of_subject(&subject), body, is_retained, mark };
            self.publisher.publish(&client, message, id).await
        })
    }

    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(self.check_login())
    }
}

fn name_of(server: &Server) -> String {
    format!("the MQTT broker at {server}")
}

fn describe(errors: &[(&Server, Error)]) -> BackendError {
    let mut texts: Vec<_> =
        errors.iter().map(|(server, error)| format!("{}: {error}", name_of(server))).collect();
    // The same outage has the same text, whichever server was tried first.
    texts.sort();
    let variant =
        errors.first().map_or(BackendError::Other as Variant, |(_, error)| error.variant());
    variant(texts.join("; ").into())
}
