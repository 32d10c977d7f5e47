//! Converts between the addresses that users write and those that libp2p dials.

use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::time::Duration;

use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};
use wattle_contracts::id::NodeId;
use wattle_mesh_core::line::Transport;
use wattle_mesh_core::redial::MAX_ADDRESSES;

use super::lookup::look_up;
use crate::quic::{multiaddr, route_mtu};

/// Timeout for resolving a host name.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The datagram size that QUIC requires of a path (RFC 9000, section 14).
const MIN_QUIC_DATAGRAM_BYTES: u32 = 1200;

/// Maximum number of addresses tried per host name.
const MAX_RESOLVED: usize = 16;

/// A bootstrap node: `HOST:PORT` for both transports, or a multiaddress such as `/ip4/192.0.2.1/udp/4433/quic-v1` or
/// `/ip4/192.0.2.1/tcp/443`, which may start with `/dns/…` and end with `/p2p/…`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinTarget {
    host: Host,
    port: u16,
    /// `None` stands for both.
    transport: Option<Transport>,
    node: Option<NodeId>,
    text: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Host {
    Ip(IpAddr),
    /// Resolved again for each attempt, because DNS records change.
    Name(String),
}

/// An invalid join address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{text}` is not a valid join address ({why}); expected HOST:PORT or a multiaddress such as \
     /ip4/192.0.2.1/udp/4747/quic-v1 or /dns/example.com/tcp/443"
)]
pub struct AddressError {
    text: String,
    why: String,
}

impl JoinTarget {
    /// The expected node, if the address names one.
    pub fn node(&self) -> Option<NodeId> {
        self.node
    }

    /// Whether this target is `address`. A host name is not resolved here.
    pub fn is_at(&self, address: &Multiaddr) -> bool {
        let address = Some(without_peer(address));
        self.unresolved(Transport::Quic) == address || self.unresolved(Transport::Tcp) == address
    }

    /// Whether the host is a name.
    pub fn is_name(&self) -> bool {
        matches!(self.host, Host::Name(_))
    }

    /// The only transport of the target; `None` if it has both.
    pub fn transport(&self) -> Option<Transport> {
        self.transport
    }

    /// The target as `HOST:PORT`, for display.
    pub fn host_and_port(&self) -> String {
        match &self.host {
            Host::Ip(ip) => SocketAddr::new(*ip, self.port).to_string(),
            Host::Name(name) => format!("{name}:{}", self.port),
        }
    }

    /// The address over `transport`, if there is one that needs no lookup. TCP takes host names, since often only a
    /// proxy can resolve them.
    fn unresolved(&self, transport: Transport) -> Option<Multiaddr> {
        let needs_lookup = transport == Transport::Quic && self.is_name();
        let has_it = self.transport.is_none_or(|own| own == transport);
        (has_it && !needs_lookup).then(|| self.multiaddr(transport))
    }

    /// The target's host and port as a multiaddress of `transport`.
    pub fn multiaddr(&self, transport: Transport) -> Multiaddr {
        let host = Multiaddr::from(match &self.host {
            Host::Ip(ip) => Protocol::from(ip.to_canonical()),
            Host::Name(name) => Protocol::Dns(name.into()),
        });
        match transport {
            Transport::Quic => host.with(Protocol::Udp(self.port)).with(Protocol::QuicV1),
            Transport::Tcp => host.with(Protocol::Tcp(self.port)),
        }
    }

    /// The current IP addresses of the host.
    pub async fn look_up(&self) -> io::Result<Vec<SocketAddr>> {
        match &self.host {
            Host::Ip(ip) => Ok(vec![SocketAddr::new(*ip, self.port)]),
            Host::Name(name) => {
                let found = tokio::time::timeout(RESOLVE_TIMEOUT, look_up(name.clone(), self.port));
                found.await.map_err(|_| {
                    let why = format!("the DNS lookup timed out after {RESOLVE_TIMEOUT:?}");
                    io::Error::new(io::ErrorKind::TimedOut, why)
                })?
            }
        }
    }

    /// The MTU of the route to the target's IP address, if QUIC's packets don't fit it.
    pub fn mtu_below_quic(&self) -> Option<u32> {
        let Host::Ip(ip) = self.host else { return None };
        let headers = if ip.is_ipv4() { 28 } else { 48 };
        let mtu = route_mtu(SocketAddr::new(ip, self.port)).ok()?;
        (mtu < MIN_QUIC_DATAGRAM_BYTES + headers).then_some(mtu)
    }

    /// Resolves the target to its current addresses over `transport`.
    pub(crate) async fn resolve(&self, transport: Transport) -> io::Result<Vec<Multiaddr>> {
        if self.is_name() && transport == Transport::Quic && self.transport != Some(Transport::Tcp)
        {
            return Ok(self.look_up().await?.into_iter().take(MAX_RESOLVED).map(quic).collect());
        }
        Ok(self.unresolved(transport).into_iter().collect())
    }
}

