//! The reasons why an address can't be dialled, and the latest one for each address.

use std::fmt::Display;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// A failure expires unless it is repeated within this time.
const RETENTION: Duration = Duration::from_secs(15 * 60);

/// Maximum number of addresses whose failure is kept.
const MAX_FAILURES: usize = 64;

/// The reason why no node was reached at an address. The text does not repeat the address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DialFailure {
    /// The text is neither a QUIC nor a TCP address.
    #[error("not an address; expected /ip4/ADDRESS/udp/PORT/quic-v1 or /ip4/ADDRESS/tcp/PORT")]
    Address,
    /// The host name can't be resolved.
    #[error("the name can't be resolved ({why}); check its spelling and this machine's DNS")]
    Name {
        /// The resolver's error.
        why: String,
    },
    /// Nothing came back over UDP.
    #[error(
        "no response over UDP; check that a node is running there, and that the firewalls allow \
         UDP to its port"
    )]
    NoUdpResponse,
    /// Nothing came back over TCP.
    #[error(
        "no response over TCP within {within:?}; check that the firewalls allow TCP to this port, \
         or set HTTPS_PROXY if this network has a proxy"
    )]
    NoTcpResponse {
        /// The timeout.
        within: Duration,
    },
    /// Nothing listens on the TCP port, or a firewall rejects the connection.
    #[error(
        "the TCP connection was refused; check that a node of version 0.3 or later listens on this \
         port, and that no firewall rejects it"
    )]
    Refused,
    /// The port accepts connections, and does not respond.
    #[error(
        "the port accepted the connection, but did not respond to the TLS handshake; check that it \
         is the port of a Wattle node, that this node is not frozen or overloaded, and that nothing \
         on the way drops large packets (MTU)"
    )]
    Silent,
    /// The connection was closed during the handshake.
    #[error(
        "the connection was closed during the TLS handshake; check that it is the port of a Wattle \
         node, and that no firewall filters TLS or drops large packets (MTU). A node also does this \
         while it is stopping or has too many new connections"
    )]
    Closed,
    /// The port belongs to a server that does not speak TLS.
    #[error(
        "the port speaks {0}, not Wattle's protocol; check the port, which must be one that \
         `wattle node ls` lists on that node"
    )]
    OtherProtocol(OtherProtocol),
    /// The port belongs to a TLS server that is not a node.
    #[error(
        "a TLS server responded that is not a Wattle node ({evidence}); check the port. If a \
         firewall intercepts TLS, or a load balancer terminates it, have it pass this address \
         through unchanged"
    )]
    OtherTlsServer {
        /// Its certificate, or its alert.
        evidence: String,
    },
    /// The same, through the proxy.
    #[error(
        "the proxy intercepts TLS, or this port belongs to another TLS server ({evidence}); ask \
         the proxy's administrator to exempt this address from TLS inspection"
    )]
    Intercepted {
        /// The certificate, or the alert.
        evidence: String,
    },
    /// The proxy opened no tunnel.
    #[error("the proxy {proxy} {why}")]
    Proxy {
        /// Its host and port.
        proxy: String,
        /// The reason.
        why: ProxyFailure,
    },
    /// Any other failure, such as a missing route.
    #[error("{0}")]
    Other(String),
}

/// The protocol of a server that is not a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum OtherProtocol {
    /// A web server, a node's gateway or API, or a firewall's block page.
    #[error("HTTP")]
    Http,
    /// An SSH server.
    #[error("SSH")]
    Ssh,
    /// Anything else.
    #[error("an unknown protocol")]
    Unknown,
}

