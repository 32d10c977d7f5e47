//! The transport to a node: its Unix socket on this machine, or TLS over the network.

use std::io::{Error, ErrorKind};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::uri::Authority;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use wattle_contracts::id::NodeId;
use wattle_node_local::data_dir::SERVICE_SOCKET;

use super::ClientError;
use crate::tls;

/// Timeout for connecting to a remote node.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The body of a request, in memory or streamed.
pub(super) type RequestBody = UnsyncBoxBody<Bytes, Error>;

/// The transport to a node's API.
#[derive(Debug, Clone)]
pub enum ApiTransport {
    /// The node's Unix socket.
    Socket(PathBuf),
    /// Over the network.
    Network {
        /// The node's address.
        at: NetworkAddress,
        /// The expected identity of the node.
        node: NodeId,
        /// The access token, in its text form. Without one, the client proves its key.
        token: Option<String>,
    },
}

/// The address of a node's API: `https://HOST:PORT`, optionally followed by `#` and the node's id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkAddress {
    authority: Authority,
    port: u16,
    /// The expected node, if the address names one.
    pub node: Option<NodeId>,
}

/// A text that is not a [`NetworkAddress`].
#[derive(Debug, thiserror::Error)]
pub enum NetworkAddressError {
    /// The scheme, the host or the port is missing or invalid.
    #[error("`{0}` is not a valid API address: expected https://HOST:PORT#NODE-ID")]
    Malformed(String),
    /// The part after the `#` is not a node id.
    #[error("{0}")]
    Node(<NodeId as FromStr>::Err),
}

impl FromStr for NetworkAddress {
    type Err = NetworkAddressError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let expected = || NetworkAddressError::Malformed(text.into());
        let rest = text.strip_prefix("https://").ok_or_else(expected)?;
        let (rest, node) = match rest.split_once('#') {
            Some((rest, node)) => (rest, Some(node.parse().map_err(NetworkAddressError::Node)?)),
            None => (rest, None),
        };
        let authority = rest.strip_suffix('/').unwrap_or(rest);
        let authority: Authority = authority.parse().map_err(|_| expected())?;
        let port = authority.port_u16().ok_or_else(expected)?;
        if authority.as_str().contains('@') || authority.host().is_empty() {
            return Err(expected());
        }
        Ok(Self { authority, port, node })
    }
}

impl std::fmt::Display for NetworkAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "https://{}", self.authority)
    }
}

impl NetworkAddress {
    /// The host, without the brackets of an IPv6 address.
    fn host(&self) -> &str {
        self.authority.host().trim_start_matches('[').trim_end_matches(']')
    }
}

impl ApiTransport {
    /// The value of the `Host` header.
    pub(super) fn host(&self) -> &str {
        match self {
            ApiTransport::Socket(_) => "node",
            ApiTransport::Network { at, .. } => at.authority.as_str(),
        }
    }

    /// Connects to the node. Over the network, its identity is verified.
    pub(super) async fn open(&self) -> Result<SendRequest<RequestBody>, ClientError> {
        match self {
            ApiTransport::Socket(socket) => {
                let connected = UnixStream::connect(socket).await;
                let is_service = socket == Path::new(SERVICE_SOCKET);
                let no_node = |why: Error| match why.kind() {
                    ErrorKind::PermissionDenied if is_service => {
                        ClientError::NotInGroup { socket: socket.clone() }
                    }
                    _ => ClientError::NoNode { socket: socket.clone(), why },
                };
                speak(connected.map_err(no_node)?).await
            }
            ApiTransport::Network { at, node, .. } => {
                let away = |why: String| ClientError::NotReached {
                    at: at.to_string(),
                    why,
                    is_there: false,
                };
                let connect = async {
                    let stream = TcpStream::connect((at.host(), at.port)).await;
                    let stream = stream.map_err(|error| away(error.to_string()))?;
                    let config = tls::client(*node).map_err(|error| away(error.to_string()))?;
                    let name = server_name(at.host()).ok_or_else(|| away("no such host".into()))?;
                    let connector = TlsConnector::from(Arc::new(config));
                    connector.connect(name, stream).await.map_err(|error| {
                        let why = tls::why(&error);
                        ClientError::NotReached { at: at.to_string(), why, is_there: true }
                    })
                };
                let stream = timeout(CONNECT_TIMEOUT, connect)
                    .await
                    .map_err(|_| away(format!("no response within {CONNECT_TIMEOUT:?}")))??;
                speak(stream).await
            }
        }
    }
}

/// The server name for the handshake. It is not verified: the node's key is.
fn server_name(host: &str) -> Option<ServerName<'static>> {
    match host.parse::<IpAddr>() {
        Ok(address) => Some(ServerName::IpAddress(address.into())),
        Err(_) => ServerName::try_from(host.to_owned()).ok(),
    }
}

async fn speak<S>(stream: S) -> Result<SendRequest<RequestBody>, ClientError>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (sender, connection) =
        handshake(TokioIo::new(stream)).await.map_err(ClientError::broken)?;
    tokio::spawn(connection);
    Ok(sender)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_names_a_host_a_port_and_perhaps_the_node_there() {
        let node = NodeId::from_bytes([7; 32]);
        let read = |text: &str| text.parse::<NetworkAddress>();
        let named = read(&format!("https://node.example:4748#{node}")).unwrap();
        assert_eq!((named.host(), named.port, named.node), ("node.example", 4748, Some(node)));
        assert_eq!(named.to_string(), "https://node.example:4748");
        let v6 = read("https://[2001:db8::1]:4748/").unwrap();
        assert_eq!((v6.host(), v6.port, v6.node), ("2001:db8::1", 4748, None));
        for bad in [
            "node.example:4748",
            "http://node.example:4748",
            "https://node.example",
            "https://node.example:4748/v1",
            "https://a@node.example:4748",
            "https://node.example:4748#12D3",
            "https://:4748",
            "",
        ] {
            let error = read(bad).unwrap_err();
            assert!(!error.to_string().is_empty(), "{bad}");
        }
    }
}
