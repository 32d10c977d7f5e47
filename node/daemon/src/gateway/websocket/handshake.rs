//! The opening handshake of a WebSocket (RFC 6455, section 4.2).

use base64::prelude::{BASE64_STANDARD, Engine as _};
use http::header::{
    CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL,
    SEC_WEBSOCKET_VERSION, UPGRADE,
};
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Version};
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use wattle_contracts::websocket::WebSocketEventKind;
use wattle_runtime::{HttpBody, http_heads};

use crate::gateway::request::text_response;

const VERSION: &str = "13";
const KEY_BYTES: usize = 16;

/// An invalid request for a WebSocket.
#[derive(Debug, thiserror::Error)]
pub(super) enum HandshakeError {
    #[error("a WebSocket is opened with a GET request over HTTP/1.1")]
    Method,
    #[error("sec-websocket-version must be {VERSION}")]
    Version,
    #[error("sec-websocket-key must be {KEY_BYTES} bytes in Base64")]
    Key,
}

impl HandshakeError {
    pub(super) fn response(&self) -> Response<HttpBody> {
        let mut response = text_response(StatusCode::BAD_REQUEST, &self.to_string());
        response.headers_mut().insert(SEC_WEBSOCKET_VERSION, HeaderValue::from_static(VERSION));
        response
    }
}

/// Whether a client requests a WebSocket. Other upgrades, such as curl's to HTTP/2, are offers that a server may ignore.
pub(in crate::gateway) fn is_requested(headers: &HeaderMap) -> bool {
    let lists =
        |name, token: &str| tokens(headers, name).any(|one| one.eq_ignore_ascii_case(token));
    lists(UPGRADE, "websocket") && lists(CONNECTION, "upgrade")
}

/// Checks a request, and returns the `sec-websocket-accept` of its response.
pub(super) fn accept_key(request: &Request<()>) -> Result<String, HandshakeError> {
    if request.method() != Method::GET || request.version() != Version::HTTP_11 {
        return Err(HandshakeError::Method);
    }
    if request.headers().get(SEC_WEBSOCKET_VERSION).is_none_or(|version| version != VERSION) {
        return Err(HandshakeError::Version);
    }
    let key = request.headers().get(SEC_WEBSOCKET_KEY).map(HeaderValue::as_bytes);
    let key = key.filter(|key| BASE64_STANDARD.decode(key).is_ok_and(|key| key.len() == KEY_BYTES));
    key.map(derive_accept_key).ok_or(HandshakeError::Key)
}

/// The request as the component gets it.
pub(super) fn event(request: &Request<()>) -> WebSocketEventKind {
    WebSocketEventKind::Open {
        path_with_query: request.uri().path_and_query().map_or("/", PathAndQuery::as_str).into(),
        headers: http_heads::headers_out(request.headers()),
        protocols: tokens(request.headers(), SEC_WEBSOCKET_PROTOCOL).map(Into::into).collect(),
    }
}

/// The response that opens the connection.
pub(super) fn response(key: String, protocol: Option<String>) -> http::Result<Response<HttpBody>> {
    let mut response = Response::builder()
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header(CONNECTION, "Upgrade")
        .header(UPGRADE, "websocket")
        .header(SEC_WEBSOCKET_ACCEPT, key);
    if let Some(protocol) = protocol {
        response = response.header(SEC_WEBSOCKET_PROTOCOL, protocol);
    }
    response.body(HttpBody::empty())
}

/// The elements of a comma-separated header.
fn tokens(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim).filter(|token| !token.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_upgrade_that_connection_names_requests_a_websocket() {
        let requests = |connection, upgrade| {
            let request = Request::get("/").header(CONNECTION, connection).header(UPGRADE, upgrade);
            is_requested(request.headers_ref().unwrap())
        };
        assert!(requests("keep-alive, Upgrade", "WebSocket"));
        assert!(!requests("upgrade", "h2c"));
        assert!(!requests("keep-alive", "websocket"));
    }
}
