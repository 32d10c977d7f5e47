//! The TLS settings of all networked backends: a private certificate authority and a client certificate.

use std::sync::Arc;

use rustls::client::WantsClientCert;
use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ConfigBuilder, RootCertStore};
use wattle_node_local::input::pem::{self, PemError};
use wattle_node_providers::backends::{Setting, Settings, authorities};
use wattle_node_providers::error::{InvalidValue, SettingsError};
use x509_parser::parse_x509_certificate;
use x509_parser::x509::X509Version;

pub(super) const AUTHORITY: &str = "authority";
pub(crate) const CERTIFICATE: &str = "certificate";
pub(crate) const KEY: &str = "key";

pub(crate) const SET_AUTHORITY: Setting =
    Setting { name: AUTHORITY, check: |pem| Ok(certificates(AUTHORITY, pem).map(drop)?) };
pub(crate) const SET_CERTIFICATE: Setting =
    Setting { name: CERTIFICATE, check: |pem| Ok(certificates(CERTIFICATE, pem).map(drop)?) };
pub(crate) const SET_KEY: Setting =
    Setting { name: KEY, check: |_| Err(TlsError::KeyInManifest.into()) };

/// Unusable TLS settings.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TlsError {
    #[error("`{setting}` is not a certificate in PEM: {why}")]
    Certificate { setting: &'static str, why: PemError },
    #[error("the secret `{KEY}` is not an unencrypted private key in PEM: {0}")]
    Key(PemError),
    #[error("`{CERTIFICATE}` is set without `{KEY}`: store the key as a secret of the provider")]
    MissingKey,
    #[error("`{KEY}` is set without the `{CERTIFICATE}` that belongs to it")]
    MissingCertificate,
    #[error(
        "everybody in the mesh can read a manifest; store the private key as a secret of the \
         provider: wattle secret put APP/PROVIDER key --file FILE"
    )]
    KeyInManifest,
    #[error("`{0}` is set, but the URL does not use TLS: change the URL, or remove `{0}`")]
    Unused(&'static str),
    #[error("the TLS settings can't be used: {0}")]
    Rejected(#[from] rustls::Error),
}

impl From<TlsError> for InvalidValue {
    fn from(error: TlsError) -> Self {
        Self::malformed(error)
    }
}

impl From<TlsError> for SettingsError {
    fn from(error: TlsError) -> Self {
        Self::Unusable(error.into())
    }
}

/// Builds the client configuration that `settings` describe.
pub(crate) fn tls(settings: &Settings) -> Result<ClientConfig, TlsError> {
    let builder = ClientConfig::builder_with_provider(Arc::new(wattle_mesh_net::ring_provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(trusted_authorities(settings)?);
    with_client_certificate(builder, settings)
}

/// Like [`tls`] if the URL `is_encrypted`. Otherwise, a TLS setting is an error, since nothing would read it.
pub(crate) fn tls_if(
    is_encrypted: bool,
    settings: &Settings,
) -> Result<Option<ClientConfig>, TlsError> {
    if is_encrypted {
        return tls(settings).map(Some);
    }
    let unused =
        [AUTHORITY, CERTIFICATE, KEY].into_iter().find(|name| settings.contains_key(*name));
    unused.map_or(Ok(None), |name| Err(TlsError::Unused(name)))
}

/// The authorities of the setting `authority`, or else those of this machine.
pub(super) fn trusted_authorities(settings: &Settings) -> Result<RootCertStore, TlsError> {
    let Some(pem) = settings.get(AUTHORITY) else { return Ok(authorities::of_this_machine()) };
    let mut authorities = RootCertStore::empty();
    for certificate in certificates(AUTHORITY, pem)? {
        authorities.add(certificate)?;
    }
    Ok(authorities)
}

/// Completes `builder` with the client certificate, if one is set.
pub(super) fn with_client_certificate(
    builder: ConfigBuilder<ClientConfig, WantsClientCert>,
    settings: &Settings,
) -> Result<ClientConfig, TlsError> {
    match (settings.get(CERTIFICATE), settings.get(KEY)) {
        (Some(chain), Some(key)) => {
            let key = pem::private_key(key.as_bytes()).map_err(TlsError::Key)?;
            let chain = certificates(CERTIFICATE, chain)?;
            if !chain.first().is_some_and(is_version_1) {
                return Ok(builder.with_client_auth_cert(chain, key)?);
            }
            // Servers accept version 1, but rustls can't parse it to compare the keys.
            let key = builder.crypto_provider().key_provider.load_private_key(key)?;
            let identity = SingleCertAndKey::from(CertifiedKey::new(chain, key));
            Ok(builder.with_client_cert_resolver(Arc::new(identity)))
        }
        (None, None) => Ok(builder.with_no_client_auth()),
        (Some(_), None) => Err(TlsError::MissingKey),
        (None, Some(_)) => Err(TlsError::MissingCertificate),
    }
}

/// `openssl x509 -req` issues such a certificate if it is given no extensions.
fn is_version_1(certificate: &CertificateDer<'_>) -> bool {
    parse_x509_certificate(certificate).is_ok_and(|(_, parsed)| parsed.version() == X509Version::V1)
}

fn certificates(
    setting: &'static str,
    pem: &str,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    pem::certificates(pem.as_bytes()).map_err(|why| TlsError::Certificate { setting, why })
}

#[cfg(test)]
mod tests {
    use super::*;
    use wattle_tests::authority::TestAuthority;

    fn set(all: &[(&str, &str)]) -> Settings {
        all.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect()
    }

    #[test]
    fn a_client_certificate_needs_its_key() {
        let authority = TestAuthority::new();
        let both = [(CERTIFICATE, &*authority.client.certificate), (KEY, &*authority.client.key)];
        assert!(tls(&set(&both)).unwrap().client_auth_cert_resolver.has_certs());
        assert!(matches!(tls(&set(&both[..1])), Err(TlsError::MissingKey)));
        assert!(matches!(tls(&set(&both[1..])), Err(TlsError::MissingCertificate)));
        let other_key = [both[0], (KEY, &*authority.server.key)];
        assert!(matches!(tls(&set(&other_key)), Err(TlsError::Rejected(_))));
        let why = tls(&set(&[(AUTHORITY, "x")])).unwrap_err().to_string();
        assert!(why.contains("BEGIN CERTIFICATE"), "{why}");
    }

    #[test]
    fn tls_settings_are_refused_without_tls() {
        let settings = set(&TestAuthority::new().settings());
        assert!(tls_if(true, &settings).unwrap().is_some());
        assert!(matches!(tls_if(false, &settings), Err(TlsError::Unused(AUTHORITY))));
        assert!(tls_if(false, &Settings::new()).unwrap().is_none());
    }

    #[tokio::test]
    async fn the_settings_complete_a_mutual_handshake() {
        let authority = TestAuthority::new();
        let accepts = async |settings: &[(&str, &str)]| {
            let (near, far) = tokio::io::duplex(1 << 16);
            let client = tokio_rustls::TlsConnector::from(Arc::new(tls(&set(settings)).unwrap()));
            let connecting = client.connect("localhost".try_into().unwrap(), near);
            let (_client, server) = tokio::join!(connecting, authority.acceptor().accept(far));
            server.is_ok()
        };
        assert!(accepts(&authority.settings()).await);
        assert!(!accepts(&authority.settings()[..1]).await);
        assert!(!accepts(&TestAuthority::new().settings()).await);
    }
}
