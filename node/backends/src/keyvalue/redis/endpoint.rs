//! The address of a Redis server and the login there, as the settings give them.

use std::sync::Arc;

use redis::{ConnectionAddr, ConnectionInfo, IntoConnectionInfo as _};
use tokio_rustls::TlsConnector;
use wattle_node_providers::backends::Settings;

use super::failure::Unsupported;
use super::{PASSWORD, USERNAME};
use crate::settings::NOT_PUBLIC;
use crate::tls::{self, TlsError};

/// URL parameters with which other clients choose a login or a database. The library reads them only for Unix sockets,
/// and only [`SOCKET_PARAMETERS`].
const LOGIN_PARAMETERS: [&str; 5] = ["user", "username", "pass", "password", "db"];
const SOCKET_PARAMETERS: [&str; 3] = ["user", "pass", "db"];

/// An unusable URL or TLS setting. No message repeats the URL, which may contain a password.
#[derive(Debug, thiserror::Error)]
pub(super) enum EndpointError {
    #[error("expected a URL such as \"redis://cache.example:6379/0\" (rediss:// with TLS)")]
    Malformed,
    #[error(transparent)]
    Unsupported(#[from] Unsupported),
    #[error(
        "the URL's parameter `{0}` has no effect: remove it; the form is redis://USER@HOST:PORT/DATABASE, with the \
         password as a secret"
    )]
    UnusedParameter(String),
    #[error("`#insecure` is not supported: set `authority` to the certificate of the server's CA")]
    Insecure,
    #[error("{NOT_PUBLIC}")]
    PublicPassword,
    #[error("it names database {own}, but a replica has the keys in database {primary}")]
    OtherDatabase { own: i64, primary: i64 },
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// One database of a server, with the login.
pub(super) struct Endpoint {
    pub(super) address: ConnectionAddr,
    pub(super) tls: Option<TlsConnector>,
    pub(super) username: Option<String>,
    pub(super) password: Option<String>,
    pub(super) database: i64,
}

impl Endpoint {
    /// The server at `url`, which is `primary_url` or a replica of it. The settings take precedence over both URLs, and a
    /// replica inherits the login and the database that its URL omits.
    pub(super) fn new(
        url: &str,
        primary_url: &str,
        settings: &Settings,
    ) -> Result<Self, EndpointError> {
        let (info, primary) = (parse(url)?, parse(primary_url)?);
        let (own, primary) = (info.redis_settings(), primary.redis_settings());
        if own.db() != 0 && own.db() != primary.db() {
            return Err(EndpointError::OtherDatabase { own: own.db(), primary: primary.db() });
        }
        let login = if own.username().or(own.password()).is_some() { own } else { primary };
        let set = |name, in_url: Option<&str>| {
            settings.get(name).cloned().or_else(|| in_url.map(str::to_owned))
        };
        let is_encrypted = matches!(info.addr(), ConnectionAddr::TcpTls { .. });
        Ok(Self {
            address: info.addr().clone(),
            tls: tls::tls_if(is_encrypted, settings)?.map(|config| Arc::new(config).into()),
            username: set(USERNAME, login.username()),
            password: set(PASSWORD, login.password()),
            database: primary.db(),
        })
    }
}

/// Checks a URL in a manifest.
pub(super) fn check_public(url: &str) -> Result<(), EndpointError> {
    if parse(url)?.redis_settings().password().is_some() {
        return Err(EndpointError::PublicPassword);
    }
    Ok(())
}

/// Refuses every parameter that nothing reads. Only `apply` does so: apps that 0.2 accepted with a harmless one keep running.
pub(super) fn check_parameters(url: &str) -> Result<(), EndpointError> {
    let unused = unused_parameters(url, &parse(url)?).next();
    unused.map_or(Ok(()), |name| Err(EndpointError::UnusedParameter(name)))
}

