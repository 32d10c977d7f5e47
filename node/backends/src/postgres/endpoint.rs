//! The settings that both contracts share: the servers, the login, and the size of a node's pool.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use wattle_contracts::id::ComponentId;
use wattle_node_providers::backends::{Setting, Settings};
use wattle_node_providers::error::{InvalidValue, SettingsError};

use super::address::Address;
use super::connections::Connections;
use super::tls::Tls;
use crate::settings::{NOT_PUBLIC, number_in};

pub(crate) const URL: &str = "url";
pub(crate) const PASSWORD: &str = "password";
/// The maximum number of connections of one node.
pub(crate) const CONNECTIONS: &str = "connections";

pub(crate) const URL_SETTING: Setting =
    Setting { name: URL, check: |url| public_address(url).map(drop) };
pub(crate) const PASSWORD_SETTING: Setting = Setting { name: PASSWORD, check: |_| Err(NOT_PUBLIC) };
pub(crate) const CONNECTIONS_SETTING: Setting =
    Setting { name: CONNECTIONS, check: |number| connections(number).map(drop) };

const DEFAULT_CONNECTIONS: usize = 10;
const MAX_CONNECTIONS: usize = 1_000;

/// The servers of a provider, and the way to connect to them.
pub(crate) struct Endpoint {
    address: Address,
    tls: Arc<Tls>,
    connections: usize,
    needs_writes: Arc<AtomicBool>,
}

fn public_address(url: &str) -> Result<Address, InvalidValue> {
    let address = Address::parse(url).map_err(InvalidValue::malformed)?;
    if address.password.is_some() { Err(NOT_PUBLIC) } else { Ok(address) }
}

/// Checks that the standby's URL names one server. With several, the client would choose a writable one.
pub(crate) fn check_stand_by(url: &str) -> Result<(), InvalidValue> {
    if public_address(url)?.hosts.len() == 1 {
        Ok(())
    } else {
        Err(InvalidValue::expected("one server"))
    }
}

fn connections(number: &str) -> Result<usize, InvalidValue> {
    number_in(number, 1..=MAX_CONNECTIONS)
}

impl Endpoint {
    pub(crate) fn new(provider: &ComponentId, settings: &Settings) -> Result<Self, SettingsError> {
        let set = |name: &str| settings.get(name).map(String::as_str);
        let url = set(URL).ok_or_else(|| {
            SettingsError::Incomplete(format!(
                "`{provider}` has no PostgreSQL URL: add settings = {{ url = \
                 \"postgres://USER@HOST:5432/DATABASE\" }} to it in the manifest, or run: wattle \
                 secret put {provider} url"
            ))
        })?;
        let mut address = Address::parse(url).map_err(|error| {
            SettingsError::invalid_of(URL, provider, InvalidValue::malformed(error))
        })?;
        if let Some(password) = set(PASSWORD) {
            address.password = Some(password.into());
        }
        // Identifies the provider in the server's list of connections.
        address.application_name.get_or_insert_with(|| format!("wattle {provider}"));
        let most = set(CONNECTIONS).map_or(Ok(DEFAULT_CONNECTIONS), connections);
        let connections =
            most.map_err(|why| SettingsError::invalid_of(CONNECTIONS, provider, why))?;
        let tls = Tls::new(&address.security, settings).map_err(|error| {
            SettingsError::unusable(format!("the TLS settings of `{provider}`"), error)
        })?;
        Ok(Self { address, tls: Arc::new(tls), connections, needs_writes: Arc::default() })
    }

    /// The servers, for errors.
    pub(crate) fn names(&self) -> String {
        self.address.hosts.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    }

    /// A pool for `database`, or for the database of the URL.
    pub(crate) fn connect(&self, database: Option<&str>) -> Connections {
        let mut address = self.address.clone();
        address.database = database.map(str::to_owned).or(address.database);
        Connections::new(
            address,
            Arc::clone(&self.tls),
            self.connections,
            Arc::clone(&self.needs_writes),
        )
    }
}
