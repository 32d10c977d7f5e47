//! The settings that all message brokers share: addresses and logins.

use std::fmt;

use http::Uri;
use wattle_contracts::id::ComponentId;
use wattle_node_providers::backends::{Setting, Settings};
use wattle_node_providers::error::{InvalidValue, SettingsError};

use crate::settings::NOT_PUBLIC;

pub(crate) const URL: &str = "url";
pub(crate) const USERNAME: &str = "username";
pub(crate) const PASSWORD: &str = "password";

pub(crate) const SET_USERNAME: Setting = Setting { name: USERNAME, check: |_| Ok(()) };
pub(crate) const SET_PASSWORD: Setting = Setting { name: PASSWORD, check: |_| Err(NOT_PUBLIC) };

/// The URL schemes of a kind of broker, with their default ports.
pub(crate) struct Scheme {
    pub(crate) plain: (&'static str, u16),
    pub(crate) encrypted: (&'static str, u16),
}

/// A server of a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Server {
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) is_encrypted: bool,
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl Scheme {
    /// Parses a comma-separated list of URLs. The result is never empty.
    pub(crate) fn servers(&self, urls: &str) -> Result<Vec<Server>, InvalidValue> {
        urls.split(',').map(|url| self.server(url.trim())).collect()
    }

    fn server(&self, url: &str) -> Result<Server, InvalidValue> {
        let (plain, encrypted) = (self.plain.0, self.encrypted.0);
        let expected = || {
            InvalidValue::expected(format!(
                "a URL such as \"{plain}://broker.example:{}\" ({encrypted}:// with TLS), or a \
                 comma-separated list of them",
                self.plain.1
            ))
        };
        let uri: Uri = url.parse().map_err(|_| expected())?;
        if uri.authority().is_some_and(|authority| authority.as_str().contains('@')) {
            return Err(InvalidValue::malformed(format!(
                "the URL must not contain a user: set `{USERNAME}`, and store the `{PASSWORD}` as \
                 a secret of the provider"
            )));
        }
        let (_, port) = [self.plain, self.encrypted]
            .into_iter()
            .find(|(scheme, _)| uri.scheme_str() == Some(*scheme))
            .ok_or_else(expected)?;
        let host = uri.host().filter(|host| !host.is_empty()).ok_or_else(expected)?;
        if !matches!(uri.path(), "" | "/") || uri.query().is_some() {
            return Err(expected());
        }
        Ok(Server {
            host: host.trim_start_matches('[').trim_end_matches(']').to_owned(),
            port: uri.port_u16().unwrap_or(port),
            is_encrypted: uri.scheme_str() == Some(encrypted),
        })
    }

    /// The servers that are set for `provider`.
    #[cfg(any(feature = "mqtt", feature = "nats"))]
    pub(crate) fn set(
        &self,
        provider: &ComponentId,
        settings: &Settings,
    ) -> Result<Vec<Server>, SettingsError> {
        let urls = self.urls(provider, settings)?;
        self.servers(urls).map_err(|why| SettingsError::invalid_of(URL, provider, why))
    }

    /// The setting `url` of `provider`.
    pub(crate) fn urls<'a>(
        &self,
        provider: &ComponentId,
        settings: &'a Settings,
    ) -> Result<&'a str, SettingsError> {
        settings.get(URL).map(String::as_str).ok_or_else(|| {
            SettingsError::Incomplete(format!(
                "`{provider}` has no broker URL: add settings = {{ url = \"{}://HOST:{}\" }} to \
                 it in the manifest, or run: wattle secret put {provider} url",
                self.plain.0, self.plain.1
            ))
        })
    }
}

/// Lists the servers for an error message.
#[cfg(any(test, feature = "nats"))]
pub(crate) fn named(servers: &[Server]) -> String {
    servers.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCHEME: Scheme = Scheme { plain: ("mqtt", 1883), encrypted: ("mqtts", 8883) };

    #[test]
    fn a_url_names_servers_with_their_ports_and_whether_they_are_encrypted() {
        let servers = SCHEME.servers("mqtt://a.example, mqtts://[::1],mqtts://b:1").unwrap();
        assert_eq!(named(&servers), "a.example:1883, [::1]:8883, b:1");
        let encrypted: Vec<bool> = servers.iter().map(|server| server.is_encrypted).collect();
        assert_eq!(encrypted, [false, true, true]);
        for (url, part) in [
            ("", "mqtt://broker.example:1883"),
            ("a.example", "mqtts:// with TLS"),
            ("http://a.example", "expected a URL"),
            ("mqtt://a.example/topic", "expected a URL"),
            ("mqtt://ann:secret@a.example", "set `username`"),
            ("mqtt://a.example,", "expected a URL"),
        ] {
            let why = SCHEME.servers(url).unwrap_err().to_string();
            assert!(why.contains(part) && !why.contains("secret@"), "{url}: {why}");
        }
    }
}
