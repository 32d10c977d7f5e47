//! Dials a TCP address, directly and through the proxy.

use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use futures::future::{self, Either, FutureExt as _};
use libp2p::Multiaddr;
use libp2p::identity::Keypair;
use libp2p::multiaddr::Protocol;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use url::Host;
use wattle_mesh_core::line::Transport;

use super::handshake::{Handshaker, Secured};
use super::proxy::Proxy;
use super::tunnel;
use crate::config::MeshConfig;
use crate::dial_failure::{DialFailure, DialFailures, ProxyFailure};
use crate::discovery::look_up;

/// Maximum number of addresses tried per host name.
const MAX_RESOLVED: usize = 4;

/// Time for which a rejected login is not sent again. A directory locks an account after a few
/// wrong passwords, and every address of every peer would try it.
const LOGIN_PAUSE: Duration = Duration::from_secs(60);

/// A host and a TCP port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Target {
    pub(super) host: Host,
    pub(super) port: u16,
}

/// The failure to open a socket.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectError {
    #[error("its name can't be resolved: {0}")]
    Name(io::Error),
    #[error("no response within {0:?}")]
    Timeout(Duration),
    #[error(transparent)]
    Io(io::Error),
}

impl Target {
    /// Parses `/ip4|ip6|dns/HOST/tcp/PORT`, with an optional peer id at the end.
    pub(crate) fn of(address: &Multiaddr) -> Option<Self> {
        let mut parts = address.iter();
        let host = match parts.next()? {
            Protocol::Ip4(ip) => Host::Ipv4(ip),
            Protocol::Ip6(ip) => Host::Ipv6(ip),
            // Parsing rejects spaces and line breaks, which would end up in a request to the proxy.
            Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name) => {
                Host::parse(&name).ok()?
            }
            _ => return None,
        };
        let Protocol::Tcp(port) = parts.next()? else { return None };
        parts.all(|part| matches!(part, Protocol::P2p(_))).then_some(Self { host, port })
    }

    /// The socket address, unless the host is a name.
    pub(super) fn socket_address(&self) -> Option<SocketAddr> {
        match self.host {
            Host::Ipv4(ip) => Some((ip, self.port).into()),
            Host::Ipv6(ip) => Some((ip, self.port).into()),
            Host::Domain(_) => None,
        }
    }

    /// Connects to the first of the host's addresses that responds.
    pub(super) async fn connect(&self, timeout: Duration) -> Result<TcpStream, ConnectError> {
        let found = match self.socket_address() {
            Some(address) => vec![address],
            None => tokio::time::timeout(timeout, look_up(self.host.to_string(), self.port))
                .await
                .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
                .map_err(ConnectError::Name)?,
        };
        if found.is_empty() {
            return Err(ConnectError::Name(io::ErrorKind::NotFound.into()));
        }
        let attempts =
            found.into_iter().take(MAX_RESOLVED).map(|to| TcpStream::connect(to).boxed());
        match tokio::time::timeout(timeout, future::select_ok(attempts)).await {
            Ok(connected) => connected.map(|(stream, _)| stream).map_err(ConnectError::Io),
            Err(_) => Err(ConnectError::Timeout(timeout)),
        }
    }

    fn server_name(&self) -> ServerName<'static> {
        // rustls sends no name for an address.
        let unnamed = || IpAddr::from([0; 4]).into();
        ServerName::try_from(self.host.to_string()).unwrap_or_else(|_| unnamed())
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

/// Opens TCP connections, and remembers why it failed to.
pub(crate) struct Dialler {
    pub(super) handshaker: Handshaker,
    proxy: Option<Proxy>,
    login_rejected_at: Mutex<Option<Instant>>,
    /// The join addresses, as `HOST:PORT`.
    joins: Vec<String>,
    pub(crate) failures: DialFailures,
}

impl Dialler {
    pub(crate) fn new(keypair: &Keypair, config: &MeshConfig) -> io::Result<Self> {
        let joins =
            config.join.iter().filter_map(|join| Target::of(&join.multiaddr(Transport::Tcp)));
        Ok(Self {
            handshaker: Handshaker::new(keypair, config.timing.first_response())?,
            proxy: config.proxy.clone(),
            login_rejected_at: Mutex::default(),
            joins: joins.map(|target| target.to_string()).collect(),
            failures: DialFailures::default(),
        })
    }

    /// Whether `address`, which is `HOST:PORT`, is a join address.
    pub(crate) fn is_join(&self, address: &str) -> bool {
        self.joins.iter().any(|join| join == address)
    }

    /// The round trip to the last port that accepted a connection, which is known before TLS.
    pub(crate) fn round_trip(&self) -> Option<Duration> {
        self.handshaker.round_trip()
    }

    /// Connects, and completes the TLS handshake.
    ///
    /// With a proxy, the direct attempt runs at the same time: the nodes of the same site are rarely
    /// listed in `NO_PROXY`. `on_proxy_failure` is called as soon as the proxy has failed, because
    /// behind a firewall the direct attempt ends only with its timeout.
    pub(crate) async fn dial(
        &self,
        target: &Target,
        on_proxy_failure: impl FnOnce(&DialFailure),
    ) -> Result<Secured, DialFailure> {
        let direct = self.dial_directly(target);
        let Some(proxy) = self.proxy.as_ref().filter(|proxy| proxy.is_used_for(target)) else {
            return direct.await;
        };
        let (direct, tunnelled) = (pin!(direct), pin!(self.dial_through(proxy, target)));
        let (direct, tunnelled) = match future::select(direct, tunnelled).await {
            Either::Left((Ok(secured), _)) | Either::Right((Ok(secured), _)) => return Ok(secured),
            Either::Left((direct, tunnelled)) => (direct, tunnelled.await),
            Either::Right((Err(failure), direct)) => {
                on_proxy_failure(&failure);
                (direct.await, Err(failure))
            }
        };
        direct.or(tunnelled)
    }

    async fn dial_directly(&self, target: &Target) -> Result<Secured, DialFailure> {
        let stream =
            target.connect(self.handshaker.timeout).await.map_err(|error| match error {
                ConnectError::Name(why) => DialFailure::Name { why: why.to_string() },
                ConnectError::Timeout(within) => DialFailure::NoTcpResponse { within },
                ConnectError::Io(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                    DialFailure::Refused
                }
                ConnectError::Io(error) => DialFailure::other(error),
            })?;
        self.handshaker.connect(stream, target.server_name(), false).await
    }

    async fn dial_through(&self, proxy: &Proxy, target: &Target) -> Result<Secured, DialFailure> {
        let failed = |why| DialFailure::Proxy { proxy: proxy.to_string(), why };
        let rejected_at = || self.login_rejected_at.lock().unwrap_or_else(PoisonError::into_inner);
        if rejected_at().is_some_and(|at| at.elapsed() < LOGIN_PAUSE) {
            return Err(failed(ProxyFailure::WrongLogin));
        }
        let stream = tunnel::open(proxy, target, self.handshaker.timeout).await.map_err(|why| {
            if why == ProxyFailure::WrongLogin {
                *rejected_at() = Some(Instant::now());
            }
            failed(why)
        })?;
        self.handshaker.connect(stream, target.server_name(), true).await
    }
}

#[cfg(test)]
mod tests;
