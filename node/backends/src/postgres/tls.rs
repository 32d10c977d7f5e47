//! The TLS configuration that results from the URL's parameters and the provider's settings.

use std::sync::Arc;

use rustls::ClientConfig;
use rustls::version::{TLS12, TLS13};
use tokio_rustls::TlsConnector;
use wattle_node_providers::backends::Settings;

use super::address::{Security, SslMode};
use super::certificate::Verifier;
use crate::tls::{
    AUTHORITY, CERTIFICATE, KEY, TlsError, tls_if, trusted_authorities, with_client_certificate,
};

/// The ALPN name, which a server requires with `sslnegotiation=direct`.
const PROTOCOL: &[u8] = b"postgresql";

/// Unusable TLS parameters or settings.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SetupError {
    #[error(transparent)]
    Settings(#[from] TlsError),
    #[error("both `sslrootcert=system` and the setting `{AUTHORITY}` are given: remove one")]
    TwoAuthorities,
}

/// The TLS configuration of one provider.
pub(crate) struct Tls {
    pub(crate) mode: SslMode,
    pub(super) connector: TlsConnector,
}

impl Tls {
    pub(crate) fn new(security: &Security, settings: &Settings) -> Result<Self, SetupError> {
        let has_settings =
            [AUTHORITY, CERTIFICATE, KEY].iter().any(|name| settings.contains_key(*name));
        // The settings imply a full check, as on every other backend.
        let is_strict = security.trusts_system || has_settings;
        let mode =
            security.mode.unwrap_or(if is_strict { SslMode::VerifyFull } else { SslMode::Prefer });
        if mode == SslMode::Disable {
            tls_if(false, settings)?;
        }
        if security.trusts_system && settings.contains_key(AUTHORITY) {
            return Err(SetupError::TwoAuthorities);
        }
        // As in libpq, a named authority is checked in every mode.
        let is_checked = mode >= SslMode::VerifyCa || settings.contains_key(AUTHORITY);
        let provider = Arc::new(wattle_mesh_net::ring_provider());
        let verifier = Verifier {
            authorities: is_checked.then(|| trusted_authorities(settings)).transpose()?,
            checks_name: mode == SslMode::VerifyFull,
            algorithms: provider.signature_verification_algorithms,
        };
        let versions = [(security.allows_tls13, &TLS13), (security.allows_tls12, &TLS12)];
        let versions: Vec<_> =
            versions.into_iter().filter_map(|(is_on, version)| is_on.then_some(version)).collect();
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&versions)
            .map_err(TlsError::from)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = with_client_certificate(builder, settings)?;
        config.alpn_protocols = vec![PROTOCOL.into()];
        config.enable_sni = security.sends_name;
        Ok(Self { mode, connector: Arc::new(config).into() })
    }
}
