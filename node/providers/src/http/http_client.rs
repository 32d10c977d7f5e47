//! `wasi:http/outgoing-handler`: requests of components to hosts outside the mesh.

mod body;
mod failure;
mod http2;
mod ssrf_guard;

use std::error::Error;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, Uri, header};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{HttpConnector, capture_connection};
use hyper_util::rt::TokioExecutor;
use wattle_contracts::record::{Denial, ResolvesToLocalHost, Rule, hosts_allow};
use wattle_runtime::{HttpBody, HttpOutError, HttpTimeouts};

pub use self::ssrf_guard::Resolver;
use super::grpc::is_grpc;
use crate::backends::authorities;

/// Timeout for connecting, unless the component sets a shorter one.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The default timeout for the first byte of a response.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(600);
/// Idle timeout of a pooled connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The hop-by-hop headers. (`trailer` is not one: a proxy may forward the trailers with the body.)
static HOP_BY_HOP: [HeaderName; 8] = [
    header::CONNECTION,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
    header::PROXY_AUTHENTICATE,
    header::PROXY_AUTHORIZATION,
    header::TE,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
];

/// Sends requests out of the mesh. Trusts the certificate authorities that this machine trusts.
pub struct HttpClient {
    http1: Pool,
    /// For gRPC, since `wasi:http` has no way to request a version.
    http2: Pool,
}

type Pool = Client<HttpsConnector<HttpConnector<Resolver>>, HttpBody>;

/// The reason why a request got no response.
#[derive(Debug, PartialEq, Eq)]
pub enum NoResponse {
    /// The destination is not allowed, and the request was not sent.
    NotAllowed(Denial),
    /// The request could not be sent, or the host did not respond.
    Failed(HttpOutError),
}

impl HttpClient {
    /// Creates the client for the outgoing requests of components.
    pub fn new() -> Result<Self> {
        let mut connector = HttpConnector::new_with_resolver(Resolver::new());
        connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
        connector.set_nodelay(true);
        connector.enforce_http(false);
        let authorities = authorities::of_this_machine();
        if authorities.is_empty() {
            tracing::info!("this machine trusts no certificate authority: HTTPS will fail");
        }
        let provider = Arc::new(wattle_mesh_net::ring_provider());
        let tls = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .context("can't set up TLS for outgoing requests")?
            .with_root_certificates(authorities)
            .with_no_client_auth();
        Ok(Self::with(connector, tls, IDLE_TIMEOUT))
    }

    /// A client with a backend's own TLS settings, and the TCP options that `configure` sets.
    pub fn for_backend(
        configure: fn(&mut HttpConnector<Resolver>),
        tls: rustls::ClientConfig,
        idle_timeout: Duration,
    ) -> Self {
        let mut connector = HttpConnector::new_with_resolver(Resolver::new());
        configure(&mut connector);
        Self::with(connector, tls, idle_timeout)
    }

    fn with(connector: HttpConnector<Resolver>, tls: rustls::ClientConfig, idle: Duration) -> Self {
        let http2 = http2::pool(connector.clone(), tls.clone(), idle);
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_or_http()
            .enable_http1()
            .wrap_connector(connector);
        Self {
            http1: Client::builder(TokioExecutor::new()).pool_idle_timeout(idle).build(connector),
            http2,
        }
    }

