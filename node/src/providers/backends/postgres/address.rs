//! Where PostgreSQL is, and how it is reached: a URL as libpq takes it, for one server or several.

use std::error::Error as _;

use tokio_postgres::config::{Host, SslMode, TargetSessionAttrs};
use tokio_postgres::{Config, Error};

use super::tls::Check;

const EXAMPLE: &str = "expected a URL such as \"postgres://shop@db.example:5432/shop\"";

/// What a URL says.
#[derive(Debug)]
pub(super) struct Address {
    /// In the order in which they are asked; at least one.
    pub(super) servers: Vec<Server>,
    /// What must hold for a server's certificate.
    pub(super) check: Check,
    pub(super) has_password: bool,
}

/// One of the servers that a URL names.
#[derive(Debug, Clone)]
pub(super) struct Server {
    /// With its port, for errors.
    pub(super) name: String,
    /// How to connect to it alone.
    pub(super) config: Config,
}

impl Address {
    pub(super) fn parse(url: &str) -> Result<Self, String> {
        let schemes = ["postgres://", "postgresql://"];
        let rest = schemes.iter().find_map(|scheme| url.strip_prefix(scheme)).ok_or(EXAMPLE)?;
        let (login, rest) = rest.split_once('@').unwrap_or(("", rest));
        let (place, parameters) = rest.split_once('?').unwrap_or((rest, ""));
        let (hosts, database) = place.split_once('/').unwrap_or((place, ""));
        // The rest of a password would be taken for the host, and appear in errors.
        if login.contains(':') && database.contains('@') {
            return Err("write an `@` in a user's name, password or database as `%40`".into());
        }
        let mut parameters: Vec<&str> =
            parameters.split('&').filter(|all| !all.is_empty()).collect();
        // The library knows three of libpq's modes, and leaves certificates to its user.
        let (mode, check) = security(taken(&mut parameters, "sslmode=").unwrap_or("prefer"))?;
        if taken(&mut parameters, "sslrootcert=").is_some_and(|file| file != "system") {
            return Err("the authorities that count are those that the node's machine trusts: add yours there, and leave \
                        `sslrootcert` out"
                .into());
        }
        let parse = |hosts: &str, parameters: &[&str]| {
            let url = format!("postgres://{login}@{hosts}/{database}?{}", parameters.join("&"));
            url.parse::<Config>().map_err(|error| explain(&error))
        };
        let all = parse(hosts, &parameters)?;
        is_complete(&all)?;
        let is_of_a_server =
            |all: &&str| ["host=", "hostaddr=", "port="].iter().any(|name| all.starts_with(name));
        parameters.retain(|all| !is_of_a_server(all));
        let mut common = parse("", &parameters)?;
        common.ssl_mode(mode);
        // After a failover the first one may be there again: with old data, and without taking writes.
        if count(&all) > 1 && all.get_target_session_attrs() == TargetSessionAttrs::Any {
            common.target_session_attrs(TargetSessionAttrs::ReadWrite);
        }
        let servers = (0..count(&all)).map(|place| Server::of(&all, place, common.clone()));
        let has_password = all.get_password().is_some();
        Ok(Self { servers: servers.collect(), check, has_password })
    }
}

impl Server {
    /// The one at `place` in `all`, with the settings that they have in common.
    fn of(all: &Config, place: usize, common: Config) -> Self {
        let mut config = common;
        let ports = all.get_ports();
        let port = ports.get(place).or(ports.first()).copied().unwrap_or(5432);
        config.port(port);
        let address = all.get_hostaddrs().get(place);
        if let Some(address) = address {
            config.hostaddr(*address);
        }
        let name = match (all.get_hosts().get(place), address) {
            (Some(Host::Tcp(name)), _) => {
                config.host(name);
                format!("{name}:{port}")
            }
            (Some(Host::Unix(folder)), _) => {
                // As with libpq: no TLS within a machine.
                config.host_path(folder).ssl_mode(SslMode::Disable);
                format!("{}:{port}", folder.display())
            }
            (None, address) => {
                address.map_or_else(String::new, |address| format!("{address}:{port}"))
            }
        };
        Self { name, config }
    }
}

/// How many servers `all` names.
fn count(all: &Config) -> usize {
    all.get_hosts().len().max(all.get_hostaddrs().len())
}

/// What libpq understands by a mode: whether there is TLS, and what is checked then.
fn security(mode: &str) -> Result<(SslMode, Check), String> {
    match mode {
        "disable" => Ok((SslMode::Disable, Check::Nothing)),
        "prefer" => Ok((SslMode::Prefer, Check::Nothing)),
        "require" => Ok((SslMode::Require, Check::Nothing)),
        "verify-ca" => Ok((SslMode::Require, Check::Authority)),
        "verify-full" => Ok((SslMode::Require, Check::Host)),
        _ => Err(format!(
            "there is no sslmode `{mode}`: take disable, prefer, require, verify-ca or verify-full"
        )),
    }
}

