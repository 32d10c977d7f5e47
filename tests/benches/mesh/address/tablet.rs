//! A client that keeps trying a site's URL.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{interval, timeout};
use tokio_rustls::TlsConnector;
use wattle_tests::network::Place;

use super::ADDRESS;

/// Interval between two requests. Each has its own connection, so that none waits for TCP to repeat a packet.
const INTERVAL: Duration = Duration::from_millis(50);

const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nhost: shop\r\nconnection: close\r\n\r\n";
const SUCCESS: &[u8; 12] = b"HTTP/1.1 200";

/// A device in the site's network, which trusts one certificate.
pub(super) struct Tablet {
    place: Place,
    tls: TlsConnector,
}

impl Tablet {
    pub(super) fn new(place: Place, trusted: &Path) -> Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(trusted)?)?;
        let provider = Arc::new(wattle_mesh_net::ring_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Self { place, tls: Arc::new(config).into() })
    }

    /// Sends requests until one succeeds; `None` if none does within `limit`.
    pub(super) async fn until_served(&self, limit: Duration) -> Option<()> {
        let mut ticks = interval(INTERVAL);
        let mut requests = FuturesUnordered::new();
        let trying = async {
            loop {
                tokio::select! {
                    _ = ticks.tick() => requests.push(self.request()),
                    Some(outcome) = requests.next() => if outcome.is_ok() { return },
                }
            }
        };
        timeout(limit, trying).await.ok()
    }

    async fn request(&self) -> Result<()> {
        let stream = self.place.tcp_socket().connect((ADDRESS, 443).into()).await?;
        stream.set_nodelay(true)?;
        let mut stream = self.tls.connect(ServerName::from(ADDRESS), stream).await?;
        stream.write_all(REQUEST).await?;

        let mut status = [0; SUCCESS.len()];
        stream.read_exact(&mut status).await?;
        ensure!(status == *SUCCESS, "it answered {}", String::from_utf8_lossy(&status));
        Ok(())
    }
}
