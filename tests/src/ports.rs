//! Allocates unused ports.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr as UnixAddr, UnixDatagram};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use crate::wait::PATIENCE;

/// Number of ports for each purpose.
const COUNT: u32 = 10_000;

/// An address on this machine for a node that is to be started. Its port is free for UDP and for TCP.
///
/// The port is below the ephemeral range (from 32768, ip(7)), from which the system could assign it to another
/// socket before the node starts. No other test gets it while this process lives.
pub fn udp() -> SocketAddr {
    free(10_000)
}

/// A TCP address, with the same guarantees as [`udp`].
pub fn tcp() -> SocketAddr {
    free(10_000 + COUNT)
}

/// Binds an allocated port. Retries, because a process that another test is starting holds all open sockets until it
/// calls `exec`.
pub fn bound<T>(bind: impl Fn() -> io::Result<T>) -> T {
    let begun = Instant::now();
    loop {
        match bind() {
            Ok(socket) => return socket,
            Err(error) => assert!(begun.elapsed() < PATIENCE, "{error}"),
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Finds a port from `first` on that is free in both protocols. An abstract Unix socket named after the port
/// reserves it among all tests.
fn free(first: u32) -> SocketAddr {
    static CALLS: AtomicU32 = AtomicU32::new(0);
    // Each process starts at a different offset, to avoid collisions.
    let own = std::process::id().wrapping_mul(64);
    let found = (0..COUNT).find_map(|_| {
        let next = own.wrapping_add(CALLS.fetch_add(1, Ordering::Relaxed));
        let port = u16::try_from(first + next % COUNT).expect("the ports end below 65536");
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let name = UnixAddr::from_abstract_name(format!("wattle-test-port-{port}")).ok()?;
        let held = UnixDatagram::bind_addr(&name).ok()?;
        UdpSocket::bind(address).ok()?;
        TcpListener::bind(address).ok()?;
        // Hold the port until this process ends.
        std::mem::forget(held);
        Some(address)
    });
    found.expect("one of so many ports is free")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_free_for_a_node_and_allocated_once() {
        let addresses = [udp(), udp(), tcp(), tcp()];
        for (at, address) in addresses.iter().enumerate() {
            assert!(!addresses[..at].contains(address), "{addresses:?}");
            assert!(address.port() < 32_768, "{address}");
            bound(|| UdpSocket::bind(address));
            bound(|| TcpListener::bind(address));
        }
    }
}