/// The value of the parameter that begins with `name`, which is taken out.
fn taken<'u>(parameters: &mut Vec<&'u str>, name: &str) -> Option<&'u str> {
    let value = parameters.iter().find_map(|all| all.strip_prefix(name));
    parameters.retain(|all| !all.starts_with(name));
    value
}

/// Why a URL is none; without any part of it that may be secret.
fn explain(error: &Error) -> String {
    let why = error.source().map_or_else(|| error.to_string(), ToString::to_string);
    format!("{why}; {EXAMPLE}")
}

/// Whether one can connect with what the library has taken.
fn is_complete(all: &Config) -> Result<(), String> {
    let (hosts, addresses) = (all.get_hosts(), all.get_hostaddrs());
    let names = || {
        hosts.iter().filter_map(|host| match host {
            Host::Tcp(name) => Some(name),
            Host::Unix(_) => None,
        })
    };
    // That is the rest of a password.
    if names().any(|name| name.contains('@')) {
        return Err("write an `@` in a user's name or password as `%40`".into());
    }
    if count(all) == 0 || names().any(String::is_empty) {
        return Err(format!("it names no host; {EXAMPLE}"));
    }
    if all.get_user().is_none_or(str::is_empty) {
        return Err(format!("it names no user; {EXAMPLE}"));
    }
    let fits = |each: usize| each == count(all);
    if !(hosts.is_empty() || fits(hosts.len()))
        || !(addresses.is_empty() || fits(addresses.len()))
        || !(all.get_ports().len() <= 1 || fits(all.get_ports().len()))
    {
        return Err("it has not as many hosts as addresses or ports".into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_means_what_it_means_to_libpq() {
        let url = "postgres://shop:a?b@one.example:6000,two.example/carts?sslmode=verify-full&\
                   application_name=x&sslrootcert=system";
        let address = Address::parse(url).unwrap();
        assert!(address.has_password);
        assert_eq!(address.check, Check::Host);
        let [one, two] = &*address.servers else { panic!("{address:?}") };
        assert_eq!((&*one.name, &*two.name), ("one.example:6000", "two.example:5432"));
        let two = &two.config;
        assert_eq!(two.get_hosts(), [Host::Tcp("two.example".into())]);
        assert_eq!(two.get_ports(), [5432]);
        assert_eq!((two.get_user(), two.get_dbname()), (Some("shop"), Some("carts")));
        assert_eq!(two.get_password(), Some("a?b".as_bytes()));
        assert_eq!(two.get_application_name(), Some("x"));
        assert_eq!(two.get_ssl_mode(), SslMode::Require);
        assert_eq!(two.get_target_session_attrs(), TargetSessionAttrs::ReadWrite);

        let address = Address::parse("postgresql://shop@one.example").unwrap();
        assert_eq!(address.check, Check::Nothing);
        let one = &address.servers[0].config;
        assert_eq!(one.get_ssl_mode(), SslMode::Prefer);
        assert_eq!(one.get_target_session_attrs(), TargetSessionAttrs::Any);
        let address = Address::parse("postgres://%2Frun%2Fpostgresql/shop?user=shop").unwrap();
        assert_eq!(address.servers[0].name, "/run/postgresql:5432");
        assert_eq!(address.servers[0].config.get_ssl_mode(), SslMode::Disable);
    }

    #[test]
    fn a_url_that_leads_nowhere_is_told_with_what_to_write() {
        for (url, part) in [
            ("db.example", "postgres://shop@db.example"),
            ("host=db.example user=shop", "postgres://shop@db.example"),
            ("postgres://db.example/shop", "names no user"),
            ("postgres://shop@/shop", "names no host"),
            ("postgres://shop@db.example:port/shop", "`port`"),
            ("postgres://shop@db.example/shop?retries=3", "`retries`"),
            ("postgres://shop@db.example/shop?sslmode=on", "take disable, prefer"),
            ("postgres://shop@db.example/shop?sslrootcert=/ca.pem", "add yours there"),
            ("postgres://shop@/shop?host=a&host=b&port=1,2,3", "as many hosts"),
            ("postgres://shop@db.example/shop?port=6000", "as many hosts"),
        ] {
            let why = Address::parse(url).unwrap_err();
            assert!(why.contains(part), "{url}: {why}");
        }
        for password in ["se@cret", "se@cret/1"] {
            let why =
                Address::parse(&format!("postgres://shop:{password}@db.example/shop")).unwrap_err();
            assert!(why.contains("%40") && !why.contains("cret"), "{why}");
        }
    }
}
