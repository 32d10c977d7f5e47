//! quinn's endpoint and transport configuration.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use libp2p::identity::Keypair;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{
    ClientConfig, Endpoint, EndpointConfig, MtuDiscoveryConfig, ServerConfig, TransportConfig,
    VarInt,
};
use ring::hmac;

use super::runtime::EndpointRuntime;
use super::socket;
use crate::config::Timing;
use crate::tls::{self, Cipher};

/// Maximum number of streams that a peer may open per connection: control, calls, artifacts, and
/// libp2p's own short-lived streams.
const MAX_STREAMS: u32 = 64;

/// Bytes in flight on one stream. Also the most that a peer can make a node buffer before it is
/// admitted: it has one stream until then.
const STREAM_WINDOW: u32 = 4 * 1024 * 1024;

/// Bytes in flight on one connection.
const CONNECTION_WINDOW: u32 = 8 * 1024 * 1024;

/// Maximum datagram size on routes with jumbo frames, and between nodes of one machine. quinn
/// passes ten datagrams to the kernel at once, which accepts at most 64 KiB in total.
const LARGE_DATAGRAM_BYTES: u16 = 6_500;

/// Interval between searches for a larger MTU. On a path with a small one, each search wastes about 10 kB.
const MTU_SEARCH_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// The QUIC settings of one node.
pub(super) struct Settings {
    endpoint: EndpointConfig,
    usual: Sides,
    /// Datagrams start at the usual size, and grow as far as MTU probes succeed.
    large_datagrams: Sides,
    pub(super) handshake_timeout: Duration,
}

/// The configurations for outbound and inbound connections.
pub(super) struct Sides {
    pub(super) client: ClientConfig,
    pub(super) server: Arc<ServerConfig>,
}

impl Settings {
    pub(super) fn new(keypair: &Keypair, timing: &Timing) -> io::Result<Self> {
        let (client, server) = tls::configs(keypair, Cipher::of_this_machine())?;
        let client = QuicClientConfig::try_from(client).map_err(io::Error::other)?;
        let server = QuicServerConfig::try_from(server).map_err(io::Error::other)?;
        let client = ClientConfig::new(Arc::new(client));
        let mut server = ServerConfig::with_crypto(Arc::new(server));
        // libp2p identifies a connection by a single address.
        server.migration(false);
        // A client keeps these tokens by server name, which all nodes share. quinn warns of those that return out of order.
        server.validation_token.sent(0);
        let sides = |discovery| {
            let (mut client, mut server) = (client.clone(), server.clone());
            let transport = Arc::new(transport(discovery));
            client.transport_config(transport.clone());
            server.transport_config(transport);
            Sides { client, server: Arc::new(server) }
        };
        let mut further = MtuDiscoveryConfig::default();
        further.upper_bound(LARGE_DATAGRAM_BYTES);
        Ok(Self {
            endpoint: endpoint(keypair)?,
            usual: sides(MtuDiscoveryConfig::default()),
            large_datagrams: sides(further),
            handshake_timeout: timing.first_response(),
        })
    }

    /// An endpoint at `address`, which accepts connections if it `listens`.
    pub(super) fn bind(&self, address: SocketAddr, listens: bool) -> io::Result<Endpoint> {
        let server = listens.then(|| ServerConfig::clone(&self.usual.server));
        let runtime = Arc::new(EndpointRuntime::default());
        Endpoint::new(self.endpoint.clone(), server, socket::bind(address)?, runtime)
    }

    /// The configurations for a connection with `remote`.
    pub(super) fn with(&self, remote: SocketAddr) -> &Sides {
        match socket::route_mtu(remote) {
            Ok(mtu) if mtu > u32::from(LARGE_DATAGRAM_BYTES) => &self.large_datagrams,
            _ => &self.usual,
        }
    }
}

fn transport(mut discovery: MtuDiscoveryConfig) -> TransportConfig {
    discovery.interval(MTU_SEARCH_INTERVAL);
    let idle_millis = u32::try_from(Timing::QUIC_IDLE_TIMEOUT.as_millis()).unwrap_or(u32::MAX);
    let mut transport = TransportConfig::default();
    transport
        .max_concurrent_bidi_streams(MAX_STREAMS.into())
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .datagram_receive_buffer_size(None)
        .stream_receive_window(STREAM_WINDOW.into())
        .receive_window(CONNECTION_WINDOW.into())
        .max_idle_timeout(Some(VarInt::from_u32(idle_millis).into()))
        .allow_spin(false)
        .mtu_discovery_config(Some(discovery));
    transport
}

fn endpoint(keypair: &Keypair) -> io::Result<EndpointConfig> {
    // Derived as in libp2p and stable across restarts, so that a node can reset the connections of
    // its previous run.
    let secret = keypair.derive_secret(b"libp2p quic stateless reset key");
    let secret = secret.ok_or_else(|| io::Error::other("no secret can be derived from the key"))?;
    let mut endpoint = EndpointConfig::new(Arc::new(hmac::Key::new(hmac::HMAC_SHA256, &secret)));
    endpoint.supported_versions(vec![1]);
    endpoint.max_udp_payload_size(LARGE_DATAGRAM_BYTES).map_err(io::Error::other)?;
    Ok(endpoint)
}
