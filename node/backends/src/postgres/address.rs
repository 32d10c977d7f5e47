//! Connection URLs in libpq's syntax, for one server or several.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use percent_encoding::percent_decode_str;

use crate::tls::{AUTHORITY, CERTIFICATE, KEY};

const EXAMPLE: &str = "expected a URL such as \"postgres://shop@db.example:5432/shop\"";
const DEFAULT_PORT: u16 = 5432;

/// An unusable URL. No variant contains a part that may be a password.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UrlError {
    #[error("{EXAMPLE}")]
    Malformed,
    #[error("the URL names no {0}; {EXAMPLE}")]
    Missing(&'static str),
    #[error("write an `@` in a user's name, password or database as `%40`")]
    UnescapedAt,
    #[error("the URL must have as many hosts as addresses or ports")]
    UnevenHosts,
    #[error("invalid `{name}`: expected {expected}")]
    Invalid { name: &'static str, expected: String },
    #[error("the parameter `{0}` is not supported: remove it")]
    Unknown(String),
    #[error(
        "`{parameter}` names a file on the node, which an app may not use: remove it, and run `wattle secret put \
         APP/PROVIDER {setting} --file FILE`"
    )]
    File { parameter: &'static str, setting: &'static str },
    #[error("{0}")]
    Unsupported(&'static str),
}

/// A parsed URL.
#[derive(Clone)]
pub(crate) struct Address {
    /// In the order in which they are tried; at least one.
    pub(crate) hosts: Vec<UrlHost>,
    pub(super) is_shuffled: bool,
    /// `target_session_attrs`, if the URL has it.
    pub(crate) target: Option<TargetSessionAttrs>,
    pub(crate) user: String,
    pub(super) password: Option<Vec<u8>>,
    pub(crate) database: Option<String>,
    pub(super) application_name: Option<String>,
    pub(super) options: Option<String>,
    pub(super) connect_timeout: Option<Duration>,
    pub(super) keepalive: Keepalive,
    pub(super) security: Security,
}

/// One server of a URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct UrlHost {
    /// A host name, an IP address, or the folder of a Unix socket.
    pub(crate) name: String,
    /// `hostaddr`, which replaces the DNS lookup.
    pub(super) address: Option<IpAddr>,
    pub(crate) port: u16,
}

/// The kind of server to connect to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TargetSessionAttrs {
    Any,
    ReadWrite,
    ReadOnly,
    Primary,
    Standby,
    PreferStandby,
}

/// The TCP options that detect a dead peer.
#[derive(Debug, Clone)]
pub(super) struct Keepalive {
    pub(super) is_enabled: bool,
    pub(super) idle: Option<Duration>,
    pub(super) interval: Option<Duration>,
    pub(crate) count: Option<u32>,
    #[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "only Linux has the option"))]
    pub(super) user_timeout: Option<Duration>,
}

/// The TLS parameters.
#[derive(Debug, Clone)]
pub(crate) struct Security {
    pub(crate) mode: Option<SslMode>,
    /// `sslnegotiation=direct`.
    pub(super) is_direct: bool,
    pub(super) sends_name: bool,
    pub(super) allows_tls12: bool,
    pub(super) allows_tls13: bool,
    /// `channel_binding`: required, disabled, or by default used where possible.
    pub(super) binds_channel: Option<bool>,
    /// `sslrootcert=system`.
    pub(super) trusts_system: bool,
}

/// The values of `sslmode`, from the least to the most strict.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SslMode {
    Disable,
    Allow,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

