//! The forwarding headers that identify the client of a request, for a client that is not behind a proxy. Only the
//! client's address is sent between nodes, since the headers are longer than the rest of most requests.

use std::borrow::Cow;
use std::cell::RefCell;

use http::header::{FORWARDED, HOST};
use http::{HeaderMap, HeaderName, HeaderValue};
use wattle_contracts::http::DirectClient;

/// The addresses of the client and of all proxies but the last.
pub const FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
/// The host that the client requested.
pub const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
/// The scheme that the client used: `http` or `https`.
pub const PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");

thread_local! {
    /// The values for the last request on this thread. The next request usually needs the same ones.
    static LAST: RefCell<Option<CachedValues>> = const { RefCell::new(None) };
}

/// The cached header values for one client and host.
struct CachedValues {
    client: DirectClient,
    host: Option<HeaderValue>,
    forwarded: Option<HeaderValue>,
    address: Option<HeaderValue>,
}

impl CachedValues {
    fn new(client: DirectClient, host: Option<HeaderValue>) -> Self {
        let forwarded = forwarded(client, host.as_ref());
        let address = client.address.to_string().try_into().ok();
        Self { client, host, forwarded, address }
    }
}

/// Sets the forwarding headers of a request from `client`.
pub(crate) fn set(headers: &mut HeaderMap, client: DirectClient) {
    // Inserting the headers one by one would grow the map twice.
    headers.reserve(4);
    LAST.with_borrow_mut(|last| {
        let host = headers.get(HOST);
        let is_same_client =
            |cached: &CachedValues| cached.client == client && cached.host.as_ref() == host;
        let cached = match last.take().filter(is_same_client) {
            Some(cached) => cached,
            None => CachedValues::new(client, host.cloned()),
        };
        let cached = last.insert(cached);
        put(headers, FORWARDED, cached.forwarded.clone());
        put(headers, FOR, cached.address.clone());
        put(headers, FORWARDED_HOST, cached.host.clone());
    });
    put(headers, PROTO, Some(HeaderValue::from_static(scheme(client))));
}

/// The value of `forwarded` for a request to `host` (RFC 7239).
fn forwarded(client: DirectClient, host: Option<&HeaderValue>) -> Option<HeaderValue> {
    let mut element = format!("for={}", quoted(&client.address.to_string()));
    if let Some(host) = host.and_then(|host| host.to_str().ok()) {
        element.extend([";host=", &quoted(host)]);
    }
    element.extend([";proto=", scheme(client)]);
    element.try_into().ok()
}

fn scheme(client: DirectClient) -> &'static str {
    if client.is_https { "https" } else { "http" }
}

/// Sets the header `name` to `value`, or removes it if there is none.
pub fn put(headers: &mut HeaderMap, name: HeaderName, value: Option<HeaderValue>) {
    match value {
        Some(value) => _ = headers.insert(name, value),
        None => _ = headers.remove(name),
    }
}

/// Formats a value for `forwarded`. An IPv6 address, or an address with a port, is quoted.
pub fn quoted(text: &str) -> Cow<'_, str> {
    let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    if text.bytes().all(is_token) {
        return text.into();
    }
    // Skip the parsing for a single colon: that is a port, which is common during development.
    let is_ipv6 = text.bytes().filter(|byte| *byte == b':').count() > 1
        && text.parse::<std::net::Ipv6Addr>().is_ok();
    if is_ipv6 {
        format!("\"[{text}]\"").into()
    } else {
        format!("\"{}\"", text.replace(['"', '\\'], "")).into()
    }
}
