//! The TCP transport: calls, and the limits of its listener.

use std::time::Duration;

use futures::AsyncWriteExt as _;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpSocket, TcpStream};
use wattle_mesh_core::rate_limiter::Config;
use wattle_mesh_net::{DialFailure, Mesh, MeshConfig, WallClock};

use crate::common::raw::Raw;
use crate::common::*;

/// A node without a QUIC address, so that its connections stay on TCP.
fn only_tcp(world: &World, number: u8) -> MeshConfig {
    let listen = vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()];
    MeshConfig { listen, ..world.config(number) }
}

/// Connects from 127.0.0.`from`, and sends nothing.
async fn stranger(from: u8, to: &Mesh) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, from], 0).into()).unwrap();
    socket.connect(socket_address(to, Transport::Tcp)).await.unwrap()
}

async fn is_closed_without_a_word(mut stream: TcpStream) {
    let read = tokio::time::timeout(PATIENCE, stream.read(&mut [0])).await;
    assert!(matches!(read, Ok(Ok(0) | Err(_))), "{read:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_and_large_bodies_cross_tcp_and_the_line_is_measured() {
    const BYTES: usize = 3 * 1024 * 1024;
    let world = World::new();
    let two = start(only_tcp(&world, 2)).await;
    let at = address(&two, Transport::Tcp).to_string();
    let one = start(MeshConfig { join: vec![at.parse().unwrap()], ..only_tcp(&world, 1) }).await;
    all_connected(&[&one, &two]).await;
    assert_eq!(one.view().node(two.node_id()).unwrap().transport, Some(Transport::Tcp));

    // Both ways at once, and far more than a window.
    let count = async |from: &Mesh, to: &Mesh| {
        let reply = from.call(to.node_id(), header("count"), "".into(), Some(body(BYTES))).await;
        assert_eq!(reply.unwrap().payload, BYTES.to_string());
    };
    tokio::join!(count(&one, &two), count(&two, &one));
    assert!(one.mtu(two.node_id()).is_some_and(|mtu| mtu >= 1280));

    let probed = one.probe(&at).await.unwrap();
    assert_eq!((probed.node, probed.through_proxy), (two.node_id(), false));
    assert!(probed.round_trip > Duration::ZERO);
    assert_eq!(one.failed_dials(), []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_join_address_where_nothing_listens_is_reported() {
    let world = World::new();
    let taken = TcpSocket::new_v4().unwrap();
    taken.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let at = format!("/ip4/127.0.0.1/tcp/{}", taken.local_addr().unwrap().port());
    let one = start(MeshConfig { join: vec![at.parse().unwrap()], ..world.config(1) }).await;
    eventually("it has failed", || !one.failed_dials().is_empty()).await;
    assert_eq!(one.failed_dials()[0].failure, DialFailure::Refused);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn strangers_on_tcp_have_the_limits_of_those_on_quic() {
    let world = World::new();
    let per_address = Config::default().pending;
    let mut config = world.with_tcp(1);
    config.timing.admission = 4 * PATIENCE;
    config.limits.pending = per_address as u32 + 1;
    let mesh = start(config).await;
    let mut waiting = Vec::new();
    for _ in 0..per_address {
        waiting.push(stranger(2, &mesh).await);
    }
    is_closed_without_a_word(stranger(2, &mesh).await).await;
    assert_eq!(mesh.metrics().turned_away, 1);

    let shown = certificate(&world.authority, Raw::id(9), WallClock::default().now().0, None);
    let _member = Raw::admitted_over(Transport::Tcp, 9, &mesh, shown).await;
    eventually("a member gets in", || mesh.metrics().connections_opened == 1).await;

    waiting.push(stranger(3, &mesh).await);
    is_closed_without_a_word(stranger(4, &mesh).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_that_never_begins_tls_is_closed() {
    let mut config = World::new().with_tcp(1);
    config.timing.admission = Duration::from_millis(100);
    let mesh = start(config).await;
    is_closed_without_a_word(stranger(1, &mesh).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_violates_yamux_loses_only_its_own_connection() {
    let world = World::new();
    let mut config = world.with_tcp(2);
    // Make sure that the connection is not closed for its silence.
    config.timing.idle_timeout = 4 * PATIENCE;
    let two = start(config).await;
    let one = start(world.joining(1, &two)).await;
    all_connected(&[&one, &two]).await;
    // An unknown version, and a data frame of 4 GiB.
    let frames = [[9; 12], [0, 0, 0, 1, 0, 0, 0, 1, 255, 255, 255, 255]];
    for (number, frame) in (8..).zip(frames) {
        let now = WallClock::default().now().0;
        let shown = raw::hello(certificate(&world.authority, Raw::id(number), now, None));
        let mut raw = Raw::connect_over(Transport::Tcp, number, &two).await;
        let (mut stream, _) = raw.show(world.mesh(), two.node_id(), shown).await;
        raw::say(&mut stream, &wattle_contracts::wire::AdmissionMessage::Admitted).await.unwrap();
        stream.write_all(&frame).await.unwrap();
        stream.flush().await.unwrap();
        tokio::time::timeout(PATIENCE, raw.until_closed()).await.expect("it is still open");
    }
    one.call(two.node_id(), header("echo"), "x".into(), None).await.unwrap();
}
