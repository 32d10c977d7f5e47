//! A mock peer: QUIC or TCP, and libp2p's negotiation, followed by whatever a test sends.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::Poll;

use futures::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use libp2p::core::Endpoint;
use libp2p::core::muxing::StreamMuxerExt as _;
use libp2p::core::transport::{DialOpts, ListenerId, PortUse, Transport as _, TransportEvent};
use libp2p::identity::Keypair;
use libp2p::{PeerId, quic};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio_util::compat::TokioAsyncReadCompatExt as _;
use wattle_contracts::id::{CellName, MeshId, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::trust::NodeCertificate;
use wattle_contracts::wire::{self, AdmissionMessage, Hello, MeshIdProof};
use wattle_mesh_net::{Mesh, Multiaddr};

use super::{Transport, address, socket_address};

pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

pub type Stream = Box<dyn Duplex>;

pub struct Raw {
    pub node: NodeId,
    connection: Connection,
}

enum Connection {
    Quic(quic::Connection),
    /// TCP before admission: its only stream until that is taken, and another handle of its socket.
    Tls(Option<Stream>, TcpStream),
    /// TCP after admission: requests for streams.
    Yamux(mpsc::Sender<oneshot::Sender<Stream>>),
}

/// Runs yamux on `stream` until the sender is dropped. The other side's streams get no response.
fn multiplex(stream: Stream) -> mpsc::Sender<oneshot::Sender<Stream>> {
    let (sender, mut requests) = mpsc::channel::<oneshot::Sender<Stream>>(1);
    let mut yamux = yamux::Connection::new(stream, yamux::Config::default(), yamux::Mode::Client);
    let mut inbound = Vec::new();
    tokio::spawn(poll_fn(move |cx| {
        while let Poll::Ready(request) = requests.poll_recv(cx) {
            let Some(request) = request else { return Poll::Ready(()) };
            let Poll::Ready(Ok(stream)) = yamux.poll_new_outbound(cx) else { panic!("no stream") };
            let _ = request.send(Box::new(stream));
        }
        while let Some(Ok(stream)) = std::task::ready!(yamux.poll_next_inbound(cx)) {
            inbound.push(stream);
        }
        Poll::Ready(())
    }));
    sender
}

impl Raw {
    pub fn key(number: u8) -> SigningKey {
        SigningKey::from_seed([number; 32]).unwrap()
    }

    pub fn id(number: u8) -> NodeId {
        NodeId::from_bytes(Self::key(number).public())
    }

    /// Connects without sending anything.
    pub async fn connect(number: u8, to: &Mesh) -> Self {
        Self::connect_over(Transport::Quic, number, to).await
    }

    pub async fn connect_over(transport: Transport, number: u8, to: &Mesh) -> Self {
        if transport == Transport::Quic {
            return Self::connect_at(number, address(to, transport)).await;
        }
        let keypair = Keypair::ed25519_from_bytes([number; 32]).unwrap();
        let config = Arc::new(libp2p::tls::make_client_config(&keypair, None).unwrap());
        let socket = TcpStream::connect(socket_address(to, transport)).await.unwrap();
        socket.set_nodelay(true).unwrap();
        let socket = socket.into_std().unwrap();
        let [socket, handle] =
            [socket.try_clone().unwrap(), socket].map(|one| TcpStream::from_std(one).unwrap());
        let tls = tokio_rustls::TlsConnector::from(config).connect("l".try_into().unwrap(), socket);
        let stream: Stream = Box::new(tls.await.unwrap().compat());
        Self { node: Self::id(number), connection: Connection::Tls(Some(stream), handle) }
    }

    pub async fn connect_at(number: u8, address: Multiaddr) -> Self {
        let keypair = Keypair::ed25519_from_bytes([number; 32]).unwrap();
        let mut transport = quic::tokio::Transport::new(quic::Config::new(&keypair));
        let options = DialOpts { role: Endpoint::Dialer, port_use: PortUse::New };
        let dial = transport.dial(address, options).unwrap();
        let (_, connection) = dial.await.unwrap();
        Self { node: Self::id(number), connection: Connection::Quic(connection) }
    }

    /// Connects, and is admitted.
    pub async fn admitted(number: u8, to: &Mesh, certificate: NodeCertificate) -> Self {
        Self::admitted_over(Transport::Quic, number, to, certificate).await
    }

    pub async fn admitted_over(
        transport: Transport,
        number: u8,
        to: &Mesh,
        certificate: NodeCertificate,
    ) -> Self {
        let mut raw = Self::connect_over(transport, number, to).await;
        let (mut stream, answer) =
            raw.show(certificate.body.mesh, to.node_id(), hello(certificate)).await;
        assert!(matches!(answer, AdmissionMessage::Hello(_)), "{answer:?}");
        say(&mut stream, &AdmissionMessage::Admitted).await.unwrap();
        if transport == Transport::Tcp {
            raw.connection = Connection::Yamux(multiplex(stream));
        }
        raw
    }

    /// Starts admission with the node `to`, proving knowledge of `mesh`, and presents `hello` if
    /// the node proves it too. Returns the stream and the last message.
    pub async fn show(
        &mut self,
        mesh: MeshId,
        to: NodeId,
        hello: Hello,
    ) -> (Stream, AdmissionMessage) {
        let mut stream = self.open().await;
        say(&mut stream, &AdmissionMessage::MeshIdProof(MeshIdProof::new(mesh, self.node, to)))
            .await
            .unwrap();
        let mut answer: AdmissionMessage = hear(&mut stream).await.unwrap();
        if let AdmissionMessage::MeshIdProof(theirs) = answer {
            assert!(theirs.is_of(mesh, to, self.node));
            say(&mut stream, &AdmissionMessage::Hello(Box::new(hello))).await.unwrap();
            answer = hear(&mut stream).await.unwrap();
        }
        (stream, answer)
    }

    /// Runs admission, and expects a refusal for this reason.
    pub async fn expect_refused(mut self, mesh: MeshId, to: NodeId, hello: Hello, why: &str) {
        match self.show(mesh, to, hello).await.1 {
            AdmissionMessage::Refused { reason } => assert!(reason.contains(why), "{reason}"),
            other => panic!("{other:?}, where refused was expected: {why}"),
        }
    }

    /// Opens a substream without negotiating a protocol.
    pub async fn open(&mut self) -> Stream {
        match &mut self.connection {
            Connection::Quic(quic) => {
                Box::new(poll_fn(|cx| quic.poll_outbound_unpin(cx)).await.unwrap())
            }
            Connection::Tls(stream, _) => stream.take().unwrap(),
            Connection::Yamux(requests) => {
                let (request, opened) = oneshot::channel();
                assert!(requests.send(request).await.is_ok(), "the connection is closed");
                opened.await.unwrap()
            }
        }
    }

    /// A substream for `protocol` (multistream-select 1.0).
    pub async fn open_for(&mut self, protocol: &str) -> Stream {
        let mut stream = self.open().await;
        let line = |text: &str| [&[text.len() as u8 + 1], text.as_bytes(), b"\n"].concat();
        let expected = [line("/multistream/1.0.0"), line(protocol)].concat();
        stream.write_all(&expected).await.unwrap();
        let mut answer = vec![0; expected.len()];
        stream.read_exact(&mut answer).await.unwrap();
        assert_eq!(answer, expected);
        stream
    }

    /// Waits until the other side has closed the connection. It never opens a stream before.
    pub async fn until_closed(&mut self) {
        match &mut self.connection {
            Connection::Quic(quic) => {
                let opened = poll_fn(|cx| quic.poll_inbound_unpin(cx)).await;
                assert!(opened.is_err(), "it opened a stream");
            }
            Connection::Tls(_, socket) => drop(socket.read_to_end(&mut Vec::new()).await),
            Connection::Yamux(requests) => requests.closed().await,
        }
    }
}

/// A mock peer that accepts connections.
pub struct Host {
    pub node: NodeId,
    pub address: Multiaddr,
    /// The accepted connections.
    received: mpsc::Receiver<(PeerId, quic::Connection)>,
}

impl Host {
    pub async fn listen(number: u8) -> Self {
        let keypair = Keypair::ed25519_from_bytes([number; 32]).unwrap();
        let mut transport = quic::tokio::Transport::new(quic::Config::new(&keypair)).boxed();
        let at = "/ip4/127.0.0.1/udp/0/quic-v1".parse().unwrap();
        transport.listen_on(ListenerId::next(), at).unwrap();
        let (said, listens) = oneshot::channel();
        let (comes, received) = mpsc::channel(8);
        tokio::spawn(async move {
            let mut said = Some(said);
            loop {
                match poll_fn(|cx| std::pin::Pin::new(&mut transport).poll(cx)).await {
                    TransportEvent::NewAddress { listen_addr, .. } => {
                        let _ = said.take().map(|said| said.send(listen_addr));
                    }
                    TransportEvent::Incoming { upgrade, .. } => {
                        let comes = comes.clone();
                        tokio::spawn(async move {
                            if let Ok(connected) = upgrade.await {
                                let _ = comes.send(connected).await;
                            }
                        });
                    }
                    _ => {}
                }
            }
        });
        Self { node: Raw::id(number), address: listens.await.unwrap(), received }
    }

    /// The next peer that connects, and the first stream that it opens.
    pub async fn next(&mut self) -> (NodeId, quic::Connection, quic::Stream) {
        let (peer, mut connection) = self.received.recv().await.unwrap();
        let node = NodeId::from_peer_id_bytes(&peer.to_bytes()).unwrap();
        let stream = poll_fn(|cx| connection.poll_inbound_unpin(cx)).await.unwrap();
        (node, connection, stream)
    }
}

pub fn hello(certificate: NodeCertificate) -> Hello {
    Hello { certificate, cell: CellName::default() }
}

/// Reads a stream until it ends or fails.
pub async fn rest(stream: &mut impl Duplex) -> Vec<u8> {
    let (mut received, mut part) = (Vec::new(), [0; 1024]);
    while let Ok(bytes @ 1..) = stream.read(&mut part).await {
        received.extend_from_slice(&part[..bytes]);
    }
    received
}

/// Encodes a message with its length prefix.
pub fn framed<T: serde::Serialize>(message: &T) -> Vec<u8> {
    let body = wire::encode(message).unwrap();
    [(body.len() as u32).to_le_bytes().as_slice(), &body].concat()
}

pub async fn say<T: serde::Serialize>(stream: &mut impl Duplex, message: &T) -> io::Result<()> {
    stream.write_all(&framed(message)).await?;
    stream.flush().await
}

pub async fn hear<T: serde::de::DeserializeOwned>(stream: &mut impl Duplex) -> io::Result<T> {
    let mut length = [0; 4];
    stream.read_exact(&mut length).await?;
    let mut body = vec![0; u32::from_le_bytes(length) as usize];
    stream.read_exact(&mut body).await?;
    Ok(wire::decode(&body).unwrap())
}
