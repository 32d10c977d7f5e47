//! The settings that both contracts share: servers, login, TLS and JetStream domain.

use std::fmt::Display;
use std::future::ready;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_nats::{AuthError, ConnectErrorKind, ConnectOptions, ServerAddr};
use rustls::ClientConfig;
use wattle_contracts::id::ComponentId;
use wattle_node_providers::backends::{Setting, Settings};
use wattle_node_providers::error::{BackendError, InvalidValue, SettingsError};

use super::connection::{Connection, Events};
use super::error::Error;
use super::login::Login;
use crate::broker_settings::{Scheme, Server, URL, named};
use crate::tls::{AUTHORITY, CERTIFICATE, tls};

pub(crate) const SET_URL: Setting =
    Setting { name: URL, check: |urls| SCHEME.servers(urls).map(drop) };
pub(crate) const SET_DOMAIN: Setting = Setting { name: DOMAIN, check: check_domain };

const SCHEME: Scheme = Scheme { plain: ("nats", 4222), encrypted: ("tls", 4222) };
const DOMAIN: &str = "domain";

/// Timeout for connecting to one server.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval of pings to a silent server. The connection ends after three intervals of silence.
const PING_INTERVAL: Duration = Duration::from_secs(4);

/// The servers of a provider, and its login there.
pub(crate) struct Endpoint {
    servers: Vec<ServerAddr>,
    /// The servers, for errors.
    at: String,
    login: Arc<Login>,
    tls: ClientConfig,
    /// A NATS server may offer TLS under a `nats://` URL, so TLS settings make it mandatory there.
    requires_tls: bool,
    domain: Option<String>,
}

/// Whether `name` can be one token of a subject of JetStream's API.
pub(crate) fn is_token(name: &str) -> bool {
    !name.is_empty() && !name.contains(|c: char| c.is_whitespace() || ".*>/\\".contains(c))
}

fn check_domain(name: &str) -> Result<(), InvalidValue> {
    let form = "the name of a JetStream domain, such as \"hub\"";
    is_token(name).then_some(()).ok_or_else(|| InvalidValue::expected(form))
}

impl Endpoint {
    pub(crate) fn new(provider: &ComponentId, settings: &Settings) -> Result<Self, SettingsError> {
        let servers = SCHEME.set(provider, settings)?;
        let address = |server: &Server| {
            let scheme = if server.is_encrypted { SCHEME.encrypted.0 } else { SCHEME.plain.0 };
            let address = format!("{scheme}://{server}").parse::<ServerAddr>();
            address.map_err(|error| SettingsError::unusable(server, error))
        };
        let domain = settings.get(DOMAIN).cloned();
        if let Some(domain) = &domain {
            check_domain(domain).map_err(|why| SettingsError::invalid(DOMAIN, why))?;
        }
        let login = Login::new(settings)
            .map_err(|why| SettingsError::unusable(format!("the login of `{provider}`"), why))?;
        Ok(Self {
            servers: servers.iter().map(address).collect::<Result<_, SettingsError>>()?,
            at: named(&servers),
            login: Arc::new(login),
            tls: tls(settings)?,
            requires_tls: settings.contains_key(AUTHORITY) || settings.contains_key(CERTIFICATE),
            domain,
        })
    }

    /// Formats `error` for an operator.
    pub(crate) fn describe(&self, error: impl Display) -> String {
        format!("{}: {error}", self.name())
    }

    /// Adds the names of the servers to `error`.
    pub(crate) fn failed(&self, error: impl Into<BackendError>) -> BackendError {
        error.into().context(self.name())
    }

    fn name(&self) -> String {
        format!("NATS at {}", self.at)
    }

    /// Opens a connection that never reconnects: the caller replaces it when it has ended.
    pub(crate) async fn connect(&self) -> Result<Connection, Error> {
        let events = Arc::new(Events::new(self.at.clone()));
        let has_connected = Arc::new(AtomicBool::new(false));
        let login_error = Arc::new(OnceLock::new());
        let log_in = {
            let login = Arc::clone(&self.login);
            let (has_connected, error) = (Arc::clone(&has_connected), Arc::clone(&login_error));
            move |nonce: Vec<u8>| {
                // The library's reconnection can't be switched off. It would send queued writes that the caller has
                // already been told failed, possibly after newer ones.
                ready(if has_connected.load(Ordering::Relaxed) {
                    Err(AuthError::new("this connection has been replaced"))
                } else {
                    login.respond(&nonce).map_err(|why| AuthError::new(error.get_or_init(|| why)))
                })
            }
        };
        let listener = Arc::clone(&events);
        let options = ConnectOptions::with_auth_callback(log_in)
            .name("wattle")
            .connection_timeout(CONNECT_TIMEOUT)
            .ping_interval(PING_INTERVAL)
            .max_reconnects(self.servers.len())
            .tls_client_config(self.tls.clone())
            .require_tls(self.requires_tls)
            .event_callback(move |event| {
                listener.handle(event);
                ready(())
            });
        let client = options.connect(self.servers.clone()).await.map_err(|error| {
            match (login_error.get(), error.kind()) {
                (Some(why), _) => Error::Login(why.to_string()),
                (None, ConnectErrorKind::AuthorizationViolation) => Error::Login(
                    "the login was refused (authorization violation): check the \
                     provider's user and secrets"
                        .into(),
                ),
                (None, _) => Error::Connect(error.to_string()),
            }
        })?;
        has_connected.store(true, Ordering::Relaxed);
        Ok(Connection::new(client, events, self.domain.as_deref()))
    }
}
