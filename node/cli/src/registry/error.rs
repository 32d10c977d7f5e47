//! The failures of a server, with advice.

use std::error::Error;
use std::io;

use wattle_contracts::artifact::MAX_ARTIFACT;

use super::access::{CA_VARIABLE, INSECURE_VARIABLE};
use super::transfer::IDLE_TIMEOUT;

/// Maximum number of characters of a server's text in an error.
const MAX_QUOTED: usize = 300;

#[derive(Debug, thiserror::Error)]
pub(super) enum RegistryError {
    #[error("the connection failed: {0}; check the address, the network and $HTTPS_PROXY")]
    Connection(String),
    #[error("the server sent nothing for {} s; try again later", IDLE_TIMEOUT.as_secs())]
    Idle,
    #[error(
        "the server's certificate is not trusted ({0}); it must be valid for this host and issued by a \
         separate CA, whose file you can name in ${CA_VARIABLE}"
    )]
    Certificate(String),
    #[error(
        "the server does not use TLS; list a registry with plain HTTP in ${INSECURE_VARIABLE}, as HOST:PORT"
    )]
    NoTls,
    #[error("access is denied; check the repository's name, and log in: docker login {0}")]
    Denied(String),
    #[error("the registry does not have it; check the repository and the tag or digest")]
    NotFound,
    #[error(
        "the server sent content with the digest {actual} instead of {expected}, so it was discarded; \
         check the digest with the publisher"
    )]
    Digest { expected: String, actual: String },
    #[error("the file is larger than the limit of {} MiB", MAX_ARTIFACT >> 20)]
    TooLarge,
    #[error("the server sent more than the {0} bytes that it announced, so they were discarded")]
    Excess(u64),
    #[error("the server's response is too large for an OCI registry; check the address")]
    ResponseTooLarge,
    #[error("{server} is unavailable ({said}); try again later")]
    Unavailable { server: String, said: String },
    #[error("{server} refused the request: {said}")]
    Refused { server: String, said: String },
}

impl RegistryError {
    /// Classifies the error of a request or body by its causes.
    pub(super) fn of_transport(error: &(dyn Error + 'static)) -> Self {
        if error.downcast_ref().is_some_and(reqwest::Error::is_timeout) {
            return Self::Idle;
        }
        match error.downcast_ref() {
            Some(rustls::Error::InvalidCertificate(why)) => {
                return Self::Certificate(why.to_string());
            }
            Some(rustls::Error::InvalidMessage(_)) => return Self::NoTls,
            _ => {}
        }
        // The `source` of an I/O error skips the error that it wraps.
        match (error.downcast_ref().and_then(io::Error::get_ref), error.source()) {
            (Some(wrapped), _) => Self::of_transport(wrapped),
            (None, Some(cause)) => Self::of_transport(cause),
            (None, None) => Self::Connection(quoted(&error.to_string())),
        }
    }
}

/// The start of a server's text, on one line.
pub(super) fn quoted(text: &str) -> String {
    text.trim().chars().take(MAX_QUOTED).map(|c| if c.is_control() { ' ' } else { c }).collect()
}
