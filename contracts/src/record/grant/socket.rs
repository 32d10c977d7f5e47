//! The patterns that grant sockets: a [host pattern](host_matches), a colon, and a port or `*`.

use std::net::{IpAddr, Ipv6Addr};

use super::{GrantError, host_matches};

/// The transport protocol of a socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SocketProtocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
}

impl SocketProtocol {
    /// Its name in the `functions` of a link.
    pub fn name(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        }
    }
}

/// Checks the syntax of a pattern.
pub fn check_socket_pattern(pattern: &str) -> Result<(), GrantError> {
    let is_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    let is_label = |label: &str| !label.is_empty() && label.chars().all(is_char);
    let is_valid = pattern.rsplit_once(':').is_some_and(|(host, port)| {
        let is_name = host.strip_prefix("*.").unwrap_or(host).split('.').all(is_label);
        (is_name || host == "*" || ipv6(host).is_some())
            && (port == "*" || port.parse::<u16>().is_ok_and(|port| port != 0))
    });
    is_valid.then_some(()).ok_or_else(|| GrantError::Socket(pattern.chars().take(80).collect()))
}

/// Whether `pattern` matches `host` at `port`, or at any port if there is none.
pub fn socket_matches(pattern: &str, host: &str, port: Option<u16>) -> bool {
    let Some((name, ports)) = pattern.rsplit_once(':') else { return false };
    let is_named = match ipv6(name) {
        Some(address) => ipv6(host) == Some(address),
        // An address is not a subdomain of its last numbers.
        None if name.starts_with("*.") && host.parse::<IpAddr>().is_ok() => false,
        None => host_matches(name, host, 0, 0),
    };
    is_named && port.is_none_or(|port| ports == "*" || ports.parse() == Ok(port))
}

/// A host for an error, with its port if there is one.
pub(super) fn shown(host: &str, port: Option<u16>) -> String {
    port.map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"))
}

fn ipv6(host: &str) -> Option<Ipv6Addr> {
    host.strip_prefix('[')?.strip_suffix(']')?.parse().ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_socket_pattern_matches_its_hosts_and_ports() {
        for (pattern, host, port, matches) in [
            ("db:5432", "DB", Some(5432), true),
            ("db:5432", "db", Some(5433), false),
            ("db:5432", "db", None, true),
            ("db:*", "db", Some(1), true),
            ("db:*", "other", None, false),
            ("*:502", "192.0.2.1", Some(502), true),
            ("*.example:1", "a.example", Some(1), true),
            ("*.2.1:1", "192.0.2.1", Some(1), false),
            ("[fd00:0::05]:1", "[fd00::5]", Some(1), true),
            ("[fd00::5]:1", "[fd00::6]", Some(1), false),
        ] {
            check_socket_pattern(pattern).unwrap();
            assert_eq!(socket_matches(pattern, host, port), matches, "{pattern} {host}");
        }
        for bad in ["*", "db", "db:0", "db:65536", ":1", "[::1]", "::1:5", "tcp://a:1", "10.*:1"] {
            check_socket_pattern(bad).unwrap_err();
        }
    }

    proptest! {
        #[test]
        fn a_host_that_a_socket_may_reach_may_be_looked_up(
            pattern in r"[a*.:\[\]é]{0,4}:[1*]",
            host in r"[a.:\[\]é]{0,4}",
        ) {
            let reaches = socket_matches(&pattern, &host, Some(1));
            prop_assert_eq!(reaches, socket_matches(&pattern, &host, None));
        }
    }
}
