//! Connecting and logging in to one server, in the version of the protocol that it speaks.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{
    AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadHalf, WriteHalf,
};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::decode::Decoder;
use super::encode::encode;
use super::error::{Error, Reason};
use super::packet::{Inbound, Limits, Login, Outbound, Version};
use crate::broker_settings::Server;

/// The timeout of one attempt to connect and log in.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The time that the broker gets to read the last acknowledgements.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The minimum free space for one read, in bytes.
const READ_SIZE: usize = 16 * 1024;

trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Sync + Unpin> Stream for S {}

/// A connection whose login the broker has accepted.
pub(super) struct MqttLink {
    pub(super) version: Version,
    pub(super) limits: Limits,
    pub(super) reader: Reader,
    pub(super) writer: Writer,
}

pub(super) struct Reader {
    stream: ReadHalf<Box<dyn Stream>>,
    pub(super) decoder: Decoder,
}

impl Reader {
    /// Reads some bytes into the decoder. Cancel safe.
    pub(super) async fn fill(&mut self) -> Result<(), Error> {
        self.decoder.buffer.reserve(READ_SIZE);
        let count = self.stream.read_buf(&mut self.decoder.buffer).await?;
        if count == 0 { Err(Error::Closed) } else { Ok(()) }
    }
}

pub(super) struct Writer {
    stream: WriteHalf<Box<dyn Stream>>,
    version: Version,
    buffer: BytesMut,
    is_flushed: bool,
}

impl Writer {
    pub(super) fn push(&mut self, packet: Outbound) -> Result<(), Error> {
        self.is_flushed = false;
        encode(self.version, packet, &mut self.buffer)
    }

    /// The number of bytes that wait to be written.
    pub(super) fn backlog(&self) -> usize {
        self.buffer.len()
    }

    pub(super) fn is_flushed(&self) -> bool {
        self.is_flushed
    }

    /// Writes all pushed packets. Cancel safe.
    pub(super) async fn flush(&mut self) -> Result<(), Error> {
        self.stream.write_all_buf(&mut self.buffer).await?;
        self.stream.flush().await?;
        self.is_flushed = true;
        Ok(())
    }
}

impl MqttLink {
    /// Connects with `version`. Without one, it uses 5 if the broker speaks that, and otherwise 3.1.1.
    pub(super) async fn open(
        server: &Server,
        tls: Option<&Arc<ClientConfig>>,
        login: &Login,
        version: Option<Version>,
    ) -> Result<Self, Error> {
        let attempt = |version| async move {
            let link = timeout(CONNECT_TIMEOUT, Self::log_in(server, tls, login, version)).await;
            match link.unwrap_or(Err(Error::Timeout(CONNECT_TIMEOUT))) {
                Err(Error::Closed) => Err(Error::ClosedAtLogin(version)),
                other => other,
            }
        };
        match (version, attempt(version.unwrap_or(Version::V5)).await) {
            (None, Err(Error::Version(_))) => attempt(Version::V311).await,
            // Many old brokers just hang up, but so does a proxy in front of a broker that is still starting. Trying
            // again once the broker is known to be up prevents a downgrade by accident.
            (None, Err(Error::ClosedAtLogin(_))) => {
                let fallback = attempt(Version::V311).await?;
                Ok(attempt(Version::V5).await.unwrap_or(fallback))
            }
            (_, link) => link,
        }
    }

    async fn log_in(
        server: &Server,
        tls: Option<&Arc<ClientConfig>>,
        login: &Login,
        version: Version,
    ) -> Result<Self, Error> {
        let (read, write) = tokio::io::split(connect(server, tls).await?);
        let mut reader = Reader { stream: read, decoder: Decoder::new(version) };
        let mut writer =
            Writer { stream: write, version, buffer: BytesMut::new(), is_flushed: true };
        writer.push(Outbound::Connect(login.clone()))?;
        writer.flush().await?;
        let reason = loop {
            match reader.decoder.next_packet()? {
                None => reader.fill().await?,
                Some(Inbound::Accepted(limits)) => {
                    return Ok(Self { version, limits, reader, writer });
                }
                Some(Inbound::Refused(reason) | Inbound::Disconnect(reason)) => break reason,
                Some(_) => return Err(Error::Packet("the first one is not CONNACK".into())),
            }
        };
        Err(match reason {
            Reason::UNSUPPORTED_VERSION => Error::Version(version),
            Reason::BAD_CLIENT_ID => Error::ClientId(login.client_id.clone()),
            Reason::BAD_LOGIN | Reason::NOT_AUTHORIZED => Error::Login(reason),
            _ => Error::Refused(reason),
        })
    }

    /// Disconnects in the background. It reads until the broker closes, since closing a socket with unread data resets
    /// the connection, and the broker may then miss the last acknowledgements.
    pub(super) fn close(mut self) {
        tokio::spawn(timeout(CLOSE_TIMEOUT, async move {
            self.writer.push(Outbound::Disconnect)?;
            self.writer.flush().await?;
            self.writer.stream.shutdown().await?;
            tokio::io::copy(&mut self.reader.stream, &mut tokio::io::sink()).await?;
            Ok::<(), Error>(())
        }));
    }
}

async fn connect(
    server: &Server,
    tls: Option<&Arc<ClientConfig>>,
) -> Result<Box<dyn Stream>, Error> {
    let stream = TcpStream::connect((server.host.as_str(), server.port)).await?;
    stream.set_nodelay(true)?;
    let Some(tls) = tls.filter(|_| server.is_encrypted) else { return Ok(Box::new(stream)) };
    let name = ServerName::try_from(server.host.clone()).map_err(std::io::Error::other)?;
    Ok(Box::new(TlsConnector::from(Arc::clone(tls)).connect(name, stream).await?))
}
