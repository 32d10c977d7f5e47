//! The UDP sockets that QUIC runs on.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Once;

#[cfg(target_os = "linux")]
use rustix::net::sockopt::{ip_mtu, ipv6_mtu};
use socket2::{Domain, Protocol, Socket, Type};

/// Desired size of each kernel buffer, in bytes: 30 milliseconds of traffic on a gigabit link.
/// Packets that arrive at a full buffer are dropped and retransmitted, and the usual 208 KiB fill
/// in two milliseconds.
const WANTED_BUFFER_BYTES: usize = 4 << 20;

/// Binds a socket to `address`, with buffers as large as the system allows. Logs the sysctl
/// settings to change if they are too small.
pub(super) fn bind(address: SocketAddr) -> io::Result<UdpSocket> {
    static ADVICE: Once = Once::new();
    let socket = udp_socket(address)?;
    if address.is_ipv6() {
        // A separate socket uses the same port for IPv4.
        socket.set_only_v6(true)?;
    }
    match enlarge(&socket) {
        Ok(size) if size < WANTED_BUFFER_BYTES => ADVICE.call_once(|| {
            tracing::info!(
                "the system limits UDP socket buffers to {} KiB, so bursts of traffic lose \
                 packets; for fast links, run: sysctl -w net.core.rmem_max={WANTED_BUFFER_BYTES} \
                 net.core.wmem_max={WANTED_BUFFER_BYTES}",
                size >> 10
            );
        }),
        Ok(_) => {}
        Err(error) => tracing::debug!(%error, "can't enlarge the UDP buffers"),
    }
    socket.bind(&address.into())?;
    Ok(socket.into())
}

/// The MTU of the route to `remote`, in bytes.
#[cfg(target_os = "linux")]
pub(crate) fn route_mtu(remote: SocketAddr) -> io::Result<u32> {
    let socket = routed(remote)?;
    Ok(if remote.is_ipv6() { ipv6_mtu(&socket)? } else { ip_mtu(&socket)? })
}

/// Only Linux reports the MTU of a route.
#[cfg(not(target_os = "linux"))]
pub(crate) fn route_mtu(_: SocketAddr) -> io::Result<u32> {
    Err(io::ErrorKind::Unsupported.into())
}

/// The address from which this machine would send to `remote`.
pub(crate) fn route_source(remote: SocketAddr) -> io::Result<IpAddr> {
    Ok(routed(remote)?.local_addr()?.ip())
}

/// Connecting a UDP socket looks up the route, and sends nothing.
fn routed(remote: SocketAddr) -> io::Result<UdpSocket> {
    let socket = udp_socket(remote)?;
    socket.connect(&remote.into())?;
    Ok(socket.into())
}

fn udp_socket(like: SocketAddr) -> io::Result<Socket> {
    Socket::new(Domain::for_address(like), Type::DGRAM, Some(Protocol::UDP))
}

/// Enlarges both buffers, and returns the size of the smaller one.
fn enlarge(socket: &Socket) -> io::Result<usize> {
    // Linux caps the size at its limit, and reports twice the value that was set (socket(7)).
    let factor = if cfg!(target_os = "linux") { 2 } else { 1 };
    if socket.recv_buffer_size()? / factor < WANTED_BUFFER_BYTES {
        socket.set_recv_buffer_size(WANTED_BUFFER_BYTES)?;
    }
    if socket.send_buffer_size()? / factor < WANTED_BUFFER_BYTES {
        socket.set_send_buffer_size(WANTED_BUFFER_BYTES)?;
    }
    Ok(socket.recv_buffer_size()?.min(socket.send_buffer_size()?) / factor)
}

#[cfg(test)]
mod tests {
    use socket2::SockRef;

    use super::*;

    #[test]
    fn a_socket_gets_the_buffers_that_the_system_allows() {
        let size = |socket: &UdpSocket| SockRef::from(socket).recv_buffer_size().unwrap() / 2;
        let usual = size(&UdpSocket::bind("127.0.0.1:0").unwrap());
        let most = std::fs::read_to_string("/proc/sys/net/core/rmem_max").unwrap();
        let most: usize = most.trim().parse().unwrap();
        let socket = bind("127.0.0.1:0".parse().unwrap()).unwrap();
        assert_eq!(size(&socket), most.min(WANTED_BUFFER_BYTES).max(usual));
    }

    #[test]
    fn the_loopback_mtu_exceeds_that_of_ethernet() {
        assert!(route_mtu("127.0.0.1:9".parse().unwrap()).unwrap() > 1500);
    }
}
