//! The certificate and private key files of the HTTPS server.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, bail, ensure};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{Error, InconsistentKeys};
use wattle_node_local::input::pem::{self, PemError};
use wattle_node_local::input::read_file;
use wattle_node_local::timestamp;
use x509_parser::prelude::{FromDer as _, X509Certificate};
use zeroize::Zeroizing;

/// Maximum size of a certificate or key file, in bytes.
const MAX_FILE: usize = 1 << 20;

/// A certificate is due for replacement when this much time is left, or a fifth of its lifetime if that is less.
const EXPIRES_SOON: Duration = Duration::from_secs(14 * 24 * 3600);

/// The paths of the certificate and its key. Both are PEM.
#[derive(Debug, Clone)]
pub struct CertificateFiles {
    /// The certificate, followed by its chain.
    pub certificate: PathBuf,
    /// The private key of the first certificate.
    pub key: PathBuf,
}

/// The contents of the files.
#[derive(PartialEq, Eq)]
pub(super) struct Contents {
    certificate: Vec<u8>,
    key: Zeroizing<Vec<u8>>,
}

/// A certificate that can be served.
#[derive(Debug)]
pub(super) struct Certificate {
    pub(super) certified: Arc<CertifiedKey>,
    begins: SystemTime,
    ends: SystemTime,
}

impl CertificateFiles {
    pub(super) fn read(&self) -> Result<Contents> {
        let certificate = read(&self.certificate).with_context(|| {
            format!("can't read the certificate {}", self.certificate.display())
        })?;
        let key = read(&self.key)
            .with_context(|| format!("can't read the private key {}", self.key.display()))?;
        Ok(Contents { certificate, key: Zeroizing::new(key) })
    }

    /// Parses `contents`, which was read from these files.
    pub(super) fn parse(
        &self,
        contents: &Contents,
        provider: &CryptoProvider,
    ) -> Result<Certificate> {
        let chain = self.chain(&contents.certificate)?;
        let key = self.key(&contents.key)?;
        let (begins, ends) =
            chain.first().map(validity).transpose()?.unwrap_or((UNIX_EPOCH, UNIX_EPOCH));
        let certified = CertifiedKey::from_der(chain, key, provider).map_err(|error| match error {
            Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => anyhow::anyhow!(
                "the private key in {} does not belong to the first certificate in {}",
                self.key.display(),
                self.certificate.display()
            ),
            Error::InvalidCertificate(why) => anyhow::anyhow!(
                "can't use the certificate in {}; it must be X.509 version 3: {why}",
                self.certificate.display()
            ),
            error => anyhow::Error::new(error).context(format!(
                "can't use the private key in {}; it must be RSA (2048 bits or more), ECDSA (P-256, P-384) or Ed25519",
                self.key.display()
            )),
        })?;
        Ok(Certificate { certified: Arc::new(certified), begins, ends })
    }

    fn chain(&self, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>> {
        pem::certificates(pem)
            .with_context(|| format!("there is no certificate in {}", self.certificate.display()))
    }

    fn key(&self, pem: &[u8]) -> Result<PrivateKeyDer<'static>> {
        let path = self.key.display();
        match pem::private_key(pem) {
            Err(PemError::Encrypted) => bail!(
                "the private key in {path} is encrypted; write it without a password: \
                 openssl pkey -in {path} -out PLAIN.key"
            ),
            key => key.with_context(|| format!("there is no private key in {path}")),
        }
    }
}

impl Certificate {
    /// The reason why clients reject the certificate at `now`, or soon will.
    pub(super) fn complaint(&self, now: SystemTime) -> Option<String> {
        let Ok(lifetime) = self.ends.duration_since(self.begins) else {
            return Some("its validity ends before it begins".into());
        };
        let [begins, ends] = [self.begins, self.ends].map(date);
        match self.ends.duration_since(now) {
            Err(_) => Some(format!("it expired on {ends}")),
            Ok(_) if now < self.begins => Some(format!("it is not valid before {begins}")),
            Ok(left) if left < EXPIRES_SOON.min(lifetime / 5) => {
                Some(format!("it expires on {ends}"))
            }
            Ok(_) => None,
        }
    }

    /// Until when it is valid.
    pub(super) fn ends(&self) -> String {
        date(self.ends)
    }
}

/// Reads only regular files: a pipe would yield different data on each read, or none.
fn read(path: &Path) -> Result<Vec<u8>> {
    ensure!(fs::metadata(path)?.is_file(), "it is not a file");
    Ok(read_file(path, MAX_FILE)?)
}

fn validity(certificate: &CertificateDer<'_>) -> Result<(SystemTime, SystemTime)> {
    let (_, parsed) = X509Certificate::from_der(certificate).context("malformed certificate")?;
    let validity = parsed.validity();
    // Dates before 1970 are simply in the past.
    let moment =
        |seconds: i64| UNIX_EPOCH.checked_add(Duration::from_secs(seconds.try_into().unwrap_or(0)));
    let begins = moment(validity.not_before.timestamp());
    let ends = moment(validity.not_after.timestamp());
    begins.zip(ends).context("the certificate's dates are out of range")
}

fn date(moment: SystemTime) -> String {
    let since = moment.duration_since(UNIX_EPOCH).unwrap_or_default();
    timestamp::rfc3339(since.as_millis().try_into().unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests;

#[cfg(test)]
pub(super) mod fixture;
