//! `wattle:messaging` on RabbitMQ and other brokers of AMQP 0.9.1. A subject is a routing key there, and the pattern
//! `a.*.>` is the binding key `a.*.#`.
//!
//! Durable messages are persistent, and the broker confirms them. A provider's incoming messages wait in one durable
//! queue, and the broker delivers each to one of the connected nodes. If a node disconnects, its unacknowledged
//! messages go to another.

mod binding;
mod deliveries;
mod error;
pub(crate) mod fuzzing;
mod problems;
mod publisher;
mod session;
mod topology;
mod transport;
mod url;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, select_ok};
use lapin::types::ShortString;
use lapin::uri::{AMQPAuthority, AMQPQueryString, AMQPUri, AMQPUserInfo, SASLMechanism};
use parking_lot::Mutex;
use rustls::ClientConfig;
use tokio::time::{sleep, timeout};
use wattle_contracts::id::ComponentId;
use wattle_node_providers::backends::{Kind, Service, Setting, Settings};
use wattle_node_providers::error::{BackendError, InvalidValue, SettingsError};
use wattle_node_providers::messaging::{Broker, NotPublished, Outgoing, Session};

use self::error::AmqpError;
use self::publisher::Publisher;
use self::transport::AmqpLink;
use self::url::Urls;
pub(crate) use self::url::names_vhost;
use crate::broker_settings::{PASSWORD, SET_PASSWORD, SET_USERNAME, Scheme, Server, URL, USERNAME};
use crate::registry::MESSAGING;
use crate::tls::{CERTIFICATE, SET_AUTHORITY, SET_CERTIFICATE, SET_KEY, tls_if};

pub(crate) const KIND: Kind = Kind {
    name: "amqp",
    contract: MESSAGING,
    settings: &[
        Setting { name: URL, check: |urls| Urls::parse(urls).map(drop) },
        SET_USERNAME,
        SET_PASSWORD,
        SET_AUTHORITY,
        SET_CERTIFICATE,
        SET_KEY,
        Setting { name: VHOST, check: |name| short(name).map(drop) },
        Setting { name: EXCHANGE, check: |name| short(name).map(drop) },
    ],
    open: |provider, _, settings| Ok(Service::Messaging(Arc::new(Amqp::open(provider, settings)?))),
};

const SCHEME: Scheme = Scheme { plain: ("amqp", 5672), encrypted: ("amqps", 5671) };
const VHOST: &str = "vhost";
const DEFAULT_VHOST: &str = "/";
const EXCHANGE: &str = "exchange";
/// This exchange exists on every broker.
const DEFAULT_EXCHANGE: &str = "amq.topic";

/// Timeouts for connecting, and for the response to a request.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Head start of each server over the next one in the list.
const NEXT_SERVER_DELAY: Duration = Duration::from_secs(1);
/// The heartbeat interval. A connection ends after two intervals of silence.
const HEARTBEAT_SECONDS: u16 = 5;

/// A provider's client of an AMQP broker.
struct Amqp {
    servers: Vec<Server>,
    /// The number of sessions so far. Each begins with another server.
    sessions: AtomicUsize,
    login: Login,
    /// `None` if no server is encrypted.
    tls: Option<Arc<ClientConfig>>,
    vhost: String,
    exchange: ShortString,
    /// This exchange and those of earlier manifests, to which the queue may still be bound.
    exchanges: Mutex<BTreeSet<ShortString>>,
    /// The publisher of the current session.
    open: Mutex<Option<Arc<Publisher>>>,
}

enum Login {
    Password(AMQPUserInfo),
    /// The broker takes the user from the client certificate.
    Certificate,
}

/// Settings with which a node would log in as another user than the intended one.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum LoginError {
    #[error("`{PASSWORD}` is set without `{USERNAME}`: set the user that it belongs to")]
    NoUser,
    #[error("`{USERNAME}` is empty")]
    EmptyUser,
    #[error(
        "`{USERNAME}` is set without `{PASSWORD}`: store the password as a secret of the \
         provider, or remove `{USERNAME}` to log in with the certificate"
    )]
    NoPassword,
}

impl Login {
    fn of(settings: &Settings) -> Result<Self, LoginError> {
        let has_certificate = settings.contains_key(CERTIFICATE);
        match (settings.get(USERNAME).cloned(), settings.get(PASSWORD).cloned()) {
            (Some(username), _) if username.is_empty() => Err(LoginError::EmptyUser),
            (Some(_), None) if has_certificate => Err(LoginError::NoPassword),
            (Some(username), password) => Ok(Self::Password(AMQPUserInfo {
                username,
                password: password.unwrap_or_default(),
            })),
            (None, Some(_)) => Err(LoginError::NoUser),
            (None, None) if has_certificate => Ok(Self::Certificate),
            // The user `guest`, whom RabbitMQ accepts from its own machine.
            (None, None) => Ok(Self::Password(AMQPUserInfo::default())),
        }
    }
}

/// A name that fits into the protocol's short strings.
fn short(name: &str) -> Result<ShortString, InvalidValue> {
    if name.is_empty() || name.contains('\0') {
        return Err(InvalidValue::expected("a name"));
    }
    ShortString::try_new(name).map_err(|_| InvalidValue::expected("a name with at most 255 bytes"))
}

/// A server's name in errors.
fn named(server: &Server) -> String {
    format!("the AMQP broker at {server}")
}

