//! Allocates unused ports.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::sync::atomic::{AtomicU32, Ordering};

/// Number of ports for each protocol.
const COUNT: u32 = 10_000;

/// A UDP address on this machine for a node that is to be started.
///
/// The port is below the ephemeral range (from 32768, ip(7)), from which the system could assign it to another
/// socket before the node starts. No other test gets it while this process lives.
pub fn udp() -> SocketAddr {
    free(10_000, TcpListener::bind, UdpSocket::bind)
}

/// A TCP address, with the same guarantees as [`udp`].
pub fn tcp() -> SocketAddr {
    free(10_000 + COUNT, UdpSocket::bind, TcpListener::bind)
}

/// Finds a port from `first` on at which `bind` succeeds. `hold` reserves the same number in the other
/// protocol, which other tests try first, so they never block the node's port.
fn free<H, B>(
    first: u32,
    hold: impl Fn(SocketAddr) -> io::Result<H>,
    bind: impl Fn(SocketAddr) -> io::Result<B>,
) -> SocketAddr {
    static CALLS: AtomicU32 = AtomicU32::new(0);
    // Each process starts at a different offset, to avoid collisions.
    let own = std::process::id().wrapping_mul(64);
    let found = (0..COUNT).find_map(|_| {
        let next = own.wrapping_add(CALLS.fetch_add(1, Ordering::Relaxed));
        let port = u16::try_from(first + next % COUNT).expect("the ports end below 65536");
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let held = hold(address).ok()?;
        bind(address).ok()?;
        // Hold the port until this process ends.
        std::mem::forget(held);
        Some(address)
    });
    found.expect("one of so many ports is free")
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;
    use crate::wait::PATIENCE;

    #[test]
    fn a_port_is_free_for_a_node_and_allocated_once() {
        let addresses = [udp(), udp(), tcp(), tcp()];
        for (at, address) in addresses.iter().enumerate() {
            assert!(!addresses[..at].contains(address), "{addresses:?}");
            assert!(address.port() < 32_768, "{address}");
        }
        bound(|| UdpSocket::bind(addresses[0]));
        bound(|| TcpListener::bind(addresses[2]));
    }

    /// Retries, because a process that another test is starting holds all open sockets until it calls `exec`.
    fn bound<T>(bind: impl Fn() -> io::Result<T>) {
        let begun = Instant::now();
        while let Err(error) = bind() {
            assert!(begun.elapsed() < PATIENCE, "{error}");
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}