impl FromStr for JoinTarget {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let error = |why: &str| AddressError {
            text: text.chars().take(120).collect(),
            why: why.to_owned(),
        };
        let (host, port, transport, node) = if text.starts_with('/') {
            from_multiaddr(text).map_err(|why| error(&why))?
        } else {
            let (host, port) = from_host_port(text).map_err(error)?;
            (host, port, None, None)
        };
        if port == 0 {
            return Err(error("its port is 0"));
        }
        Ok(Self { host, port, transport, node, text: text.to_owned() })
    }
}

impl fmt::Display for JoinTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

fn from_host_port(text: &str) -> Result<(Host, u16), &'static str> {
    if let Ok(socket) = text.parse::<SocketAddr>() {
        return Ok((Host::Ip(socket.ip()), socket.port()));
    }
    let (name, port) = text.rsplit_once(':').ok_or("there is no `:` before a port")?;
    let port = port.parse().map_err(|_| "its port is not a number up to 65535")?;
    if is_host_name(name) {
        Ok((Host::Name(name.to_owned()), port))
    } else {
        Err("its host is neither a name nor an IP address (put IPv6 in brackets)")
    }
}

fn is_host_name(name: &str) -> bool {
    !name.is_empty()
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_'))
}

fn from_multiaddr(text: &str) -> Result<(Host, u16, Option<Transport>, Option<NodeId>), String> {
    let address: Multiaddr = text.parse().map_err(|error| format!("{error}"))?;
    let mut parts = address.iter();
    let host = match parts.next() {
        Some(Protocol::Ip4(ip)) => Host::Ip(ip.into()),
        Some(Protocol::Ip6(ip)) => Host::Ip(ip.into()),
        Some(Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name)) => {
            Host::Name(name.into_owned())
        }
        _ => return Err("it does not start with /ip4, /ip6 or /dns".into()),
    };
    let (port, transport) = match parts.next() {
        Some(Protocol::Udp(port)) if parts.next() == Some(Protocol::QuicV1) => {
            (port, Transport::Quic)
        }
        Some(Protocol::Udp(_)) => return Err("no /quic-v1 follows the port".into()),
        Some(Protocol::Tcp(_)) if matches!(&host, Host::Name(name) if !is_host_name(name)) => {
            return Err("its host is not a valid name".into());
        }
        Some(Protocol::Tcp(port)) => (port, Transport::Tcp),
        _ => return Err("neither /udp/PORT nor /tcp/PORT follows the host".into()),
    };
    let node = match parts.next() {
        None => None,
        Some(Protocol::P2p(peer)) => {
            Some(node_of(&peer).ok_or("its /p2p part is not an Ed25519 peer id")?)
        }
        Some(other) => return Err(format!("unexpected `{other}`")),
    };
    match parts.next() {
        None => Ok((host, port, Some(transport), node)),
        Some(other) => Err(format!("unexpected `{other}`")),
    }
}

fn quic(socket: SocketAddr) -> Multiaddr {
    // A resolver may return an IPv4-mapped IPv6 address, which the IPv6 socket can't send to.
    multiaddr(SocketAddr::new(socket.ip().to_canonical(), socket.port()))
}

/// Converts a node id to a libp2p peer id.
pub(crate) fn peer_id(node: NodeId) -> Option<PeerId> {
    PeerId::from_bytes(&node.to_peer_id_bytes()).ok()
}

/// Converts a libp2p peer id to a node id.
pub(crate) fn node_of(peer: &PeerId) -> Option<NodeId> {
    NodeId::from_peer_id_bytes(&peer.to_bytes())
}

/// The address without its `/p2p` suffix.
pub(crate) fn without_peer(address: &Multiaddr) -> Multiaddr {
    address.iter().filter(|part| !matches!(part, Protocol::P2p(_))).collect()
}

/// The transport of an address.
pub(crate) fn transport_of(address: &Multiaddr) -> Transport {
    if matches!(address.iter().nth(1), Some(Protocol::Tcp(_))) {
        Transport::Tcp
    } else {
        Transport::Quic
    }
}

/// The address of a TCP port on the host of `address`.
pub fn over_tcp(address: &Multiaddr, port: u16) -> Option<Multiaddr> {
    Some(Multiaddr::from(address.iter().next()?).with(Protocol::Tcp(port)))
}

/// The first `most` addresses of each transport, QUIC first, so that neither crowds out the other.
pub(crate) fn first_of_each(addresses: &[Multiaddr], most: usize) -> Vec<Multiaddr> {
    let of = |transport| addresses.iter().filter(move |one| transport_of(one) == transport);
    of(Transport::Quic).take(most).chain(of(Transport::Tcp).take(most)).cloned().collect()
}

/// Whether this has a host and a port that can be dialled. Only TCP takes a host name.
pub(crate) fn is_dialable(address: &Multiaddr) -> bool {
    let mut parts = address.iter();
    let host = match parts.next() {
        Some(Protocol::Ip4(ip)) => !ip.is_unspecified() && !ip.is_multicast(),
        // A link-local address means nothing without its interface, which no address carries.
        Some(Protocol::Ip6(ip)) => {
            !ip.is_unspecified() && !ip.is_multicast() && !ip.is_unicast_link_local()
        }
        Some(Protocol::Dns(name)) => is_host_name(&name) && transport_of(address) == Transport::Tcp,
        _ => false,
    };
    host && matches!(
        (parts.next(), parts.next()),
        (Some(Protocol::Udp(1..)), Some(Protocol::QuicV1)) | (Some(Protocol::Tcp(1..)), None)
    )
}