impl Amqp {
    fn open(provider: &ComponentId, settings: &Settings) -> Result<Self, SettingsError> {
        let name = |name: &str, default: &str| {
            let value = settings.get(name).map_or(default, String::as_str);
            short(value).map_err(|why| SettingsError::invalid_of(name, provider, why))
        };
        let urls = Urls::parse(SCHEME.urls(provider, settings)?);
        let Urls { servers, vhost: in_url } =
            urls.map_err(|why| SettingsError::invalid_of(URL, provider, why))?;
        let vhost = name(VHOST, in_url.as_deref().unwrap_or(DEFAULT_VHOST))?.as_str().to_owned();
        if in_url.is_some_and(|in_url| in_url != vhost) {
            let why = format!("`{URL}` names another virtual host: remove one of the two");
            return Err(SettingsError::invalid_of(VHOST, provider, InvalidValue::malformed(why)));
        }

        let exchange = name(EXCHANGE, DEFAULT_EXCHANGE)?;
        Ok(Self {
            tls: tls_if(servers.iter().any(|server| server.is_encrypted), settings)?.map(Arc::new),
            servers,
            sessions: AtomicUsize::default(),
            login: Login::of(settings)
                .map_err(|why| SettingsError::unusable(format!("`{provider}`"), why))?,
            vhost,
            exchanges: Mutex::new(BTreeSet::from([exchange.clone()])),
            exchange,
            open: Mutex::default(),
        })
    }

    /// Connects to the first server that accepts, beginning with the one at the index `first`.
    async fn connect(&self, first: usize) -> Result<(&Server, AmqpLink), BackendError> {
        let count = self.servers.len();
        let servers = self.servers.iter().cycle().skip(first % count.max(1)).take(count);
        let mut attempts = Vec::new();
        for (server, turn) in servers.zip(0..) {
            attempts.push(Box::pin(async move {
                sleep(NEXT_SERVER_DELAY * turn).await;
                let link = self.connect_to(server).await;
                link.map(|link| (server, link))
                    .map_err(|error| BackendError::from(error).context(named(server)))
            }));
        }
        // The list of servers is never empty.
        select_ok(attempts).await.map(|(connected, _)| connected)
    }

    async fn connect_to(&self, server: &Server) -> Result<AmqpLink, AmqpError> {
        let (userinfo, mechanism, user) = match &self.login {
            Login::Password(user) => {
                (user.clone(), SASLMechanism::Plain, format!("the user `{}`", user.username))
            }
            Login::Certificate => {
                (AMQPUserInfo::default(), SASLMechanism::External, "the certificate".into())
            }
        };
        let uri = AMQPUri {
            authority: AMQPAuthority { userinfo, host: server.host.clone(), port: server.port },
            vhost: self.vhost.clone(),
            query: AMQPQueryString {
                heartbeat: Some(HEARTBEAT_SECONDS),
                auth_mechanism: Some(mechanism),
                ..AMQPQueryString::default()
            },
            ..AMQPUri::default()
        };
        match timeout(CONNECT_TIMEOUT, transport::open(server, self.tls.as_ref(), uri)).await {
            Ok(Err(source)) if source.is_amqp_error() => Err(AmqpError::Login { user, source }),
            Ok(outcome) => Ok(outcome?),
            Err(_) => Err(AmqpError::Timeout(CONNECT_TIMEOUT)),
        }
    }
}

impl Broker for Amqp {
    fn is_exclusive(&self) -> bool {
        false
    }

    fn serve(&self, session: Session) -> BoxFuture<'_, BackendError> {
        Box::pin(async move {
            let (server, link) =
                match self.connect(self.sessions.fetch_add(1, Ordering::Relaxed)).await {
                    Ok(connected) => connected,
                    Err(why) => return why,
                };
            let Err(error) = self.run(server, link, session).await;
            BackendError::from(error).context(named(server))
        })
    }

    fn publish(&self, message: Outgoing) -> BoxFuture<'_, Result<(), NotPublished>> {
        Box::pin(async move {
            let open = self.open.lock().clone();
            let why = "there is no connection to the AMQP broker";
            open.ok_or_else(|| NotPublished::Away(why.into()))?.publish(message).await
        })
    }

    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(async move { self.connect(0).await.map(drop) })
    }

    fn note_former_settings(&self, settings: &Settings) {
        let exchange = short(settings.get(EXCHANGE).map_or(DEFAULT_EXCHANGE, String::as_str));
        self.exchanges.lock().extend(exchange);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_settings_without_any_login_mean_guest() {
        let user = |settings: &[(&str, &str)]| {
            let settings = settings.iter().map(|(name, value)| ((*name).into(), (*value).into()));
            Login::of(&settings.collect()).map(|login| match login {
                Login::Password(user) => user.username,
                Login::Certificate => "certificate".into(),
            })
        };
        assert_eq!(user(&[]), Ok("guest".into()));
        assert_eq!(user(&[(USERNAME, "shop")]), Ok("shop".into()));
        assert_eq!(user(&[(CERTIFICATE, "x")]), Ok("certificate".into()));
        assert_eq!(user(&[(PASSWORD, "guest")]), Err(LoginError::NoUser));
        assert_eq!(user(&[(USERNAME, ""), (PASSWORD, "x")]), Err(LoginError::EmptyUser));
        assert_eq!(user(&[(USERNAME, "shop"), (CERTIFICATE, "x")]), Err(LoginError::NoPassword));
    }
}