impl Address {
    pub(crate) fn parse(url: &str) -> Result<Self, UrlError> {
        let mut parameters = Parameters::split(url)?;
        let address = Self {
            hosts: parameters.hosts()?,
            is_shuffled: parameters
                .choice("load_balance_hosts", &[("disable", false), ("random", true)])?
                .unwrap_or(false),
            target: parameters.choice(
                "target_session_attrs",
                &[
                    ("any", TargetSessionAttrs::Any),
                    ("read-write", TargetSessionAttrs::ReadWrite),
                    ("read-only", TargetSessionAttrs::ReadOnly),
                    ("primary", TargetSessionAttrs::Primary),
                    ("standby", TargetSessionAttrs::Standby),
                    ("prefer-standby", TargetSessionAttrs::PreferStandby),
                ],
            )?,
            // libpq would log in as the user of the operating system.
            user: parameters.text("user")?.ok_or(UrlError::Missing("user"))?,
            password: parameters.0.remove("password"),
            database: parameters.text("dbname")?,
            application_name: parameters
                .text("application_name")?
                .or(parameters.text("fallback_application_name")?),
            options: parameters.text("options")?,
            connect_timeout: parameters.time("connect_timeout", Duration::from_secs)?,
            keepalive: Keepalive {
                is_enabled: parameters.number::<u64>("keepalives")? != Some(0),
                idle: parameters.time("keepalives_idle", Duration::from_secs)?,
                interval: parameters.time("keepalives_interval", Duration::from_secs)?,
                count: (parameters.number("keepalives_count")?)
                    .or(parameters.number("keepalives_retries")?)
                    .filter(|count| *count > 0),
                user_timeout: parameters.time("tcp_user_timeout", Duration::from_millis)?,
            },
            security: parameters.security()?,
        };
        parameters.finish()?;
        Ok(address)
    }

    /// The kind of server to look for. After a failover, the first of several may be back as a standby.
    pub(super) fn effective_target(&self) -> TargetSessionAttrs {
        self.target.unwrap_or(if self.hosts.len() > 1 {
            TargetSessionAttrs::ReadWrite
        } else {
            TargetSessionAttrs::Any
        })
    }

    /// Whether the URL does not ask for a server that may be read-only.
    pub(super) fn expects_writes(&self) -> bool {
        matches!(
            self.target,
            None | Some(TargetSessionAttrs::ReadWrite | TargetSessionAttrs::Primary)
        )
    }
}

impl UrlHost {
    pub(super) fn unix_socket(&self) -> Option<PathBuf> {
        let is_folder = self.name.starts_with('/') && self.address.is_none();
        is_folder.then(|| format!("{}/.s.PGSQL.{}", self.name, self.port).into())
    }
}

impl fmt::Display for UrlHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, port, .. } = self;
        if name.contains(':') { write!(f, "[{name}]:{port}") } else { write!(f, "{name}:{port}") }
    }
}

/// The decoded parts of a URL that have not been used yet, under libpq's names for them.
struct Parameters(BTreeMap<String, Vec<u8>>);

impl Parameters {
    fn split(url: &str) -> Result<Self, UrlError> {
        let schemes = ["postgres://", "postgresql://"];
        let rest = schemes.iter().find_map(|scheme| url.strip_prefix(scheme));
        let rest = rest.ok_or(UrlError::Malformed)?;
        // An `@` may also be in a parameter, as in `/shop?user=shop@example`.
        let ends_in_query = |text: &str| {
            let parts = text.split_once('?');
            parts.is_some_and(|(place, query)| place.contains('/') && query.contains('='))
        };
        let login = rest.split_once('@').filter(|(login, _)| !ends_in_query(login));
        let (login, rest) = login.unwrap_or(("", rest));
        let (place, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (servers, database) = place.split_once('/').unwrap_or((place, ""));
        // The rest of a password would be taken for the host, and appear in errors.
        if servers.contains('@') || (login.contains(':') && database.contains('@')) {
            return Err(UrlError::UnescapedAt);
        }
        let (hosts, ports): (Vec<_>, Vec<_>) = servers.split(',').map(host_and_port).unzip();
        let (hosts, ports) = (hosts.join(","), ports.join(","));
        let ports = if ports.trim_matches(',').is_empty() { "" } else { &ports };
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let decode = |text| percent_decode_str(text).collect::<Vec<u8>>();
        let mut all = BTreeMap::from(
            [("user", user), ("password", password), ("dbname", database)]
                .map(|(name, value)| (name.to_owned(), decode(value))),
        );
        let mut lists = BTreeMap::new();
        for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
            let (name, value) = parameter.split_once('=').ok_or(UrlError::Malformed)?;
            if matches!(name, "host" | "hostaddr" | "port") {
                lists.entry(name).or_insert_with(Vec::new).push(value);
            } else {
                all.insert(name.to_owned(), decode(value));
            }
        }
        // Hosts in parameters are tried after the others; ports in parameters replace the others.
        if !hosts.is_empty() {
            lists.entry("host").or_default().insert(0, &hosts);
        }
        lists.entry("port").or_insert_with(|| vec![ports]);
        for (name, values) in lists {
            all.insert(name.to_owned(), percent_decode_str(&values.join(",")).collect());
        }
        all.retain(|_, value| !value.is_empty());
        Ok(Self(all))
    }

