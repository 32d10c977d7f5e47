//! The settings of the backend.

use std::sync::Arc;

use rustls::ClientConfig;
use wattle_contracts::id::{ComponentId, IdError, SubjectPattern};
use wattle_node_providers::backends::{Setting, Settings};
use wattle_node_providers::error::{InvalidValue, SettingsError};

use super::packet::Version;
use crate::broker_settings::{PASSWORD, SET_PASSWORD, SET_USERNAME, Scheme, Server, URL, USERNAME};
use crate::tls::{SET_AUTHORITY, SET_CERTIFICATE, SET_KEY, tls_if};

const SCHEME: Scheme = Scheme { plain: ("mqtt", 1883), encrypted: ("mqtts", 8883) };
const PROTOCOL: &str = "protocol";
const CLIENT_ID: &str = "client_id";
const RETAIN: &str = "retain";
/// The maximum length of a client id, in bytes.
const MAX_CLIENT_ID: usize = 256;

pub(super) const SETTINGS: &[Setting] = &[
    Setting { name: URL, check: |urls| SCHEME.servers(urls).map(drop) },
    SET_USERNAME,
    SET_PASSWORD,
    SET_AUTHORITY,
    SET_CERTIFICATE,
    SET_KEY,
    Setting { name: PROTOCOL, check: |text| Ok(version(text).map(drop)?) },
    Setting { name: CLIENT_ID, check: |text| Ok(client_id(text).map(drop)?) },
    Setting { name: RETAIN, check: |text| Ok(retained(text).map(drop)?) },
];

#[derive(Debug, thiserror::Error)]
enum ConfigError {
    #[error(
        "`{PROTOCOL}` must be \"5\" or \"3.1.1\"; without it, the node uses the newest that the broker speaks"
    )]
    Version,
    #[error("`{CLIENT_ID}` must have 1 to {MAX_CLIENT_ID} bytes and no control characters")]
    ClientId,
    #[error(
        "`{RETAIN}` lists the subjects to retain, such as \"state.>, config.*\", or \">\" for all"
    )]
    RetainIsFlag,
    #[error("`{RETAIN}`: {0}")]
    Retain(#[from] IdError),
    #[error(
        "`{USERNAME}` is empty, so the node would log in anonymously: name the user, or remove the setting"
    )]
    EmptyUsername,
    #[error(
        "the secret `{PASSWORD}` is set without `{USERNAME}`, so the node would log in anonymously: add the setting \
         `{USERNAME}`, or delete the secret"
    )]
    MissingUsername,
}

impl From<ConfigError> for InvalidValue {
    fn from(error: ConfigError) -> Self {
        Self::malformed(error)
    }
}

impl From<ConfigError> for SettingsError {
    fn from(error: ConfigError) -> Self {
        Self::Unusable(error.into())
    }
}

pub(super) struct Config {
    /// At least one.
    pub(super) servers: Vec<Server>,
    /// `None` if no server uses TLS.
    pub(super) tls: Option<Arc<ClientConfig>>,
    /// The user name and the password.
    pub(super) user: Option<(String, String)>,
    pub(super) version: Option<Version>,
    pub(super) client_id: Option<String>,
    /// The subjects that are published as retained messages.
    pub(super) retained: Vec<SubjectPattern>,
}

impl Config {
    pub(super) fn new(provider: &ComponentId, settings: &Settings) -> Result<Self, SettingsError> {
        let servers = SCHEME.set(provider, settings)?;
        let is_encrypted = servers.iter().any(|server| server.is_encrypted);
        let get = |name: &str| settings.get(name).map(String::as_str);
        Ok(Self {
            servers,
            tls: tls_if(is_encrypted, settings)?.map(Arc::new),
            user: user(get(USERNAME), get(PASSWORD))?,
            version: get(PROTOCOL).map(version).transpose()?,
            client_id: get(CLIENT_ID).map(client_id).transpose()?,
            retained: get(RETAIN).map(retained).transpose()?.unwrap_or_default(),
        })
    }
}

fn user(
    name: Option<&str>,
    password: Option<&str>,
) -> Result<Option<(String, String)>, ConfigError> {
    match (name, password) {
        (None, None) => Ok(None),
        (None, Some(_)) => Err(ConfigError::MissingUsername),
        (Some(""), _) => Err(ConfigError::EmptyUsername),
        (Some(name), password) => Ok(Some((name.into(), password.unwrap_or_default().into()))),
    }
}

fn version(text: &str) -> Result<Version, ConfigError> {
    match text {
        "5" | "5.0" => Ok(Version::V5),
        "3.1.1" => Ok(Version::V311),
        _ => Err(ConfigError::Version),
    }
}

fn client_id(text: &str) -> Result<String, ConfigError> {
    let is_valid = (1..=MAX_CLIENT_ID).contains(&text.len()) && !text.contains(char::is_control);
    is_valid.then(|| text.to_owned()).ok_or(ConfigError::ClientId)
}

fn retained(text: &str) -> Result<Vec<SubjectPattern>, ConfigError> {
    // These are valid patterns, but surely not meant as such.
    if matches!(text, "true" | "false") {
        return Err(ConfigError::RetainIsFlag);
    }
    text.split(',').map(|pattern| Ok(pattern.trim().parse()?)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misleading_settings_are_refused() {
        for (name, value, part) in [
            (PASSWORD, "hunter2", "anonymously"),
            (USERNAME, "", "anonymously"),
            (PROTOCOL, "3.1", "\"3.1.1\""),
            (CLIENT_ID, "", "1 to 256 bytes"),
            (CLIENT_ID, "line-1\n", "control characters"),
            (RETAIN, "true", "\">\" for all"),
            (RETAIN, "state/#", "`retain`"),
            ("authority", "", "does not use TLS"),
        ] {
            let settings = [(URL, "mqtt://127.0.0.1"), (name, value)];
            let settings = settings.map(|(name, value)| (name.into(), value.into())).into();
            let why =
                Config::new(&"shop/news".parse().unwrap(), &settings).err().unwrap().to_string();
            assert!(why.contains(part) && !why.contains("hunter2"), "{why}");
        }
    }
}
