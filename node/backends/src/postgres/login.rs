//! The steps from an address to an authenticated session: socket, TLS and password.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{
    ChannelBinding, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256,
};
use postgres_protocol::message::backend::Message;
use postgres_protocol::message::frontend;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};
use tokio_postgres::fallible_iterator::FallibleIterator as _;

use super::address::{Address, Keepalive, SslMode, UrlHost};
use super::failure::{PASSWORD_ADVICE, ServerError};
use super::tls::Tls;
use super::wire::{AsyncStream, DataRow, Wire, unexpected, within};

/// TCP defaults, with which the kernel gives up a dead peer after 30 seconds.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(10);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEPALIVE_COUNT: u32 = 4;
#[cfg(target_os = "linux")]
const USER_TIMEOUT: Duration = Duration::from_secs(30);

/// The most messages that a server may send during one step of a login.
const MAX_MESSAGES: usize = 256;

/// The reason why a server gave no usable session.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoginError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("{}", .0.with_advice())]
    Server(Box<ServerError>),
    #[error("the server does not support TLS, which the URL or the TLS settings require")]
    NoTls,
    #[error("the TLS handshake failed: {0}")]
    Handshake(io::Error),
    #[error(
        "{0}; the node must trust the authority that signed the server's certificate (the setting `authority`), and the \
         certificate must name the host of the URL"
    )]
    Certificate(io::Error),
    #[error("the server asks for a password; {PASSWORD_ADVICE}")]
    NoPassword,
    #[error(
        "the server asks for an unsupported authentication method: use a password or a client certificate"
    )]
    UnsupportedMethod,
    #[error("the server does not use channel binding, which the URL requires")]
    NoChannelBinding,
    #[error("the server is {0}, which `target_session_attrs` rules out")]
    WrongTarget(&'static str),
    #[error("with TLS: {encrypted}; without TLS: {plain}")]
    Both { encrypted: Box<Self>, plain: Box<Self> },
}

impl LoginError {
    /// Whether the server refused the user or the password.
    pub(super) fn is_denial(&self) -> bool {
        match self {
            Self::Server(error) => error.class() == "28",
            Self::NoPassword => true,
            Self::Both { encrypted, plain } => encrypted.is_denial() || plain.is_denial(),
            _ => false,
        }
    }
}

#[derive(Debug, Clone)]
pub(super) enum Socket {
    Tcp(SocketAddr),
    Unix(PathBuf),
}

/// Everything that is needed to reach one address of one server.
#[derive(Clone)]
pub(crate) struct ServerRoute {
    pub(super) address: Arc<Address>,
    pub(crate) tls: Arc<Tls>,
    pub(crate) host: UrlHost,
    pub(super) socket: Socket,
}

/// The identity of a session, for cancelling its statement.
#[derive(Clone, Copy)]
pub(super) struct SessionKey {
    pub(crate) process: i32,
    secret: i32,
    is_encrypted: bool,
}

/// A stream that is ready for the startup message.
struct Channel {
    stream: Box<dyn AsyncStream>,
    is_encrypted: bool,
    /// The hash of the server's certificate, to which a password can be bound.
    end_point: Option<Vec<u8>>,
}

impl ServerRoute {
    /// Opens a session. `step_timeout` applies to each step.
    pub(super) async fn log_in(
        &self,
        step_timeout: Duration,
    ) -> Result<(Wire, SessionKey), LoginError> {
        // As in libpq, a Unix socket has no TLS.
        let is_local = matches!(self.socket, Socket::Unix(_));
        let mode = if is_local { SslMode::Disable } else { self.tls.mode };
        let channel = self.open(mode >= SslMode::Prefer, step_timeout).await;
        let is_encrypted = channel.as_ref().map_or(true, |channel| channel.is_encrypted);
        let first = match async { self.start(channel?, step_timeout).await }.await {
            Ok(session) => return Ok(session),
            Err(error) => error,
        };
        // These two modes try the other kind of connection if the server rejects the first.
        let is_rejected = match &first {
            LoginError::Handshake(_) => true,
            LoginError::Server(error) => error.rejects_connection(),
            _ => false,
        };
        if !(is_rejected && (mode == SslMode::Allow || (mode == SslMode::Prefer && is_encrypted))) {
            return Err(first);
        }
        let second =
            async { self.start(self.open(!is_encrypted, step_timeout).await?, step_timeout).await };
        second.await.map_err(|second| {
            let (encrypted, plain) = if is_encrypted { (first, second) } else { (second, first) };
            LoginError::Both { encrypted: encrypted.into(), plain: plain.into() }
        })
    }