/// The address in the form used in hints, if it can be dialled.
pub(crate) fn canonical(address: &Multiaddr) -> Option<Multiaddr> {
    let address = without_peer(address);
    is_dialable(&address).then_some(address)
}

/// Removes loopback addresses, unless there are no others. On another machine they lead to a different node.
pub(crate) fn for_others(mut addresses: Vec<Multiaddr>) -> Vec<Multiaddr> {
    if addresses.iter().any(|address| !is_loopback(address)) {
        addresses.retain(|address| !is_loopback(address));
    }
    addresses
}

/// The addresses to pass on, QUIC first. TCP only fills the list up to the length that Wattle 0.2 keeps, since that
/// version would drop QUIC addresses for it.
pub(crate) fn to_announce(addresses: Vec<Multiaddr>) -> Vec<String> {
    let mut addresses = for_others(addresses);
    addresses.sort_by_key(transport_of);
    let quic = addresses.partition_point(|address| transport_of(address) == Transport::Quic);
    addresses.iter().take(quic.max(MAX_ADDRESSES)).map(ToString::to_string).collect()
}

fn is_loopback(address: &Multiaddr) -> bool {
    match address.iter().next() {
        Some(Protocol::Ip4(ip)) => ip.is_loopback(),
        Some(Protocol::Ip6(ip)) => ip.is_loopback(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_join_target_is_a_multiaddress_or_a_host_and_port() {
        let id = NodeId::from_bytes([0; 32]);
        for good in [
            "127.0.0.1:4433".to_owned(),
            "[::1]:4433".to_owned(),
            "node-1.example.com:4433".to_owned(),
            "/ip4/192.0.2.1/udp/4433/quic-v1".to_owned(),
            "/dns/node.example/udp/4433/quic-v1".to_owned(),
            "/dns/node.example/tcp/443".to_owned(),
            format!("/ip6/::1/udp/4433/quic-v1/p2p/{id}"),
        ] {
            let target: JoinTarget = good.parse().unwrap();
            assert_eq!(target.to_string(), good);
            assert_eq!(target.node(), good.contains("/p2p/").then_some(id));
        }
        for bad in ["", "host", ":1", "host:0", "host:70000", "::1:4433", "/dns/a b/tcp/1"] {
            let error = bad.parse::<JoinTarget>().unwrap_err().to_string();
            assert!(error.contains("HOST:PORT"), "{bad}: {error}");
        }
    }

    #[tokio::test]
    async fn a_name_is_resolved_when_it_is_used() {
        let target: JoinTarget = "localhost:4433".parse().unwrap();
        let found = target.resolve(Transport::Quic).await.unwrap();
        assert!(found.iter().all(is_dialable), "{found:?}");
        assert!(!found.is_empty());
        let unresolved: Multiaddr = "/dns/localhost/tcp/4433".parse().unwrap();
        assert_eq!(target.resolve(Transport::Tcp).await.unwrap(), [unresolved]);
    }

    #[test]
    fn loopback_is_for_nodes_that_have_nothing_else() {
        let address =
            |ip: &str| -> Multiaddr { format!("/ip4/{ip}/udp/1/quic-v1").parse().unwrap() };
        let (here, there) = (address("127.0.0.1"), address("10.0.0.1"));
        assert_eq!(for_others(vec![here.clone()]), std::slice::from_ref(&here));
        assert_eq!(for_others(vec![here, there.clone()]), [there]);
    }

    #[test]
    fn tcp_addresses_do_not_crowd_out_those_of_quic() {
        let on_each = |rest| (1..=10).map(move |host| format!("/ip4/10.0.0.{host}/{rest}"));
        let all = on_each("tcp/443").chain(on_each("udp/4747/quic-v1"));
        let expected: Vec<_> =
            on_each("udp/4747/quic-v1").chain(on_each("tcp/443").take(6)).collect();
        assert_eq!(to_announce(all.map(|text| text.parse().unwrap()).collect()), expected);
    }

    #[test]
    fn only_an_address_with_a_host_and_a_port_is_dialled() {
        let dialable = |text: &str| is_dialable(&text.parse().unwrap());
        assert!(dialable("/ip4/10.0.0.1/udp/1/quic-v1"));
        assert!(!dialable("/ip4/0.0.0.0/udp/1/quic-v1"));
        assert!(!dialable("/ip4/10.0.0.1/udp/0/quic-v1"));
        assert!(!dialable("/ip6/fe80::1/udp/1/quic-v1"));
        assert!(dialable("/ip4/10.0.0.1/tcp/1") && dialable("/dns/example.com/tcp/443"));
        assert!(!dialable("/ip4/10.0.0.1/tcp/0") && !dialable("/ip4/10.0.0.1/tcp/1/ws"));
        assert!(!dialable("/dns/example.com/udp/1/quic-v1"));
    }
}