    fn hosts(&mut self) -> Result<Vec<UrlHost>, UrlError> {
        let names: Vec<Option<String>> = self.list("host", "a host")?;
        let addresses: Vec<Option<IpAddr>> = self.list("hostaddr", "an IP address")?;
        let ports: Vec<Option<u16>> = self.list("port", "a number up to 65535")?;
        let count = names.len().max(addresses.len());
        if count == 0 {
            return Err(UrlError::Missing("host"));
        }
        let fits = |length| length == 0 || length == count;
        if !(fits(names.len()) && fits(addresses.len()) && (fits(ports.len()) || ports.len() == 1))
        {
            return Err(UrlError::UnevenHosts);
        }
        let host = |index: usize| {
            let address = addresses.get(index).copied().flatten();
            let name = names.get(index).cloned().flatten().or(address.map(|ip| ip.to_string()));
            let port = ports.get(index).or(ports.first()).copied().flatten();
            let name = name.ok_or(UrlError::Missing("host"))?;
            Ok(UrlHost { name, address, port: port.unwrap_or(DEFAULT_PORT) })
        };
        (0..count).map(host).collect()
    }

    fn security(&mut self) -> Result<Security, UrlError> {
        let versions = [("TLSv1", 0), ("TLSv1.1", 1), ("TLSv1.2", 2), ("TLSv1.3", 3)];
        let oldest = self.choice("ssl_min_protocol_version", &versions)?.unwrap_or(2);
        let newest = self.choice("ssl_max_protocol_version", &versions)?.unwrap_or(3);
        if newest < oldest.max(2) {
            return Err(UrlError::Unsupported("the URL must allow TLSv1.2 or TLSv1.3"));
        }
        let authority = self.text("sslrootcert")?;
        let trusts_system = authority.as_deref() == Some("system");
        // With a path, the deployer of one app could log in with the key of another.
        for (parameter, setting, path) in [
            ("sslrootcert", AUTHORITY, authority.filter(|_| !trusts_system)),
            ("sslcert", CERTIFICATE, self.text("sslcert")?),
            ("sslkey", KEY, self.text("sslkey")?),
        ] {
            if path.is_some() {
                return Err(UrlError::File { parameter, setting });
            }
        }
        let security = Security {
            mode: self.choice(
                "sslmode",
                &[
                    ("disable", SslMode::Disable),
                    ("allow", SslMode::Allow),
                    ("prefer", SslMode::Prefer),
                    ("require", SslMode::Require),
                    ("verify-ca", SslMode::VerifyCa),
                    ("verify-full", SslMode::VerifyFull),
                ],
            )?,
            is_direct: self
                .choice("sslnegotiation", &[("postgres", false), ("direct", true)])?
                .unwrap_or(false),
            sends_name: self.choice("sslsni", &[("0", false), ("1", true)])?.unwrap_or(true),
            allows_tls12: oldest <= 2,
            allows_tls13: newest == 3,
            binds_channel: self
                .choice(
                    "channel_binding",
                    &[("disable", Some(false)), ("prefer", None), ("require", Some(true))],
                )?
                .flatten(),
            trusts_system,
        };
        if security.is_direct && security.mode < Some(SslMode::Require) {
            return Err(UrlError::Unsupported(
                "`sslnegotiation=direct` needs `sslmode=require` or a stricter mode",
            ));
        }
        Ok(security)
    }

