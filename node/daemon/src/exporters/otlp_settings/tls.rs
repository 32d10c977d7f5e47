//! TLS to a collector, from the files that `OTEL_EXPORTER_OTLP_*` variables name.

use std::io;
use std::path::Path;
use std::sync::Arc;

use rustls::{ClientConfig, RootCertStore};
use wattle_node_local::input::credential_file;
use wattle_node_local::input::pem::{self, PemError};
use wattle_node_providers::backends::authorities;

use super::resolve::Variable;

/// Variables with the paths of PEM files.
#[derive(Default)]
pub(super) struct TlsFiles<'v> {
    pub(super) authority: Option<Variable<'v>>,
    pub(super) certificate: Option<Variable<'v>>,
    pub(super) key: Option<Variable<'v>>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum TlsFileError {
    #[error("can't read the file that {0} names: {1}")]
    Unreadable(String, io::Error),
    #[error("can't use the file that {0} names: {1}")]
    Invalid(String, PemError),
    #[error("{0} is set alone, but a client certificate and its key are both needed")]
    Incomplete(String),
    #[error("the certificates or the key can't be used: {0}")]
    Rejected(#[from] rustls::Error),
}

impl TlsFiles<'_> {
    /// Builds the client configuration. The machine's authorities are only read if the URL `is_encrypted`.
    pub(super) fn load(&self, is_encrypted: bool) -> Result<ClientConfig, TlsFileError> {
        let mut roots = RootCertStore::empty();
        if let Some(authority) = self.authority {
            read(authority, pem::certificates)?.into_iter().try_for_each(|one| roots.add(one))?;
        } else if is_encrypted {
            roots = authorities::of_this_machine();
        }
        let provider = Arc::new(wattle_mesh_net::ring_provider());
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots);
        match (self.certificate, self.key) {
            (Some(chain), Some(key)) => {
                let (chain, key) = (read(chain, pem::certificates)?, read(key, pem::private_key)?);
                Ok(builder.with_client_auth_cert(chain, key)?)
            }
            (Some(one), None) | (None, Some(one)) => Err(TlsFileError::Incomplete(one.name.into())),
            (None, None) => Ok(builder.with_no_client_auth()),
        }
    }
}

fn read<T>(file: Variable<'_>, parse: fn(&[u8]) -> Result<T, PemError>) -> Result<T, TlsFileError> {
    let text = credential_file(Path::new(file.value))
        .map_err(|error| TlsFileError::Unreadable(file.name.into(), error))?;
    parse(text.as_bytes()).map_err(|error| TlsFileError::Invalid(file.name.into(), error))
}
