//! Timeouts and errors of HTTP requests to hosts outside the mesh.

use std::time::Duration;

use wasmtime_wasi_http::Error as WasiHttpError;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::http::HttpFailure;

/// The timeouts that a component set with `wasi:http/types.request-options`. `None` uses the node's default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HttpTimeouts {
    /// Timeout for connecting.
    pub connect: Option<Duration>,
    /// Timeout from connecting until the first byte of the response.
    pub first_byte: Option<Duration>,
    /// Timeout between two chunks of the response body.
    pub between_bytes: Option<Duration>,
}

/// Why an outgoing HTTP request got no response, or not all of it; the component sees the `wasi:http`
/// error code of the same name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HttpOutError {
    /// A rule of the mesh refuses the request (`HTTP-request-denied`).
    #[error("the request is not allowed")]
    Denied,
    /// The name can't be resolved (`DNS-error`).
    #[error("the name can't be resolved: {0}")]
    Dns(String),
    /// No link or address leads there (`destination-not-found`).
    #[error("there is nothing at this destination")]
    NotFound,
    /// It is known, and can't be reached now (`destination-unavailable`).
    #[error("the destination can't be reached now")]
    Unavailable,
    /// It refused the connection (`connection-refused`).
    #[error("the connection was refused")]
    Refused,
    /// It closed the connection (`connection-terminated`).
    #[error("the connection was closed")]
    Terminated,
    /// It took too long to connect (`connection-timeout`).
    #[error("connecting took too long")]
    ConnectTimeout,
    /// It took too long to answer (`HTTP-response-timeout`).
    #[error("the response took too long")]
    ResponseTimeout,
    /// It stopped in the middle of its response (`connection-read-timeout`).
    #[error("the response stopped for too long")]
    ReadTimeout,
    /// It closed the connection in the middle of its response (`HTTP-response-incomplete`).
    #[error("the response is incomplete")]
    Incomplete,
    /// A queue on the way is full (`connection-limit-reached`).
    #[error("too many requests are on the way")]
    Overloaded,
    /// Transport security failed (`TLS-protocol-error`).
    #[error("transport security failed")]
    Tls,
    /// This node does not trust its certificate (`TLS-certificate-error`).
    #[error("its certificate is not trusted")]
    Certificate,
    /// The request is in a loop (`loop-detected`).
    #[error("the request goes round in circles")]
    Loop,
    /// The response is not HTTP (`HTTP-protocol-error`).
    #[error("the response is not valid HTTP")]
    Protocol,
    /// Anything else (`internal-error`).
    #[error("{0}")]
    Internal(String),
}

/// The variants without a payload.
const PLAIN: [HttpOutError; 14] = [
    HttpOutError::Denied,
    HttpOutError::NotFound,
    HttpOutError::Unavailable,
    HttpOutError::Refused,
    HttpOutError::Terminated,
    HttpOutError::ConnectTimeout,
    HttpOutError::ResponseTimeout,
    HttpOutError::ReadTimeout,
    HttpOutError::Incomplete,
    HttpOutError::Overloaded,
    HttpOutError::Tls,
    HttpOutError::Certificate,
    HttpOutError::Loop,
    HttpOutError::Protocol,
];

impl HttpOutError {
    /// The name of the error code in `wasi:http`.
    fn code(&self) -> &'static str {
        match self {
            Self::Denied => "HTTP-request-denied",
            Self::Dns(_) => "DNS-error",
            Self::NotFound => "destination-not-found",
            Self::Unavailable => "destination-unavailable",
            Self::Refused => "connection-refused",
            Self::Terminated => "connection-terminated",
            Self::ConnectTimeout => "connection-timeout",
            Self::ResponseTimeout => "HTTP-response-timeout",
            Self::ReadTimeout => "connection-read-timeout",
            Self::Incomplete => "HTTP-response-incomplete",
            Self::Overloaded => "connection-limit-reached",
            Self::Tls => "TLS-protocol-error",
            Self::Certificate => "TLS-certificate-error",
            Self::Loop => "loop-detected",
            Self::Protocol => "HTTP-protocol-error",
            Self::Internal(_) => "internal-error",
        }
    }
}

impl From<HttpOutError> for HttpFailure {
    fn from(error: HttpOutError) -> Self {
        let code = error.code().into();
        let detail = match error {
            HttpOutError::Dns(detail) | HttpOutError::Internal(detail) => detail,
            _ => String::new(),
        };
        Self { code, detail }
    }
}

impl From<HttpFailure> for HttpOutError {
    fn from(failure: HttpFailure) -> Self {
        let HttpFailure { code, detail } = failure;
        match code.as_str() {
            "DNS-error" => Self::Dns(detail),
            "internal-error" => Self::Internal(detail),
            _ => {
                let plain = PLAIN.into_iter().find(|error| error.code() == code);
                plain.unwrap_or_else(|| Self::Internal(format!("{code} {detail}")))
            }
        }
    }
}

impl From<HttpOutError> for WasiHttpError {
    fn from(error: HttpOutError) -> Self {
        match error {
            HttpOutError::Denied => Self::HttpRequestDenied,
            HttpOutError::Dns(rcode) => Self::DnsError { rcode: Some(rcode), info_code: None },
            HttpOutError::NotFound => Self::DestinationNotFound,
            HttpOutError::Unavailable => Self::DestinationUnavailable,
            HttpOutError::Refused => Self::ConnectionRefused,
            HttpOutError::Terminated => Self::ConnectionTerminated,
            HttpOutError::ConnectTimeout => Self::ConnectionTimeout,
            HttpOutError::ResponseTimeout => Self::HttpResponseTimeout,
            HttpOutError::ReadTimeout => Self::ConnectionReadTimeout,
            HttpOutError::Incomplete => Self::HttpResponseIncomplete,
            HttpOutError::Overloaded => Self::ConnectionLimitReached,
            HttpOutError::Tls => Self::TlsProtocolError,
            HttpOutError::Certificate => Self::TlsCertificateError,
            HttpOutError::Loop => Self::LoopDetected,
            HttpOutError::Protocol => Self::HttpProtocolError,
            HttpOutError::Internal(message) => Self::InternalError(Some(message)),
        }
    }
}

impl From<CallError> for HttpOutError {
    fn from(error: CallError) -> Self {
        match error.kind {
            ErrorKind::NotLinked => Self::NotFound,
            ErrorKind::NotAllowed => Self::Denied,
            ErrorKind::Unreachable => Self::Unavailable,
            ErrorKind::Overloaded => Self::Overloaded,
            ErrorKind::Deadline => Self::ResponseTimeout,
            ErrorKind::Trapped | ErrorKind::Cancelled | ErrorKind::Internal => {
                Self::Internal(error.to_string())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use wattle_contracts::wire::reasons::{http_failure_text, parse_http_failure};

    use super::*;

    #[test]
    fn a_failure_round_trips_as_a_code_and_as_the_text_of_version_0_1() {
        let known = [HttpOutError::Dns("no".into()), HttpOutError::Internal("odd".into())];
        for error in PLAIN.into_iter().chain(known) {
            let text = http_failure_text(error.clone().into());
            assert_eq!(HttpOutError::from(parse_http_failure(&text)), error);
            assert_eq!(HttpOutError::from(HttpFailure::from(error.clone())), error);
        }
        let later = HttpFailure { code: "later".into(), detail: "x".into() };
        assert_eq!(HttpOutError::from(later), HttpOutError::Internal("later x".into()));
    }
}
