//! Describes a request as the component sees it.

use alloc::format;
use alloc::string::String;

use crate::bindings::exports::wasi::http::incoming_handler::IncomingRequest;
use crate::bindings::wasi::http::types::{Method, Scheme};

/// The method, the scheme, the authority, the target and the headers, each on a line.
pub(crate) fn describe(request: &IncomingRequest) -> String {
    let method = match request.method() {
        Method::Get => "GET".into(),
        Method::Head => "HEAD".into(),
        Method::Post => "POST".into(),
        Method::Put => "PUT".into(),
        Method::Other(name) => name,
        other => format!("{other:?}"),
    };
    let scheme = match request.scheme() {
        Some(Scheme::Http) => "http",
        Some(Scheme::Https) => "https",
        _ => "?",
    };
    let authority = request.authority().unwrap_or_default();
    let target = request.path_with_query().unwrap_or_default();
    let mut text = format!("{method} {scheme}://{authority}{target}\n");
    for (name, value) in request.headers().entries() {
        text += &format!("{name}: {}\n", String::from_utf8_lossy(&value));
    }
    text
}