fn parse(url: &str) -> Result<ConnectionInfo, EndpointError> {
    let scheme = url.split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase());
    for word in scheme.into_iter().chain(parameters(url)) {
        if word.contains("sentinel") || word.starts_with("master") {
            return Err(Unsupported::Sentinel.into());
        }
        if word.contains("cluster") {
            return Err(Unsupported::Cluster.into());
        }
    }
    let info = url.into_connection_info().map_err(|_| EndpointError::Malformed)?;
    if matches!(info.addr(), ConnectionAddr::TcpTls { insecure: true, .. }) {
        return Err(EndpointError::Insecure);
    }
    let misleading = unused_parameters(url, &info).find(|name| LOGIN_PARAMETERS.contains(&&**name));
    misleading.map_or(Ok(info), |name| Err(EndpointError::UnusedParameter(name)))
}

fn unused_parameters(url: &str, info: &ConnectionInfo) -> impl Iterator<Item = String> {
    let is_socket = matches!(info.addr(), ConnectionAddr::Unix(_));
    parameters(url).filter(move |name| {
        name != "protocol" && !(is_socket && SOCKET_PARAMETERS.contains(&name.as_str()))
    })
}

/// The names of the URL's parameters, in lower case.
fn parameters(url: &str) -> impl Iterator<Item = String> {
    let query = url.split('#').next().and_then(|url| url.split_once('?'));
    let pairs = query.into_iter().flat_map(|(_, query)| query.split('&'));
    pairs.filter_map(|pair| pair.split_once('=')).map(|(name, _)| name.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_misleading_url_is_refused() {
        for (url, part) in [
            ("redis+sentinel://a:26379,b:26379/main", "Redis Sentinel"),
            ("rediss-sentinel://:hunter2@a", "Redis Sentinel"),
            ("sentinel://a", "Redis Sentinel"),
            ("redis://a?sentinelMasterId=main", "Redis Sentinel"),
            ("redis://a?master_name=main", "Redis Sentinel"),
            ("redis+cluster://a:7000", "Redis Cluster"),
            ("redis://a?cluster=true", "Redis Cluster"),
            ("redis://a?user=shop", "parameter `user`"),
            ("redis://a?db=2", "parameter `db`"),
            ("unix:///run/redis?password=hunter2", "parameter `password`"),
            ("rediss://a#insecure", "set `authority`"),
            ("redis://:hunter2@a", "wattle secret put"),
            ("a:6379", "expected a URL"),
        ] {
            let why = check_public(url).unwrap_err().to_string();
            assert!(why.contains(part) && !why.contains("hunter2"), "{url}: {why}");
        }
        for url in ["redis://sentinel.cluster.local/1?protocol=3", "unix:///run/redis?user=a&db=1"]
        {
            check_public(url).unwrap();
            check_parameters(url).unwrap();
        }
        check_public("redis://a?timeout=5").unwrap();
        check_parameters("redis://a?timeout=5").unwrap_err();
    }

    #[test]
    fn a_standby_inherits_the_login_and_database_of_its_primary() {
        let standby = |url| {
            let endpoint = Endpoint::new(url, "redis://shop:word@a/2", &Settings::new());
            endpoint.map(|endpoint| (endpoint.username, endpoint.password, endpoint.database))
        };
        assert_eq!(standby("redis://b").unwrap(), (Some("shop".into()), Some("word".into()), 2));
        assert_eq!(standby("redis://reader@b/2").unwrap(), (Some("reader".into()), None, 2));
        assert!(matches!(standby("redis://b/3"), Err(EndpointError::OtherDatabase { .. })));
    }

    proptest! {
        #[test]
        fn no_error_repeats_the_password_of_a_url(
            scheme in "redis|rediss|unix|redis\\+sentinel|\\PC{0,6}",
            rest in "[a-z:/?&=#%é]{0,20}",
        ) {
            let url = format!("{scheme}://shop:HUNTER2@{rest}");
            for error in [check_public(&url), check_parameters(&url)].into_iter().filter_map(Result::err) {
                prop_assert!(!error.to_string().contains("HUNTER2"));
            }
        }
    }
}
