//! The settings that both contracts share: servers, login, TLS and JetStream domain.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;
use rustls::ClientConfig;
use tokio::net::lookup_host;
use tokio::time::timeout;
use wattle_contracts::id::ComponentId;
use wattle_node_providers::backends::{Setting, Settings};
use wattle_node_providers::error::{BackendError, InvalidValue, SettingsError};

use super::connection::Connection;
use super::error::Error;
use super::link::NatsLink;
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

/// The servers of a provider, and its login there.
pub(crate) struct Endpoint {
    servers: Vec<Server>,
    /// The servers, for errors.
    at: String,
    login: Login,
    tls: Arc<ClientConfig>,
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
        let domain = settings.get(DOMAIN).cloned();
        if let Some(domain) = &domain {
            check_domain(domain).map_err(|why| SettingsError::invalid(DOMAIN, why))?;
        }
        let login = Login::new(settings)
            .map_err(|why| SettingsError::unusable(format!("the login of `{provider}`"), why))?;
        Ok(Self {
            at: named(&servers),
            servers,
            login,
            tls: Arc::new(tls(settings)?),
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

    /// Opens a connection that never reconnects: the caller replaces it when it has ended. The servers are tried in random
    /// order, which spreads the nodes among them.
    pub(crate) async fn connect(&self) -> Result<Connection, Error> {
        let mut servers: Vec<&Server> = self.servers.iter().collect();
        servers.shuffle(&mut rand::make_rng::<SmallRng>());

        let mut failure = Error::Connect("its name has no address".into());
        for server in servers {
            let addresses = match lookup_host((server.host.as_str(), server.port)).await {
                Ok(addresses) => addresses,
                Err(error) => {
                    failure = Error::Connect(error.to_string());
                    continue;
                }
            };
            let requires_tls = self.requires_tls || server.is_encrypted;
            for address in addresses {
                let link = NatsLink::open(server, address, &self.tls, requires_tls, &self.login);
                failure = match timeout(CONNECT_TIMEOUT, link).await {
                    Ok(Ok(link)) => {
                        return Ok(Connection::new(link, self.at.clone(), self.domain.as_deref()));
                    }
                    // The other servers have the same users.
                    Ok(Err(refusal @ Error::Login(_))) => return Err(refusal),
                    Ok(Err(error)) => error,
                    Err(_) => Error::Connect(format!("timed out after {CONNECT_TIMEOUT:?}")),
                };
            }
        }
        Err(failure)
    }
}
