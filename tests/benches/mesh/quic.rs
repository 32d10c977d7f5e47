//! Two processes that are connected by plain quinn.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use quinn::rustls::RootCertStore;
use quinn::rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use quinn::{ClientConfig, Connection, Endpoint, ServerConfig, TransportConfig};

use crate::helper;

const NAME: &str = "localhost";

/// Keeps the connection open during the other baselines' turns, which may exceed quinn's idle timeout.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// Connects to the server that printed `said`. The endpoint must outlive the connection.
pub(crate) async fn connect(said: &str) -> Result<(Connection, Endpoint)> {
    let (port, certificate) = said.split_once(' ').context("the server said nothing")?;
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from(hex::decode(certificate)?))?;
    let mut endpoint = Endpoint::client((Ipv4Addr::LOCALHOST, 0).into())?;
    let mut config = ClientConfig::with_root_certificates(Arc::new(roots))?;
    let mut transport = TransportConfig::default();
    transport.keep_alive_interval(Some(KEEP_ALIVE_INTERVAL));
    config.transport_config(Arc::new(transport));
    endpoint.set_default_client_config(config);
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port.parse()?));
    let connection = endpoint.connect(address, NAME)?.await?;
    Ok((connection, endpoint))
}

/// The server's process: prints its address, and accepts the first connection.
pub(crate) async fn accept() -> Result<(Connection, Endpoint)> {
    let made = rcgen::generate_simple_self_signed(vec![NAME.into()])?;
    let certificate = made.cert.der().clone();
    let key = PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
    let config = ServerConfig::with_single_cert(vec![certificate.clone()], key.into())?;
    let endpoint = Endpoint::server(config, (Ipv4Addr::LOCALHOST, 0).into())?;
    helper::ready(&format!("{} {}", endpoint.local_addr()?.port(), hex::encode(&certificate)))?;
    let connection = endpoint.accept().await.context("nobody came")?.await?;
    Ok((connection, endpoint))
}