    /// Checks the parameters that have no effect, and refuses all that remain.
    fn finish(mut self) -> Result<(), UrlError> {
        let encoding = self.text("client_encoding")?.unwrap_or_default().to_lowercase();
        if !matches!(&*encoding.replace(['-', '_'], ""), "" | "auto" | "unicode" | "utf8") {
            return Err(UrlError::Unsupported(
                "`client_encoding` must be UTF8, the encoding of a component's text; the server converts from the \
                 database's encoding",
            ));
        }
        let modes = [("disable", false), ("prefer", false), ("require", true)];
        if self.choice("gssencmode", &modes)? == Some(true) {
            return Err(UrlError::Unsupported(
                "GSSAPI is not supported: replace `gssencmode=require` with `sslmode=verify-full`",
            ));
        }
        // Without GSSAPI and with a server since version 14, libpq ignores these, too.
        for name in ["gssdelegation", "gsslib", "krbsrvname", "sslcompression"] {
            self.0.remove(name);
        }
        self.0.into_keys().next().map_or(Ok(()), |name| Err(UrlError::Unknown(name)))
    }

    fn text(&mut self, name: &'static str) -> Result<Option<String>, UrlError> {
        let text = |bytes| String::from_utf8(bytes).ok().filter(|text| !text.contains('\0'));
        let value = self.0.remove(name);
        value.map(|bytes| text(bytes).ok_or_else(|| invalid(name, "UTF-8 text"))).transpose()
    }

    fn number<T: FromStr>(&mut self, name: &'static str) -> Result<Option<T>, UrlError> {
        let text = self.text(name)?;
        text.map(|text| text.parse().map_err(|_| invalid(name, "a number"))).transpose()
    }

    /// Parses a duration. Zero or less means the default.
    fn time(
        &mut self,
        name: &'static str,
        unit: fn(u64) -> Duration,
    ) -> Result<Option<Duration>, UrlError> {
        let count = self.number::<i32>(name)?.filter(|count| *count > 0);
        Ok(count.map(|count| unit(count.unsigned_abs().into())))
    }

    /// Parses a comma-separated list. An empty item means the default.
    fn list<T: FromStr>(
        &mut self,
        name: &'static str,
        expected: &str,
    ) -> Result<Vec<Option<T>>, UrlError> {
        let Some(text) = self.text(name)? else { return Ok(Vec::new()) };
        let item = |item: &str| (!item.is_empty()).then(|| item.parse()).transpose();
        text.split(',').map(|text| item(text).map_err(|_| invalid(name, expected))).collect()
    }

    fn choice<T: Copy>(
        &mut self,
        name: &'static str,
        choices: &[(&str, T)],
    ) -> Result<Option<T>, UrlError> {
        let Some(text) = self.text(name)? else { return Ok(None) };
        let chosen = choices.iter().find(|(word, _)| *word == text);
        chosen.map(|(_, value)| Some(*value)).ok_or_else(|| {
            let words: Vec<&str> = choices.iter().map(|(word, _)| *word).collect();
            invalid(name, &format!("one of {}", words.join(", ")))
        })
    }
}

fn invalid(name: &'static str, expected: &str) -> UrlError {
    UrlError::Invalid { name, expected: expected.to_owned() }
}

fn host_and_port(server: &str) -> (&str, &str) {
    match server.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, rest)) => (host, rest.strip_prefix(':').unwrap_or(rest)),
        None => server.split_once(':').unwrap_or((server, "")),
    }
}

#[cfg(test)]
mod tests;
