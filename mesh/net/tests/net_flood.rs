//! Ten thousand connections over QUIC and TCP that never identify themselves. This is a separate test binary, because
//! it measures its own memory.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test ends so")]
#![allow(clippy::indexing_slicing, reason = "a test ends so")]

#[path = "net/common/mod.rs"]
mod common;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures::{FutureExt as _, StreamExt as _};
use libp2p::core::Endpoint;
use libp2p::core::transport::{DialOpts, ListenerId, PortUse, Transport as _};
use libp2p::identity::Keypair;
use libp2p::{Multiaddr, quic};
use wattle_mesh_core::rate_limiter::Config;
use wattle_mesh_net::NodeStatus;

use common::*;

const FLOOD: usize = 10_000;

/// The number of source addresses. Together they may have more pending connections than a node's
/// former total limit.
const ADDRESSES: usize = 4;

/// Concurrent connections per address: more than one address may have pending.
const AT_ONCE: usize = 25;

/// Maximum lasting memory growth, in KiB. A rejected connection costs some memory for a few seconds
/// on both sides, which share this process. If none of it were freed, the growth would be twice
/// this.
const MAX_GROWTH: u64 = 512 * 1024;

/// The resident memory of this process, in KiB. Zero if the system does not report it.
fn resident() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    line.and_then(|line| line.split_whitespace().next()?.parse().ok()).unwrap_or_default()
}

/// Opens connections from 127.0.0.`from`, and sends nothing on them.
async fn flood(at: Multiaddr, from: usize, begun: Arc<AtomicUsize>) {
    let keypair = Keypair::ed25519_from_bytes([77; 32]).unwrap();
    let mut config = quic::Config::new(&keypair);
    config.handshake_timeout = Duration::from_secs(2);
    let mut transport = quic::tokio::Transport::new(config);
    let own = format!("/ip4/127.0.0.{from}/udp/0/quic-v1").parse().unwrap();
    transport.listen_on(ListenerId::next(), own).unwrap();
    let mut transport = transport.boxed();
    // The socket is ready once the transport reports its address.
    futures::future::poll_fn(|cx| std::pin::Pin::new(&mut transport).poll(cx)).await;
    let mut held = futures::stream::FuturesUnordered::new();
    while begun.fetch_add(1, Ordering::Relaxed) < FLOOD {
        let options = DialOpts { role: Endpoint::Dialer, port_use: PortUse::Reuse };
        let dial = transport.dial(at.clone(), options).unwrap();
        held.push(async move {
            // Hold an established connection for a while without sending anything.
            if let Ok(connection) = dial.await {
                tokio::time::sleep(Duration::from_millis(200)).await;
                drop(connection);
            }
        });
        if held.len() >= AT_ONCE {
            held.next().await;
        }
    }
}

/// The same over TCP, without even a TLS handshake.
async fn flood_tcp(at: SocketAddr, from: u8, begun: Arc<AtomicUsize>) {
    let mut held = futures::stream::FuturesUnordered::new();
    while begun.fetch_add(1, Ordering::Relaxed) < FLOOD {
        held.push(async move {
            let socket = tokio::net::TcpSocket::new_v4().unwrap();
            socket.bind(([127, 0, 0, from], 0).into()).unwrap();
            let _connection = socket.connect(at).await;
            tokio::time::sleep(Duration::from_millis(200)).await;
        });
        if held.len() >= AT_ONCE {
            held.next().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_thousand_half_open_connections_keep_nobody_out_and_cost_little() {
    let world = World::new();
    let one = start(world.with_tcp(1)).await;
    let (started, memory) = (Instant::now(), resident());
    let begun = Arc::new(AtomicUsize::new(0));
    let at = one.listen_addresses()[0].clone();
    let floods = (0..ADDRESSES).map(|nth| match nth {
        0 => flood_tcp(socket_address(&one, Transport::Tcp), 2, begun.clone()).boxed(),
        _ => flood(at.clone(), 2 + nth, begun.clone()).boxed(),
    });
    let flooding = tokio::spawn(futures::future::join_all(floods.collect::<Vec<_>>()));
    let most = Arc::new(AtomicU64::new(memory));
    let watched = most.clone();
    let watching = tokio::spawn(async move {
        loop {
            watched.fetch_max(resident(), Ordering::Relaxed);
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
    eventually("the flood has begun", || one.metrics().turned_away > 100).await;

    // Meanwhile, a node with a valid certificate joins from another address.
    let before = Instant::now();
    let two = start(world.joining(2, &one)).await;
    until_standing(&one, two.node_id(), NodeStatus::Alive).await;
    println!(
        "let in after {:?}, {} strangers later",
        before.elapsed(),
        begun.load(Ordering::Relaxed)
    );
    assert!(!flooding.is_finished(), "the flood was over before");

    flooding.await.unwrap();
    let metrics = one.metrics();
    // Each address is allowed an initial burst, and then a steady rate.
    let Config { burst, every, .. } = Config::default();
    let later = started.elapsed().as_millis() / every.as_millis();
    let allowed = ADDRESSES as u64 * (u64::from(burst) + later as u64 + 1);
    watching.abort();
    let grown = most.load(Ordering::Relaxed).saturating_sub(memory);
    println!(
        "turned away {}, failed {} of {allowed} that may, {grown} KiB more",
        metrics.turned_away, metrics.admissions_failed
    );
    assert!(begun.load(Ordering::Relaxed) >= FLOOD);
    // All other connections are rejected before anything is read, and few of the rest are pending at a time.
    assert!(metrics.admissions_failed <= allowed, "{metrics:?}");
    assert!(metrics.turned_away + allowed >= FLOOD as u64 * 9 / 10, "{metrics:?}");
    assert!(grown < MAX_GROWTH, "{grown} KiB more than before the flood");
    assert_eq!(metrics.connections_opened, 1);
    assert!(one.view().node(two.node_id()).is_some_and(|node| node.connected));
    assert_eq!(one.view().nodes.len(), 2);
}
