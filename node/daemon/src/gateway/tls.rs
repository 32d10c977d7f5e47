//! TLS for clients of the gateway, with a certificate that is replaced while the node runs.

use std::io;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result};
use rustls::ServerConfig;
use rustls::crypto::CryptoProvider;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::certificate::{Certificate, CertificateFiles, Contents};
use super::socket::Socket;

/// Interval at which the files are reloaded. Modification times are not enough: a symlink to their folder may change.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// The interval between two warnings that a certificate expires.
const REMINDER_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// Accepts TLS connections from clients.
#[derive(Clone)]
pub(super) struct Tls(TlsAcceptor);

/// Replaces the certificate when its files change.
pub(super) struct Renewal {
    files: CertificateFiles,
    provider: Arc<CryptoProvider>,
    served: Arc<Served>,
    contents: Contents,
    certificate: Certificate,
    /// The reason why the current files can't be served, and the number of times it was seen.
    failure: Option<(String, u32)>,
    reminded: Option<Instant>,
}

/// The certificate that clients are shown.
#[derive(Debug, Default)]
pub(super) struct Served(RwLock<Option<Arc<CertifiedKey>>>);

impl Tls {
    /// Shows clients whichever certificate `served` has. Without one, their handshakes fail.
    pub(super) fn new(served: Arc<Served>) -> Result<Self, rustls::Error> {
        // Browsers begin with the post-quantum key exchange. Without it, rustls would ask them to start over with P-384.
        let mut config =
            ServerConfig::builder_with_provider(Arc::new(wattle_mesh_net::crypto_provider()))
                .with_safe_default_protocol_versions()?
                .with_no_client_auth()
                .with_cert_resolver(served);
        config.alpn_protocols = [&b"h2"[..], b"http/1.1"].map(Vec::from).into();
        Ok(Self(TlsAcceptor::from(Arc::new(config))))
    }

    /// Reads the certificate, which must be usable now.
    pub(super) fn load(files: CertificateFiles) -> Result<(Self, Renewal)> {
        let provider = Arc::new(wattle_mesh_net::ring_provider());
        let contents = files.read()?;
        let certificate = files.parse(&contents, &provider)?;
        let served = Arc::<Served>::default();
        served.replace(Arc::clone(&certificate.certified));
        let tls = Self::new(Arc::clone(&served)).context("TLS can't be set up")?;
        let renewal = Renewal {
            files,
            provider,
            served,
            contents,
            certificate,
            failure: None,
            reminded: None,
        };
        Ok((tls, renewal))
    }

    pub(super) async fn accept(&self, socket: Socket) -> io::Result<TlsStream<Socket>> {
        self.0.accept(socket).await
    }
}

impl Renewal {
    /// Follows the files for as long as it is polled.
    pub(super) async fn run(mut self) {
        loop {
            self.remind();
            tokio::time::sleep(RELOAD_INTERVAL).await;
            let files = self.files.clone();
            // A panic there comes from the file system, and the next attempt may succeed.
            let Ok(seen) = tokio::task::spawn_blocking(move || files.read()).await else {
                continue;
            };
            if let Some(warning) = self.reload(seen) {
                let certificate = self.files.certificate.display();
                tracing::warn!(
                    %certificate,
                    "the new HTTPS certificate can't be used, and the previous one is still \
                     served: {warning}"
                );
            }
        }
    }

    /// Installs the certificate that was `seen` in the files, if it is usable. Returns a warning, if any.
    fn reload(&mut self, seen: Result<Contents>) -> Option<String> {
        let parsed = match seen {
            Ok(contents) if contents == self.contents => {
                self.failure = None;
                return None;
            }
            Ok(contents) => {
                self.files.parse(&contents, &self.provider).map(|parsed| (contents, parsed))
            }
            Err(error) => Err(error),
        };
        match parsed {
            Ok((contents, certificate)) => {
                self.served.replace(Arc::clone(&certificate.certified));
                tracing::info!(valid_until = certificate.ends(), "serving a new HTTPS certificate");
                (self.contents, self.certificate) = (contents, certificate);
                (self.failure, self.reminded) = (None, None);
                None
            }
            Err(error) => {
                let why = format!("{error:#}");
                let seen = match self.failure.take() {
                    Some((former, seen)) if former == why => seen.saturating_add(1),
                    _ => 1,
                };
                self.failure = Some((why.clone(), seen));
                // At first one of the two files may just not be replaced yet.
                (seen == 2).then_some(why)
            }
        }
    }

    fn remind(&mut self) {
        let Some(complaint) = self.certificate.complaint(SystemTime::now()) else { return };
        if self.reminded.is_none_or(|reminded| reminded.elapsed() > REMINDER_INTERVAL) {
            self.reminded = Some(Instant::now());
            let certificate = self.files.certificate.display();
            tracing::warn!(%certificate, "the HTTPS certificate needs to be replaced: {complaint}");
        }
    }
}

impl Served {
    pub(super) fn replace(&self, certified: Arc<CertifiedKey>) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = Some(certified);
    }
}

impl ResolvesServerCert for Served {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::super::certificate::fixture::Pair;
    use super::*;

    #[test]
    fn a_new_certificate_is_served_and_a_broken_one_is_reported_once() {
        let folder = tempfile::tempdir().unwrap();
        let [first, second] = [Pair::new("one.example"), Pair::new("two.example")];
        let files = first.write(folder.path());
        let (_, mut renewal) = Tls::load(files.clone()).unwrap();
        let served = Arc::clone(&renewal.served);
        let shown = || served.0.read().unwrap().as_ref().unwrap().cert[0].clone();
        assert_eq!(shown(), first.der);
        assert_eq!(renewal.reload(files.read()), None);

        // One file after the other.
        fs::write(&files.certificate, &second.certificate).unwrap();
        assert_eq!(renewal.reload(files.read()), None);
        fs::write(&files.key, &second.key).unwrap();
        assert_eq!(renewal.reload(files.read()), None);
        assert_eq!(shown(), second.der);

        fs::remove_file(&files.key).unwrap();
        let said: Vec<_> = (0..5).filter_map(|_| renewal.reload(files.read())).collect();
        assert_eq!(said.len(), 1, "{said:?}");
        assert!(said[0].contains("No such file"), "{said:?}");
        fs::write(&files.key, &first.key).unwrap();
        let said: Vec<_> = (0..5).filter_map(|_| renewal.reload(files.read())).collect();
        assert!(said.len() == 1 && said[0].contains("does not belong"), "{said:?}");
        assert_eq!(shown(), second.der);
    }
}
