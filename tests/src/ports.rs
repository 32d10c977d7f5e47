//! Allocates unused ports.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::RangeInclusive;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr as UnixAddr, UnixDatagram};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{LazyLock, Mutex};
use std::time::{Duration, Instant};
use std::{fs, io};

use tokio::net::TcpSocket;

use crate::wait::PATIENCE;

/// The ports that tests use. Linux's default ephemeral range begins at 32768.
const RANGE: RangeInclusive<u16> = 10_000..=29_999;

/// Default ports within [`RANGE`], which an installed server may bind at any time: those of Ollama, of RabbitMQ's
/// plugins and distribution, and of Redis's cluster bus and Sentinel.
const DEFAULT_PORTS: [u16; 7] = [11_434, 15_671, 15_672, 15_692, 16_379, 25_672, 26_379];

const EPHEMERAL_RANGE_FILE: &str = "/proc/sys/net/ipv4/ip_local_port_range";

/// The ports of this process, each with the abstract Unix socket that reserves it among all test processes.
static RESERVED: Mutex<BTreeMap<u16, UnixDatagram>> = Mutex::new(BTreeMap::new());

/// An address on this machine for a node that is to be started. Its port is free for UDP and for TCP.
///
/// The port is outside the ephemeral range (ip(7)), from which the system could assign it to another socket before the
/// node starts. No other test gets it while this process lives.
pub fn udp() -> SocketAddr {
    allocate()
}

/// A TCP address for a server, or one on which nothing listens. It has the same guarantees as [`udp`].
pub fn tcp() -> SocketAddr {
    allocate()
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

/// Whether this module has given `port` to this process.
pub(crate) fn is_reserved(port: u16) -> bool {
    RESERVED.lock().unwrap().contains_key(&port)
}

fn allocate() -> SocketAddr {
    static CANDIDATES: LazyLock<Vec<u16>> = LazyLock::new(|| candidates(&ephemeral_range()));
    static CALLS: AtomicUsize = AtomicUsize::new(0);

    // Each process starts at a different offset, to avoid collisions.
    let offset = (std::process::id() as usize).wrapping_mul(64);
    let found = (0..CANDIDATES.len()).find_map(|_| {
        let next = offset.wrapping_add(CALLS.fetch_add(1, Ordering::Relaxed));
        reserve(CANDIDATES[next % CANDIDATES.len()]).ok()
    });
    found.expect("one of so many ports is free")
}

/// Reserves `port` until this process ends, if it is free in both protocols.
fn reserve(port: u16) -> io::Result<SocketAddr> {
    let name = UnixAddr::from_abstract_name(format!("wattle-test-port-{port}"))?;
    let reservation = UnixDatagram::bind_addr(&name)?;

    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    UdpSocket::bind(address)?;
    // The probe must not listen. A process that another test is starting holds a copy of it until `exec`, and a
    // listening copy would accept connections and make the server's own bind fail.
    let probe = TcpSocket::new_v4()?;
    probe.set_reuseaddr(true)?;
    probe.bind(address)?;

    RESERVED.lock().unwrap().insert(port, reservation);
    Ok(address)
}

/// The ports that neither the system nor an installed server takes.
fn candidates(ephemeral: &RangeInclusive<u16>) -> Vec<u16> {
    let all = RANGE.filter(|port| !DEFAULT_PORTS.contains(port));
    let safe: Vec<u16> = all.clone().filter(|port| !ephemeral.contains(port)).collect();
    // One test program uses more than a thousand ports.
    if safe.len() >= RANGE.len() / 4 {
        return safe;
    }

    eprintln!(
        "the ephemeral ports {ephemeral:?} overlap those of the tests, which may therefore fail by chance: \
         write `32768 60999` to {EPHEMERAL_RANGE_FILE}"
    );
    all.collect()
}

/// The ports that the system assigns to sockets that ask for none.
fn ephemeral_range() -> RangeInclusive<u16> {
    let text = fs::read_to_string(EPHEMERAL_RANGE_FILE).unwrap_or_default();
    let mut bounds = text.split_whitespace().filter_map(|bound| bound.parse().ok());
    bounds.next().unwrap_or(32_768)..=bounds.next().unwrap_or(60_999)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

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

    #[test]
    fn a_port_that_is_reserved_or_in_use_is_skipped() {
        reserve(tcp().port()).unwrap_err();

        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        reserve(listener.local_addr().unwrap().port()).unwrap_err();
    }

    #[test]
    fn no_port_is_ephemeral_or_the_default_of_a_server() {
        for ephemeral in [32_768..=60_999, 20_000..=65_535] {
            let ports = candidates(&ephemeral);
            assert!(!ports.is_empty() && !ports.contains(&15_672));
            assert!(ports.iter().all(|port| !ephemeral.contains(port)), "{ephemeral:?}");
        }
    }
}
