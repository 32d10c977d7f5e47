//! Measures the cost of admission on one machine: a bare QUIC handshake, against one in which both
//! sides also prove the mesh id and exchange and verify certificates.
//!
//! `cargo bench -p wattle-mesh-net --bench admission -- [PAIRS]`. The two are measured alternately,
//! from the first packet until the dialler is done. Prints the medians and their ratio, and asserts
//! no timings.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "a measurement")]

#[path = "../tests/net/common/mod.rs"]
mod common;

use std::future::poll_fn;
use std::pin::Pin;
use std::time::{Duration, Instant};

use common::raw::{Raw, hello, say};
use common::{World, start};
use libp2p::core::muxing::StreamMuxerExt as _;
use libp2p::core::transport::{ListenerId, Transport as _, TransportEvent};
use libp2p::identity::Keypair;
use libp2p::{Multiaddr, quic};
use tokio::sync::oneshot;
use wattle_contracts::id::{InviteKey, Labels, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::trust::{Invitation, InvitationBody, Invited, NodeCertificate, UnixMillis};
use wattle_contracts::wire::AdmissionMessage;
use wattle_mesh_net::{Mesh, WallClock};

/// Pause between handshakes. The listener accepts a sustained 33 connections per second from one
/// address, and should have finished the previous one.
const PAUSE: Duration = Duration::from_millis(75);

/// The identity and credentials of the dialling side.
struct Dialler {
    number: u8,
    certificate: NodeCertificate,
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() {
    let arguments = std::env::args().skip(1);
    let pairs: usize = arguments.filter_map(|argument| argument.parse().ok()).next().unwrap_or(200);
    let world = World::new();
    let listener = start(world.config(1)).await;
    let bare = listen_without_a_door().await;

    let now = WallClock::default().now();
    let issued = NodeCertificate::issue(&world.authority, Raw::id(2), now, None).unwrap();
    println!("QUIC handshake alone, with admission, and the ratio; medians of {pairs} pairs");
    measure(
        "a certificate by the authority",
        &bare,
        &listener,
        Dialler { number: 2, certificate: issued },
        pairs,
    )
    .await;
    let certificate = invited(&world, &Raw::key(3), now);
    measure(
        "a certificate by an invitation",
        &bare,
        &listener,
        Dialler { number: 3, certificate },
        pairs,
    )
    .await;
}

async fn measure(what: &str, bare: &Multiaddr, listener: &Mesh, dialler: Dialler, pairs: usize) {
    let at = listener.listen_addresses()[0].clone();
    let (mut without, mut with) = (Vec::new(), Vec::new());
    for _ in 0..pairs {
        let begun = Instant::now();
        let connected = Raw::connect_at(dialler.number, bare.clone()).await;
        without.push(begun.elapsed());
        drop(connected);
        tokio::time::sleep(PAUSE).await;

        let begun = Instant::now();
        let mut connected = Raw::connect_at(dialler.number, at.clone()).await;
        show(&mut connected, &dialler.certificate, listener.node_id()).await;
        with.push(begun.elapsed());
        drop(connected);
        tokio::time::sleep(PAUSE).await;
    }
    let (without, with) = (median(without), median(with));
    let ratio = with.as_secs_f64() / without.as_secs_f64();
    println!("{what}: {without:.2?}, {with:.2?}, {ratio:.2}x");
}

/// The dialler's side of the admission, which checks the listener's certificate as a node does.
async fn show(raw: &mut Raw, certificate: &NodeCertificate, listener: NodeId) {
    let (mut stream, answer) =
        raw.show(certificate.body.mesh, listener, hello(certificate.clone())).await;
    let AdmissionMessage::Hello(theirs) = answer else { panic!("{answer:?}") };
    theirs.certificate.verify(certificate.body.mesh, listener, WallClock::default().now()).unwrap();
    say(&mut stream, &AdmissionMessage::Admitted).await.unwrap();
}

fn invited(world: &World, node: &SigningKey, now: UnixMillis) -> NodeCertificate {
    let key = SigningKey::from_seed([60; 32]).unwrap();
    let body = InvitationBody {
        mesh: world.mesh(),
        key: InviteKey::from_bytes(key.public()),
        invited: Invited::Node,
        labels: Labels::new(),
        uses: 1,
        issued: now,
        expires: now.plus(Duration::from_secs(3600)),
        certificate_lifetime: None,
    };
    let invitation = Invitation::sign(&world.authority, body).unwrap();
    NodeCertificate::by_invitation(invitation, &key, node, now).unwrap()
}

/// Starts a listener that accepts every connection without admission, and returns its address.
async fn listen_without_a_door() -> Multiaddr {
    let keypair = Keypair::ed25519_from_bytes([99; 32]).unwrap();
    let mut transport = quic::tokio::Transport::new(quic::Config::new(&keypair)).boxed();
    let at = "/ip4/127.0.0.1/udp/0/quic-v1".parse().unwrap();
    transport.listen_on(ListenerId::next(), at).unwrap();
    let (said, listens) = oneshot::channel();
    let mut said = Some(said);
    tokio::spawn(async move {
        loop {
            match poll_fn(|cx| Pin::new(&mut transport).poll(cx)).await {
                TransportEvent::NewAddress { listen_addr, .. } => {
                    let _ = said.take().map(|said| said.send(listen_addr));
                }
                // Held until the dialler closes it.
                TransportEvent::Incoming { upgrade, .. } => drop(tokio::spawn(async move {
                    let Ok((_, mut connection)) = upgrade.await else { return };
                    let _ = poll_fn(|cx| connection.poll_inbound_unpin(cx)).await;
                })),
                _ => {}
            }
        }
    });
    listens.await.unwrap()
}

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    times[times.len() / 2]
}
