//! Maps the client's errors to the error codes of `wasi:http`.

use std::error::Error;
use std::io::{self, ErrorKind};

use wattle_runtime::{BodyError, HttpOutError};

/// The error code for a request that got no response.
pub(super) fn of_request(error: &hyper_util::client::legacy::Error) -> HttpOutError {
    known(error).unwrap_or_else(|| {
        if error.is_connect() {
            HttpOutError::Unavailable
        } else {
            HttpOutError::Internal(error.to_string())
        }
    })
}

/// The error for a response body that was interrupted.
pub(super) fn of_body(error: &hyper::Error) -> BodyError {
    match known(error) {
        Some(HttpOutError::Terminated) => BodyError(HttpOutError::Incomplete),
        Some(error) => BodyError(error),
        None => BodyError::new(error.to_string()),
    }
}

/// The code for an error or one of its causes.
fn known(error: &(dyn Error + 'static)) -> Option<HttpOutError> {
    std::iter::successors(Some(error), |&error| error.source()).find_map(|error| {
        if let Some(io) = error.downcast_ref::<io::Error>() {
            return of_socket(io);
        }
        if let Some(tls) = error.downcast_ref::<rustls::Error>() {
            return Some(of_tls(tls));
        }
        if let Some(hyper) = error.downcast_ref::<hyper::Error>() {
            if hyper.is_parse() {
                return Some(HttpOutError::Protocol);
            }
            if hyper.is_incomplete_message() || hyper.is_canceled() {
                return Some(HttpOutError::Terminated);
            }
        }
        // hyper-util does not export the type of a failed DNS lookup, so match its text.
        error
            .to_string()
            .contains("dns error")
            .then(|| HttpOutError::Dns(error.source().unwrap_or(error).to_string()))
    })
}

fn of_socket(error: &io::Error) -> Option<HttpOutError> {
    // An I/O error may wrap another error, which `source` skips.
    if let Some(inner) = error.get_ref() {
        if let Some(tls) = inner.downcast_ref::<rustls::Error>() {
            return Some(of_tls(tls));
        }
        if let Some(found) = inner.downcast_ref::<io::Error>().and_then(of_socket) {
            return Some(found);
        }
    }
    match error.kind() {
        ErrorKind::ConnectionRefused => Some(HttpOutError::Refused),
        ErrorKind::TimedOut => Some(HttpOutError::ConnectTimeout),
        ErrorKind::ConnectionReset | ErrorKind::BrokenPipe | ErrorKind::UnexpectedEof => {
            Some(HttpOutError::Terminated)
        }
        _ => None,
    }
}

fn of_tls(error: &rustls::Error) -> HttpOutError {
    match error {
        rustls::Error::InvalidCertificate(_) => HttpOutError::Certificate,
        _ => HttpOutError::Tls,
    }
}