/// The reason why a proxy opened no tunnel. The text continues "the proxy …".
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProxyFailure {
    /// There is no connection to the proxy.
    #[error("can't be reached ({0}); check its address, and that it is running")]
    Unreachable(String),
    /// It requires a login, and none is configured.
    #[error("requires a login; put USER:PASSWORD@ before the host in HTTPS_PROXY or --proxy")]
    NeedsLogin,
    /// It rejected the login.
    #[error(
        "rejected the login; check the user and the password, in which special characters must be \
         percent-encoded (%40 for @)"
    )]
    WrongLogin,
    /// It does not offer basic authentication.
    #[error(
        "requires a login by a method other than Basic, such as NTLM or Kerberos; ask its \
         administrator to allow Basic, or use a local proxy that logs in, such as cntlm"
    )]
    LoginMethod,
    /// Its rules forbid the tunnel.
    #[error(
        "refused the connection (status {status}); ask its administrator to allow CONNECT to this \
         address. Many proxies allow only port 443, so have the other node listen there"
    )]
    Refused {
        /// The HTTP status.
        status: u16,
    },
    /// It failed to connect to the address.
    #[error(
        "failed to connect (status {status}); check that a node listens on this TCP port, and that \
         its firewall lets the proxy in"
    )]
    NoRoute {
        /// The HTTP status.
        status: u16,
    },
    /// It does not know `CONNECT`.
    #[error("does not support CONNECT (status {status}); check that this is the proxy's address")]
    NoTunnels {
        /// The HTTP status.
        status: u16,
    },
    /// Its response is not HTTP.
    #[error("did not respond in HTTP; check that this is the address of an HTTP proxy")]
    NotAProxy,
    /// It closed the connection without a response.
    #[error(
        "closed the connection without a response; check that it is an HTTP proxy, and that it \
         serves this machine"
    )]
    Closed,
    /// It did not respond.
    #[error(
        "opened no tunnel within {within:?}; check that the other node's firewall lets the proxy in"
    )]
    Silent {
        /// The timeout.
        within: Duration,
    },
}

impl DialFailure {
    pub(super) fn other(error: impl Display) -> Self {
        Self::Other(error.to_string())
    }

    /// Whether a setting is wrong, so that retrying is unlikely to help. Otherwise the node may just
    /// be down, or behind NAT.
    pub fn is_misconfiguration(&self) -> bool {
        match self {
            Self::Proxy { why, .. } => {
                !matches!(why, ProxyFailure::NoRoute { .. } | ProxyFailure::Silent { .. })
            }
            Self::Address
            | Self::OtherProtocol(_)
            | Self::OtherTlsServer { .. }
            | Self::Intercepted { .. } => true,
            Self::Name { .. }
            | Self::NoUdpResponse
            | Self::NoTcpResponse { .. }
            | Self::Refused
            | Self::Silent
            | Self::Closed
            | Self::Other(_) => false,
        }
    }
}

/// The latest failure to dial a TCP address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailedDial {
    /// The address, as `HOST:PORT`.
    pub address: String,
    /// The reason.
    pub failure: DialFailure,
}

impl FailedDial {
    /// Whether the proxy forbids this address.
    fn is_forbidden(&self) -> bool {
        matches!(self.failure, DialFailure::Proxy { why: ProxyFailure::Refused { .. }, .. })
    }
}

/// Drops each refusal by the proxy whose host has another address, among `known` or `failed`, that it has not refused.
pub(super) fn drop_spare_refusals(failed: &mut Vec<FailedDial>, known: &[&str]) {
    fn host(address: &str) -> Option<&str> {
        address.rsplit_once(':').map(|(host, _)| host)
    }
    let is_allowed =
        |address: &&str| !failed.iter().any(|dial| dial.address == *address && dial.is_forbidden());
    let all = failed.iter().map(|dial| dial.address.as_str()).chain(known.iter().copied());
    let hosts: Vec<String> = all.filter(is_allowed).filter_map(host).map(String::from).collect();
    let has_other =
        |dial: &FailedDial| hosts.iter().any(|one| Some(one.as_str()) == host(&dial.address));
    failed.retain(|dial| !(dial.is_forbidden() && has_other(dial)));
}