    /// Sends `request` if one of `hosts` allows it, and returns the head of the response with a
    /// body that is still arriving.
    pub async fn send(
        &self,
        mut request: Request<HttpBody>,
        hosts: &[String],
        timeouts: HttpTimeouts,
    ) -> Result<Response<HttpBody>, NoResponse> {
        served(hosts, request.uri()).map_err(NoResponse::NotAllowed)?;
        // The `Host` header must name the host that was allowed, so the client derives it from the URI.
        request.headers_mut().remove(header::HOST);
        let takes_trailers = takes_trailers(request.headers());
        remove_hop_by_hop(request.headers_mut());
        remove_unchecked_length(&mut request);
        let (pool, mut request) = if is_grpc(request.headers()) {
            request.headers_mut().insert(header::TE, HeaderValue::from_static("trailers"));
            (&self.http2, request)
        } else {
            if takes_trailers {
                request.headers_mut().insert(header::TE, HeaderValue::from_static("trailers"));
                request.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("te"));
            }
            (&self.http1, body::with_length(request).await)
        };
        let mut connection = capture_connection(&mut request);
        let mut response = pin!(pool.request(request));
        let connect = timeouts.connect.unwrap_or(CONNECT_TIMEOUT).min(CONNECT_TIMEOUT);
        let connected = tokio::time::timeout(connect, async {
            tokio::select! {
                biased;
                response = &mut response => Some(response),
                () = async { _ = connection.wait_for_connection_metadata().await } => None,
            }
        });
        let late = |error| move |_| NoResponse::Failed(error);
        let response = match connected.await.map_err(late(HttpOutError::ConnectTimeout))? {
            Some(response) => response,
            // The connection is established, and the request is being sent.
            None => {
                tokio::time::timeout(timeouts.first_byte.unwrap_or(FIRST_BYTE_TIMEOUT), response)
                    .await
                    .map_err(late(HttpOutError::ResponseTimeout))?
            }
        };
        let response = response.map_err(|error| explain(&error))?;
        let mut response =
            response.map(|body| HttpBody::new(body.map_err(|error| failure::of_body(&error))));
        remove_hop_by_hop(response.headers_mut());
        Ok(in_pace(response, timeouts.between_bytes))
    }
}

/// Applies the read timeout `between_bytes` to the body of `response`.
pub fn in_pace(
    response: Response<HttpBody>,
    between_bytes: Option<Duration>,
) -> Response<HttpBody> {
    match between_bytes {
        Some(most) => response.map(|body| body::in_pace(body, most)),
        None => response,
    }
}

/// Whether a component requests trailers. `TE` is a hop-by-hop header, so it must be set again for the next hop.
fn takes_trailers(headers: &HeaderMap) -> bool {
    let codings = headers.get_all(header::TE).iter().filter_map(|codings| codings.to_str().ok());
    let mut codings = codings.flat_map(|codings| codings.split(','));
    codings.any(|coding| coding.trim().eq_ignore_ascii_case("trailers"))
}

/// Removes the hop-by-hop headers (RFC 9110, section 7.6.1), which a member of the mesh could have forged.
fn remove_hop_by_hop(headers: &mut HeaderMap) {
    let named = headers.get_all(header::CONNECTION).iter();
    let named: Vec<HeaderName> = named
        .filter_map(|names| names.to_str().ok())
        .flat_map(|names| names.split(','))
        .filter_map(|name| name.trim().parse().ok())
        .collect();
    for name in named.iter().chain(&HOP_BY_HOP) {
        headers.remove(name);
    }
}

/// Removes a `Content-Length` that may not match the body. If it is too large, the server reads the start of the next
/// request on this connection, possibly another component's, as the rest of this one ("request smuggling", RFC 9112,
/// section 11.2).
fn remove_unchecked_length(request: &mut Request<HttpBody>) {
    let lengths = request.headers().get_all(header::CONTENT_LENGTH).iter();
    let lengths: Vec<Option<u64>> =
        lengths.map(|length| length.to_str().ok()?.parse().ok()).collect();
    // The client counts the bytes that it sends, and closes the connection if the body is shorter or longer.
    let is_counted = matches!(lengths.as_slice(), [Some(_)]) && !request.body().is_end_stream();
    if !is_counted {
        request.headers_mut().remove(header::CONTENT_LENGTH);
    }
}

/// Checks that a provider declared for `hosts` may send requests to `uri`, for any component.
pub fn served(hosts: &[String], uri: &Uri) -> Result<(), Denial> {
    let Some((host, port, usual)) = destination(uri) else {
        return Err(Denial::new(Rule::Host, "the request names no host"));
    };
    hosts_allow(hosts, host, port, usual)
}

/// The destination of a request: its host, its port, and the default port of its scheme.
pub(crate) fn destination(uri: &Uri) -> Option<(&str, u16, u16)> {
    let usual = if uri.scheme_str() == Some("https") { 443 } else { 80 };
    Some((uri.host()?, uri.port_u16().unwrap_or(usual), usual))
}

