//! The TLS handshake on a TCP connection, and the diagnosis of one that fails.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use libp2p::PeerId;
use libp2p::identity::Keypair;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::{CertificateError, OtherError};
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tokio_util::compat::{Compat, TokioAsyncReadCompatExt as _};

use super::socket::{Meter, Socket};
use crate::dial_failure::{DialFailure, OtherProtocol};
use crate::line::Gauge as _;
use crate::tls::{self, Cipher, ForeignCertificate};

/// Bytes read from the socket at once. rustls would read 4 KiB.
const READ_BYTES: usize = 32 * 1024;

pub(super) type TlsStream = Compat<tokio_rustls::TlsStream<BufReader<Socket>>>;

/// A connection to an authenticated peer, which is not admitted yet.
pub(crate) struct Secured {
    pub(crate) peer: PeerId,
    pub(crate) stream: TlsStream,
    pub(crate) meter: Arc<Meter>,
    pub(crate) through_proxy: bool,
}

/// Performs both sides of the handshake.
pub(super) struct Handshaker {
    connector: TlsConnector,
    acceptor: TlsAcceptor,
    pub(super) timeout: Duration,
    /// The round trip of the latest socket that was dialled.
    round_trip: Mutex<Option<Duration>>,
}

impl Handshaker {
    pub(super) fn new(keypair: &Keypair, timeout: Duration) -> io::Result<Self> {
        let (mut client, mut server) = tls::configs(keypair, Cipher::of_this_machine())?;
        tls::offer_what_web_servers_need(&mut client);
        // Session tickets would cost bytes, and be sent out of turn while the round trip is measured.
        client.resumption = Resumption::disabled();
        server.send_tls13_tickets = 0;
        Ok(Self {
            connector: Arc::new(client).into(),
            acceptor: Arc::new(server).into(),
            timeout,
            round_trip: Mutex::default(),
        })
    }

    pub(super) async fn accept(&self, stream: TcpStream) -> io::Result<Secured> {
        let socket = Socket::new(stream)?;
        let meter = socket.meter();
        let accepting = self.acceptor.accept(BufReader::with_capacity(READ_BYTES, socket));
        let within = self.timeout_on(&meter);
        let Ok(stream) = tokio::time::timeout(within, accepting).await else {
            let why = format!("the handshake timed out after {within:?}");
            return Err(io::Error::new(io::ErrorKind::TimedOut, why));
        };
        secured(stream?.into(), meter, false)
    }

    /// `name` is sent if it is a host name, for firewalls that filter by it. No node checks it.
    pub(super) async fn connect(
        &self,
        stream: TcpStream,
        name: ServerName<'static>,
        through_proxy: bool,
    ) -> Result<Secured, DialFailure> {
        let socket = Socket::new(stream).map_err(DialFailure::other)?;
        let meter = socket.meter();
        *self.round_trip.lock().unwrap_or_else(PoisonError::into_inner) =
            Some(meter.read().round_trip);
        let connecting = self.connector.connect(name, BufReader::with_capacity(READ_BYTES, socket));
        match tokio::time::timeout(self.timeout_on(&meter), connecting).await {
            Ok(Ok(stream)) => {
                secured(stream.into(), meter, through_proxy).map_err(DialFailure::other)
            }
            Ok(Err(error)) => Err(diagnose(&error, &meter.greeting(), through_proxy)),
            Err(_) => Err(other_protocol(&meter.greeting())
                .map_or(DialFailure::Silent, DialFailure::OtherProtocol)),
        }
    }

    pub(super) fn round_trip(&self) -> Option<Duration> {
        *self.round_trip.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The timeout on a socket, whose round trip TCP has measured.
    fn timeout_on(&self, meter: &Arc<Meter>) -> Duration {
        wattle_mesh_core::line::timeout(self.timeout, meter.read().round_trip)
    }
}

fn secured(
    stream: tokio_rustls::TlsStream<BufReader<Socket>>,
    meter: Arc<Meter>,
    through_proxy: bool,
) -> io::Result<Secured> {
    let peer = tls::peer(stream.get_ref().1.peer_certificates())?;
    Ok(Secured { peer, stream: stream.compat(), meter, through_proxy })
}

/// Recognises a server that does not speak TLS by its first bytes.
fn other_protocol(greeting: &[u8]) -> Option<OtherProtocol> {
    match greeting {
        // An alert or a handshake record (RFC 8446, section 5.1).
        [] | [21 | 22] | [21 | 22, 3, ..] => None,
        // Some web servers send the page without a status line.
        [b'H', b'T', b'T', b'P', ..] | [b'<', ..] => Some(OtherProtocol::Http),
        [b'S', b'S', b'H', b'-', ..] => Some(OtherProtocol::Ssh),
        _ => Some(OtherProtocol::Unknown),
    }
}

fn diagnose(error: &io::Error, greeting: &[u8], through_proxy: bool) -> DialFailure {
    if let Some(protocol) = other_protocol(greeting) {
        return DialFailure::OtherProtocol(protocol);
    }
    let Some(error) = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>())
    else {
        return DialFailure::Closed;
    };
    let evidence = match error {
        rustls::Error::InvalidCertificate(CertificateError::Other(OtherError(why)))
            if why.is::<ForeignCertificate>() =>
        {
            why.to_string()
        }
        other => other.to_string(),
    };
    if through_proxy {
        DialFailure::Intercepted { evidence }
    } else {
        DialFailure::OtherTlsServer { evidence }
    }
}