/// The addresses whose latest dial failed.
#[derive(Debug, Default)]
pub(crate) struct DialFailures(Mutex<Vec<Kept>>);

#[derive(Debug)]
struct Kept {
    dial: FailedDial,
    at: Instant,
    is_logged: bool,
}

impl DialFailures {
    /// Records a failure.
    pub(super) fn record(&self, address: &str, failure: &DialFailure) {
        let mut kept = self.kept();
        let is_logged = is_logged(&kept, failure);
        kept.retain(|old| old.dial.address != address);
        if kept.len() >= MAX_FAILURES {
            // The private addresses of other sites must not displace what needs attention.
            let is_ordinary =
                |old: &Kept| !old.is_logged && !old.dial.failure.is_misconfiguration();
            let ordinary = kept.iter().position(is_ordinary);
            kept.remove(ordinary.unwrap_or_default());
        }
        let dial = FailedDial { address: address.to_owned(), failure: failure.clone() };
        kept.push(Kept { dial, at: Instant::now(), is_logged });
    }

    /// Logs a misconfiguration, or any failure at a join address, once for all retries and addresses.
    pub(super) fn log(&self, dial: &FailedDial, is_join: bool) {
        if (is_join || dial.failure.is_misconfiguration()) && self.mark_logged(&dial.failure) {
            tracing::warn!("can't connect to {} over TCP: {}", dial.address, dial.failure);
        }
    }

    /// `address` was reached.
    pub(super) fn clear(&self, address: &str) {
        self.kept().retain(|old| old.dial.address != address);
    }

    /// All failures, oldest first.
    pub(super) fn all(&self) -> Vec<FailedDial> {
        self.kept().iter().map(|kept| kept.dial.clone()).collect()
    }

    /// Returns whether the cause was not logged before.
    fn mark_logged(&self, failure: &DialFailure) -> bool {
        let mut kept = self.kept();
        let is_new = !is_logged(&kept, failure);
        for old in kept.iter_mut().filter(|old| old.dial.failure == *failure) {
            old.is_logged = true;
        }
        is_new
    }

    fn kept(&self) -> MutexGuard<'_, Vec<Kept>> {
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        kept.retain(|old| old.at.elapsed() < RETENTION);
        kept
    }
}

fn is_logged(kept: &[Kept], failure: &DialFailure) -> bool {
    kept.iter().any(|old| old.is_logged && old.dial.failure == *failure)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_of_one_port_is_not_blamed_while_the_proxy_allows_another() {
        let dial = |address: &str, why| FailedDial {
            address: address.into(),
            failure: DialFailure::Proxy { proxy: "proxy:1".into(), why },
        };
        let refused = |address| dial(address, ProxyFailure::Refused { status: 403 });
        let down = dial("a:443", ProxyFailure::NoRoute { status: 503 });
        let mut failed =
            vec![refused("a:4747"), down.clone(), refused("b:4747"), refused("c:4747")];
        drop_spare_refusals(&mut failed, &["b:4747", "b:443", "c:4747"]);
        assert_eq!(failed, [down, refused("c:4747")]);
    }

    #[test]
    fn a_cause_is_logged_once_and_outlasts_ordinary_failures() {
        let failures = DialFailures::default();
        let login = DialFailure::Proxy { proxy: "proxy:1".into(), why: ProxyFailure::NeedsLogin };
        failures.record("a:1", &login);
        assert!(failures.mark_logged(&login));
        failures.record("a:1", &login);
        for port in 0..2 * MAX_FAILURES {
            failures.record(&format!("c:{port}"), &DialFailure::Refused);
        }
        assert_eq!(failures.all().len(), MAX_FAILURES);
        failures.record("b:1", &login);
        failures.clear("a:1");
        assert!(!failures.mark_logged(&login));
        failures.clear("b:1");
        failures.record("a:1", &login);
        assert!(failures.mark_logged(&login));
    }
}