fn explain(error: &hyper_util::client::legacy::Error) -> NoResponse {
    let mut causes = std::iter::successors(error.source(), |&cause| cause.source());
    match causes.find_map(|cause| cause.downcast_ref::<ResolvesToLocalHost>()) {
        Some(inside) => NoResponse::NotAllowed(Denial::new(Rule::Host, inside.to_string())),
        None => NoResponse::Failed(failure::of_request(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_mean_the_port_of_the_scheme_where_they_name_none() {
        let sends =
            |pattern: &str, uri: &str| served(&[pattern.to_owned()], &uri.parse().unwrap()).is_ok();
        assert!(sends("api.example", "https://api.example/x"));
        assert!(sends("api.example", "https://api.example:443/"));
        assert!(!sends("api.example", "https://api.example:80/"));
        assert!(sends("api.example", "http://api.example/"));
        assert!(sends("api.example:8080", "http://api.example:8080/"));
        assert!(!sends("*", "http://127.0.0.1/"));
        assert!(!sends("*", "/no-host"));
    }

    /// These look like host names, but the system's resolver parses them as IP addresses.
    #[tokio::test]
    async fn no_name_leads_to_the_nodes_own_machine() {
        let client = HttpClient::new().unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        for name in ["127.1", "2130706433", "0x7f.1"] {
            let uri = format!("http://{name}:{port}/");
            let request = Request::builder().uri(uri).body(HttpBody::empty()).unwrap();
            let hosts = ["*".to_owned(), format!("{name}:{port}")];
            let sent = client.send(request, &hosts, HttpTimeouts::default()).await;
            let Err(NoResponse::NotAllowed(denial)) = sent else { panic!("{name} was asked") };
            assert!(denial.what.contains(&format!("`{name}` resolves to 127.0.0.1")), "{denial}");
        }
    }

    #[tokio::test]
    async fn a_request_names_the_allowed_host_and_has_no_hop_by_hop_headers() {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap());
            }
            let answer =
                "HTTP/1.1 204 No Content\r\nconnection: x-hop\r\nx-hop: 1\r\nx-end: 2\r\n\r\n";
            stream.write_all(answer.as_bytes()).await.unwrap();
            String::from_utf8(head).unwrap().to_lowercase()
        });
        let request = Request::builder()
            .uri(format!("http://{address}/"))
            .header("host", "intranet.example")
            .header("connection", "close, x-secret")
            .header("x-secret", "1")
            .header("upgrade", "websocket")
            .header("content-length", "40")
            .header("x-kept", "2")
            .body(HttpBody::empty())
            .unwrap();
        let client = HttpClient::new().unwrap();
        let hosts = vec![address.to_string()];
        let response = client.send(request, &hosts, HttpTimeouts::default()).await.ok().unwrap();
        let head = server.await.unwrap();
        assert!(head.contains(&format!("host: {address}")), "{head}");
        assert!(head.contains("x-kept: 2"), "{head}");
        for gone in ["intranet", "x-secret", "websocket", "close", "content-length"] {
            assert!(!head.contains(gone), "{gone} in {head}");
        }
        assert_eq!(response.headers().get("x-end").unwrap(), "2");
        assert!(response.headers().get("x-hop").is_none());
    }

    #[tokio::test]
    async fn a_forbidden_request_is_not_sent_and_a_closed_port_is_reported() {
        let client = HttpClient::new().unwrap();
        // It does not listen, and keeps other tests from getting the port.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = socket.local_addr().unwrap().to_string();
        let send = async |host: &str| {
            let uri = format!("http://{address}/");
            let request = Request::builder().uri(uri).body(HttpBody::empty()).unwrap();
            client.send(request, &[host.to_owned()], HttpTimeouts::default()).await.err()
        };
        assert!(matches!(send("elsewhere").await, Some(NoResponse::NotAllowed(_))));
        assert_eq!(send(&address).await, Some(NoResponse::Failed(HttpOutError::Refused)));
    }
}