    /// Asks the server to cancel the running statement of a session.
    pub(super) async fn cancel(
        &self,
        key: SessionKey,
        step_timeout: Duration,
    ) -> Result<(), LoginError> {
        let mut wire = Wire::new(self.open(key.is_encrypted, step_timeout).await?.stream);
        frontend::cancel_request(key.process, key.secret, &mut wire.output);
        // The server responds by closing the connection.
        _ = wire.next(step_timeout).await;
        Ok(())
    }

    async fn open(
        &self,
        asks_for_tls: bool,
        step_timeout: Duration,
    ) -> Result<Channel, LoginError> {
        let plain = |stream| Channel { stream, is_encrypted: false, end_point: None };
        let mut stream = match &self.socket {
            Socket::Tcp(address) => within(step_timeout, TcpStream::connect(address)).await?,
            Socket::Unix(path) => {
                return Ok(plain(Box::new(within(step_timeout, UnixStream::connect(path)).await?)));
            }
        };
        set_options(&stream, &self.address.keepalive)?;
        if !asks_for_tls {
            return Ok(plain(Box::new(stream)));
        }
        if !self.address.security.is_direct {
            let mut request = BytesMut::new();
            frontend::ssl_request(&mut request);
            stream.write_all(&request).await?;
            // Only one byte is read, so that no unencrypted data can pass for a part of the session.
            match within(step_timeout, stream.read_u8()).await? {
                b'S' => {}
                b'N' if self.tls.mode >= SslMode::Require => return Err(LoginError::NoTls),
                b'N' => return Ok(plain(Box::new(stream))),
                _ => return Err(unexpected("response to the request for TLS").into()),
            }
        }
        let connector = &self.tls.connector;
        let name = self.host.name.clone().try_into().map_err(io::Error::other)?;
        let stream = within(step_timeout, connector.connect(name, stream)).await.map_err(
            |error| match error.get_ref().and_then(|error| error.downcast_ref()) {
                Some(rustls::Error::InvalidCertificate(_)) => LoginError::Certificate(error),
                _ if error.kind() == ErrorKind::TimedOut => LoginError::Io(error),
                _ => LoginError::Handshake(error),
            },
        )?;
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let end_point = certificate.and_then(|der| super::certificate::end_point(der));
        Ok(Channel { stream: Box::new(stream), is_encrypted: true, end_point })
    }

    async fn start(
        &self,
        channel: Channel,
        step_timeout: Duration,
    ) -> Result<(Wire, SessionKey), LoginError> {
        let Channel { stream, is_encrypted, end_point } = channel;
        let address = &*self.address;
        let mut wire = Wire::new(stream);
        let parameters = [
            ("client_encoding", Some("UTF8")),
            ("user", Some(&*address.user)),
            ("database", address.database.as_deref()),
            ("options", address.options.as_deref()),
            ("application_name", address.application_name.as_deref()),
        ];
        let parameters = parameters.into_iter().filter_map(|(name, value)| Some((name, value?)));
        frontend::startup_message(parameters, &mut wire.output)?;
        self.authenticate(&mut wire, end_point, step_timeout).await?;
        let mut key = SessionKey { process: 0, secret: 0, is_encrypted };
        for _ in 0..MAX_MESSAGES {
            match next(&mut wire, step_timeout).await? {
                Message::BackendKeyData(data) => {
                    (key.process, key.secret) = (data.process_id(), data.secret_key());
                }
                Message::ParameterStatus(_) => {}
                Message::ReadyForQuery(_) => return Ok((wire, key)),
                _ => break,
            }
        }
        Err(unexpected("message").into())
    }

