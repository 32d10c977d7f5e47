//! The SSRF guard. A provider of outgoing HTTP or of sockets connects only to its declared `hosts`, whichever
//! component calls it, and to its node's own machine only if that is listed explicitly.
//!
//! Many local services trust every caller: those on the loopback interface, and those at link-local
//! addresses, where clouds serve credentials. `*` matches every other host.

use std::net::{IpAddr, SocketAddr};

use super::{Denial, Rule, host_matches, socket, socket_matches};

/// Whether an address is one that only the machine itself reaches: loopback, link-local or unspecified, also as
/// an IPv4 address within an IPv6 one.
pub fn is_local_address(address: IpAddr) -> bool {
    match address.to_canonical() {
        // All of 0.0.0.0/8 is "this host" (RFC 1122, section 3.2.1.3), and Linux connects 0.0.0.0 to itself.
        IpAddr::V4(v4) => v4.is_loopback() || v4.is_link_local() || v4.octets().starts_with(&[0]),
        IpAddr::V6(v6) => v6.is_loopback() || v6.is_unicast_link_local() || v6.is_unspecified(),
    }
}

/// Whether `host`, as written in a URI, is a local address or a name reserved for loopback (RFC 6761, section 6.3).
pub fn is_loopback_target(host: &str) -> bool {
    let literal = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
    match literal.parse() {
        Ok(address) => is_local_address(address),
        Err(_) => {
            let name = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
            name == "localhost" || name.ends_with(".localhost")
        }
    }
}

/// Checks that a provider declared with `hosts` may send requests to `host` at `port`. `usual` is
/// the scheme's default port.
pub fn hosts_allow(hosts: &[String], host: &str, port: u16, usual: u16) -> Result<(), Denial> {
    check_hosts(hosts, host, None, |pattern| host_matches(pattern, host, port, usual))
}

/// Checks that a provider declared with `hosts` lets a socket reach `host` at `port`, or at any port if there is none.
pub fn hosts_allow_socket(hosts: &[String], host: &str, port: Option<u16>) -> Result<(), Denial> {
    check_hosts(hosts, host, port, |pattern| socket_matches(pattern, host, port))
}

fn check_hosts(
    hosts: &[String],
    host: &str,
    port: Option<u16>,
    matches: impl Fn(&str) -> bool,
) -> Result<(), Denial> {
    let is_own = is_loopback_target(host);
    let sends = |pattern: &String| matches(pattern) && !(is_own && pattern.starts_with('*'));
    if hosts.iter().any(sends) {
        return Ok(());
    }
    let has_wildcard = hosts.iter().any(|pattern| pattern.starts_with('*'));
    let own = if is_own && has_wildcard {
        ", and `*` does not include the node's own machine"
    } else {
        ""
    };
    let host = socket::shown(&host.chars().take(80).collect::<String>(), port);
    let what = format!("the provider's `hosts` do not allow `{host}`{own}");
    Err(Denial::new(Rule::Host, what))
}

/// A host name that unexpectedly resolves to the node's own machine.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{name}` resolves to {address}, on the node's own machine: if that is intended, add the \
     address to the provider's `hosts`, and use it instead of the name"
)]
pub struct ResolvesToLocalHost {
    name: String,
    address: IpAddr,
}

/// Keeps the addresses to which `name` may resolve: local ones only if it is reserved for loopback.
pub fn allowed_addresses(
    name: &str,
    found: Vec<SocketAddr>,
) -> Result<Vec<SocketAddr>, ResolvesToLocalHost> {
    if is_loopback_target(name) {
        return Ok(found);
    }
    let (inside, outside): (Vec<_>, Vec<_>) =
        found.into_iter().partition(|at| is_local_address(at.ip()));
    match inside.first() {
        Some(at) if outside.is_empty() => {
            let name = name.chars().take(80).collect();
            Err(ResolvesToLocalHost { name, address: at.ip() })
        }
        _ => Ok(outside),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_never_resolves_to_an_internal_address_whatever_its_other_addresses() {
        let at = |text: &str| SocketAddr::new(text.parse().unwrap(), 0);
        let found = vec![at("127.0.0.1"), at("192.0.2.1"), at("::1")];
        assert_eq!(allowed_addresses("a.example", found), Ok(vec![at("192.0.2.1")]));
        let error =
            allowed_addresses("a.example", vec![at("::ffff:127.0.0.1")]).unwrap_err().to_string();
        assert!(error.contains("`a.example` resolves to") && error.contains("`hosts`"), "{error}");
        assert_eq!(allowed_addresses("localhost", vec![at("::1")]), Ok(vec![at("::1")]));
        assert_eq!(allowed_addresses("a.example", Vec::new()), Ok(Vec::new()));
    }

    #[test]
    fn local_addresses_are_recognised_in_every_spelling() {
        for own in [
            "127.0.0.1",
            "127.9.9.9",
            "0.0.0.0",
            "169.254.169.254",
            "[::1]",
            "[::]",
            "[fe80::1]",
            "[::ffff:127.0.0.1]",
            "localhost",
            "LOCALHOST.",
            "a.localhost",
        ] {
            assert!(is_loopback_target(own), "{own}");
        }
        for other in ["10.0.0.1", "192.168.1.1", "[fd00::1]", "a.example", "localhost.example"] {
            assert!(!is_loopback_target(other), "{other}");
        }
    }

    #[test]
    fn the_local_machine_is_reachable_only_if_granted_explicitly() {
        let served = |pattern: &str, host: &str| hosts_allow(&[pattern.to_owned()], host, 80, 80);
        for host in ["127.0.0.1", "localhost", "[::1]", "169.254.1.1", "a.localhost"] {
            for all in ["*", "*:80", "*.localhost"] {
                let denial = served(all, host).unwrap_err();
                assert!(denial.rule == Rule::Host && denial.what.contains("own machine"));
            }
            assert_eq!(served(host, host), Ok(()));
        }
        assert_eq!(served("*", "a.example"), Ok(()));
        assert!(!served("localhost:81", "localhost").unwrap_err().what.contains('*'));
        let denial = served("b.example", "a.example").unwrap_err();
        assert!(denial.what.contains("`a.example`") && !denial.what.contains("own machine"));
    }
}
