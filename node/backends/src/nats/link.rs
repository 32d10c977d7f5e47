//! Connecting and logging in to one server.

use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;

use async_nats::{Auth, ServerInfo};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::BytesMut;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use serde_json::json;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::error::Error;
use super::login::Login;
use super::protocol::{Operation, PING, PONG, decode};
use crate::broker_settings::Server;

/// The server's error for a login that it does not accept. The protocol has no code for it.
const REFUSED_LOGIN: &str = "authorization violation";

pub(super) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Duplex for S {}

/// A connection whose login the server has accepted.
pub(super) struct NatsLink {
    pub(super) stream: Box<dyn Duplex>,
    /// Received bytes that are not decoded yet.
    pub(super) input: BytesMut,
    /// The largest message that the server takes, in bytes.
    pub(super) max_payload: usize,
}

impl NatsLink {
    /// Connects to `server` at `address`. TLS is used if the server or this side `requires_tls`.
    pub(super) async fn open(
        server: &Server,
        address: SocketAddr,
        tls: &Arc<ClientConfig>,
        requires_tls: bool,
        login: &Login,
    ) -> Result<Self, Error> {
        let stream = TcpStream::connect(address).await.map_err(failed)?;
        stream.set_nodelay(true).map_err(failed)?;
        let mut link = Self { stream: Box::new(stream), input: BytesMut::new(), max_payload: 0 };
        let Operation::Info(info) = link.read().await? else {
            return Err(failed("the server has not introduced itself"));
        };
        let info = link.take_info(&info)?;

        if requires_tls || info.tls_required {
            let name = ServerName::try_from(server.host.clone()).map_err(failed)?;
            let encrypted = TlsConnector::from(Arc::clone(tls)).connect(name, link.stream).await;
            link.stream = Box::new(encrypted.map_err(|error| failed(format!("TLS: {error}")))?);
            // Anyone on the path may have written these.
            link.input.clear();
        }

        let auth = login.respond(info.nonce.as_bytes());
        link.log_in(auth.map_err(|why| Error::Login(why.to_string()))?, requires_tls).await?;
        Ok(link)
    }

    async fn log_in(&mut self, auth: Auth, requires_tls: bool) -> Result<(), Error> {
        let options = json!({
            "name": "wattle",
            "lang": "rust",
            "version": env!("CARGO_PKG_VERSION"),
            "protocol": 1,
            "verbose": false,
            "pedantic": false,
            "echo": true,
            "headers": true,
            "no_responders": true,
            "tls_required": requires_tls,
            "user": auth.username,
            "pass": auth.password,
            "auth_token": auth.token,
            "jwt": auth.jwt,
            "nkey": auth.nkey,
            "sig": auth.signature.map(|signature| URL_SAFE_NO_PAD.encode(signature)),
        });
        // The server confirms a login only by responding to the ping that follows it. After that response it announces
        // the limits of the user's account, which the second ping awaits.
        let connect = format!("CONNECT {options}\r\n");
        self.write(&[connect.as_bytes(), &PING[..], &PING[..]].concat()).await?;

        let mut is_confirmed = false;
        loop {
            match self.read().await? {
                Operation::Pong if is_confirmed => return Ok(()),
                Operation::Pong => is_confirmed = true,
                Operation::Info(info) => {
                    self.take_info(&info)?;
                }
                Operation::Ping => self.write(&PONG[..]).await?,
                Operation::Error(text) if text.eq_ignore_ascii_case(REFUSED_LOGIN) => {
                    return Err(Error::Login(format!(
                        "the login was refused ({REFUSED_LOGIN}): check the provider's user and secrets"
                    )));
                }
                Operation::Error(text) => return Err(failed(text)),
                Operation::Ok | Operation::Message(..) => {}
            }
        }
    }

    /// Parses the server's description, and adopts its limit. The server closes the connection at a larger message.
    fn take_info(&mut self, json: &[u8]) -> Result<ServerInfo, Error> {
        let info: ServerInfo = serde_json::from_slice(json).map_err(failed)?;
        self.max_payload = info.max_payload;
        Ok(info)
    }

    async fn read(&mut self) -> Result<Operation, Error> {
        loop {
            if let Some(operation) = decode(&mut self.input).map_err(failed)? {
                return Ok(operation);
            }
            if self.stream.read_buf(&mut self.input).await.map_err(failed)? == 0 {
                return Err(failed("the server has closed the connection"));
            }
        }
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.stream.write_all(bytes).await.map_err(failed)?;
        self.stream.flush().await.map_err(failed)
    }
}

fn failed(why: impl Display) -> Error {
    Error::Connect(why.to_string())
}