    async fn authenticate(
        &self,
        wire: &mut Wire,
        end_point: Option<Vec<u8>>,
        step_timeout: Duration,
    ) -> Result<(), LoginError> {
        let password = || self.address.password.as_deref().ok_or(LoginError::NoPassword);
        let binds_channel = self.address.security.binds_channel;
        match next(wire, step_timeout).await? {
            Message::AuthenticationSasl(body) => {
                let offered: Vec<&str> = body.mechanisms().collect()?;
                // With a bound password, nobody in between can relay it, even if the certificate is not checked.
                let (mechanism, binding) = match end_point.filter(|_| binds_channel != Some(false))
                {
                    Some(hash) if offered.contains(&SCRAM_SHA_256_PLUS) => {
                        (SCRAM_SHA_256_PLUS, ChannelBinding::tls_server_end_point(hash))
                    }
                    _ if binds_channel == Some(true) => return Err(LoginError::NoChannelBinding),
                    _ if !offered.contains(&SCRAM_SHA_256) => {
                        return Err(LoginError::UnsupportedMethod);
                    }
                    Some(_) => (SCRAM_SHA_256, ChannelBinding::unrequested()),
                    None => (SCRAM_SHA_256, ChannelBinding::unsupported()),
                };
                let mut scram = ScramSha256::new(password()?, binding);
                frontend::sasl_initial_response(mechanism, scram.message(), &mut wire.output)?;
                let Message::AuthenticationSaslContinue(body) = next(wire, step_timeout).await?
                else {
                    return Err(unexpected("message").into());
                };
                scram.update(body.data())?;
                frontend::sasl_response(scram.message(), &mut wire.output)?;
                let Message::AuthenticationSaslFinal(body) = next(wire, step_timeout).await? else {
                    return Err(unexpected("message").into());
                };
                scram.finish(body.data())?;
            }
            _ if binds_channel == Some(true) => return Err(LoginError::NoChannelBinding),
            Message::AuthenticationOk => return Ok(()),
            Message::AuthenticationCleartextPassword => {
                frontend::password_message(password()?, &mut wire.output)?;
            }
            Message::AuthenticationMd5Password(body) => {
                let hash = md5_hash(self.address.user.as_bytes(), password()?, body.salt());
                frontend::password_message(hash.as_bytes(), &mut wire.output)?;
            }
            _ => return Err(LoginError::UnsupportedMethod),
        }
        match next(wire, step_timeout).await? {
            Message::AuthenticationOk => Ok(()),
            _ => Err(unexpected("message").into()),
        }
    }
}

/// Runs a query with one row on a new session.
pub(super) async fn query_row(
    wire: &mut Wire,
    text: &str,
    step_timeout: Duration,
) -> Result<DataRow, LoginError> {
    frontend::query(text, &mut wire.output)?;
    let mut row = None;
    for _ in 0..MAX_MESSAGES {
        match next(wire, step_timeout).await? {
            Message::DataRow(body) => row = Some(DataRow(body)),
            Message::ReadyForQuery(_) => return Ok(row.ok_or_else(|| unexpected("result"))?),
            _ => {}
        }
    }
    Err(unexpected("message").into())
}

async fn next(wire: &mut Wire, step_timeout: Duration) -> Result<Message, LoginError> {
    match wire.next(step_timeout).await? {
        Message::ErrorResponse(body) => Err(LoginError::Server(ServerError::parse(&body)?)),
        message => Ok(message),
    }
}

fn set_options(stream: &TcpStream, options: &Keepalive) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    if options.is_enabled {
        let keepalive = TcpKeepalive::new()
            .with_time(options.idle.unwrap_or(KEEPALIVE_IDLE))
            .with_interval(options.interval.unwrap_or(KEEPALIVE_INTERVAL))
            .with_retries(options.count.unwrap_or(KEEPALIVE_COUNT));
        socket.set_tcp_keepalive(&keepalive)?;
    }
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(options.user_timeout.unwrap_or(USER_TIMEOUT)))?;
    Ok(())
}
