//! The values of `--listen`, `--advertise` and `--join`.

use std::net::SocketAddr;

use anyhow::{Result, anyhow, ensure};
use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;
use wattle_mesh_core::line::Transport;
use wattle_mesh_net::JoinTarget;

/// An address of this node.
#[derive(Debug, Clone)]
pub(super) enum Address {
    /// `IP:PORT`, which stands for both transports.
    Both(SocketAddr),
    Quic(Multiaddr),
    Tcp(Multiaddr),
}

/// Parses `IP:PORT` or a multiaddress.
pub(super) fn parse(text: &str) -> Result<Address> {
    if let Ok(socket) = text.parse() {
        return Ok(Address::Both(socket));
    }
    let expected = "expected IP:PORT (192.0.2.1:4747, [::]:4747) or a multiaddress \
                    (/ip4/192.0.2.1/udp/4747/quic-v1, /ip4/192.0.2.1/tcp/443)";
    let address: Multiaddr = text.parse().map_err(|_| anyhow!(expected))?;
    let parts: Vec<Protocol<'_>> = address.iter().collect();
    match parts.as_slice() {
        [_, Protocol::Udp(_), Protocol::QuicV1, ..] => Ok(Address::Quic(address.clone())),
        [_, Protocol::Tcp(_)] => Ok(Address::Tcp(address.clone())),
        _ => Err(anyhow!("{expected}: Wattle speaks QUIC and TCP")),
    }
}

/// The listen addresses. The mesh adds the TCP port with the number of each UDP port, if that is free.
pub(super) fn to_listen(addresses: &[Address], has_tcp: bool) -> Result<Vec<Multiaddr>> {
    let convert = |address: &Address| match address {
        Address::Both(socket) => Ok(Multiaddr::from(socket.ip())
            .with(Protocol::Udp(socket.port()))
            .with(Protocol::QuicV1)),
        Address::Quic(address) => Ok(address.clone()),
        Address::Tcp(address) => {
            ensure!(has_tcp, "{address} is a TCP address, but --no-tcp is set; remove one of them");
            Ok(address.clone())
        }
    };
    addresses.iter().map(convert).collect()
}

/// The addresses to advertise.
pub(super) fn to_advertise(addresses: &[Address], has_tcp: bool) -> Result<Vec<Multiaddr>> {
    let mut all = to_listen(addresses, has_tcp)?;
    for address in addresses {
        if has_tcp && let Address::Both(socket) = address {
            all.push(Multiaddr::from(socket.ip()).with(Protocol::Tcp(socket.port())));
        }
    }
    Ok(all)
}

/// Fails if a node without TCP could dial none of its join addresses.
pub(super) fn check_join_without_tcp(join: &[JoinTarget]) -> Result<()> {
    ensure!(
        join.is_empty() || join.iter().any(|target| target.transport() != Some(Transport::Tcp)),
        "--join has only TCP addresses, but --no-tcp is set; remove --no-tcp, or give HOST:PORT"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_address_stands_for_both_transports_and_a_multiaddress_for_one() {
        let advertised = |text, has_tcp| -> Result<Vec<String>> {
            Ok(to_advertise(&[parse(text)?], has_tcp)?.iter().map(ToString::to_string).collect())
        };
        let (quic, tcp) = ("/ip6/::1/udp/7/quic-v1", "/ip6/::1/tcp/7");
        assert_eq!(advertised("[::1]:7", true).unwrap(), [quic, tcp]);
        assert_eq!(advertised("[::1]:7", false).unwrap(), [quic]);
        assert_eq!(advertised(quic, true).unwrap(), [quic]);
        assert_eq!(advertised(tcp, true).unwrap(), [tcp]);
        assert!(advertised(tcp, false).unwrap_err().to_string().contains("--no-tcp"));
        assert!(parse("/ip4/1.2.3.4/udp/1").unwrap_err().to_string().contains("QUIC"));
        assert!(parse("192.0.2.1").is_err());
        assert!(check_join_without_tcp(&[tcp.parse().unwrap()]).is_err());
        check_join_without_tcp(&[tcp.parse().unwrap(), "[::1]:7".parse().unwrap()]).unwrap();
    }
}
