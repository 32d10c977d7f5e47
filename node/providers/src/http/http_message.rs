//! HTTP messages between nodes: heads are wire messages, and bodies are streams. Nodes of version 0.1 get no timeouts,
//! trailers or error codes ([`wattle_contracts::http`]).

mod body;

use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Request, Response};
use wattle_contracts::call::{CallError, CallRoute, ErrorKind};
use wattle_contracts::http::{
    DirectClient, HttpFailure, HttpReply, HttpRequestOptions, decode_request, encode_request,
};
use wattle_contracts::id::{ComponentId, ContractId};
use wattle_contracts::provider::{HttpRequestHead, HttpResponseHead};
use wattle_contracts::wire;
use wattle_contracts::wire::reasons::{Reason, http_failure_text, parse_http_failure};
use wattle_mesh_net::{BodyStream, Reply};
use wattle_runtime::{HttpBody, HttpOutError, HttpTimeouts, http_heads};

use self::body::{OtherBody, plain_in, plain_out, records_in, records_out, watched};
use super::forwarding_headers;

/// The contract of requests that go out of the mesh.
pub static OUTGOING: LazyLock<ContractId> =
    LazyLock::new(|| ContractId::fixed("wasi", "http", "outgoing-handler"));

fn malformed(error: impl std::fmt::Display) -> CallError {
    CallError::new(ErrorKind::Internal, format!("malformed HTTP message: {error}"))
}

/// An encoded request for another node.
pub struct RequestOut {
    /// The encoded request, sent as the payload of the call.
    pub payload: Bytes,
    /// The request for nodes of version 0.1, whose body is converted by [`plain`].
    pub older: OlderRequest,
    /// The body, if it is streamed after the payload.
    pub body: Option<BodyStream>,
    /// Decodes the response to this request.
    pub response: ResponseIn,
}

/// A request for nodes of version 0.1. It is rarely needed.
#[derive(Debug)]
pub struct OlderRequest {
    head: HttpRequestHead,
    /// The client whose forwarding headers are not in the head yet.
    client: Option<DirectClient>,
}

impl OlderRequest {
    /// Encodes the request in the format of version 0.1.
    pub fn payload(&self) -> Result<Bytes, CallError> {
        let encoded = match self.client {
            None => wire::encode(&self.head),
            Some(client) => {
                let request = http_heads::request_from(self.head.clone(), ()).map_err(malformed)?;
                wire::encode(&http_heads::request_head(&with_client_headers(request, client)))
            }
        };
        Ok(encoded.map_err(malformed)?.into())
    }
}

/// Adds the forwarding headers of `client` to a request that was sent without them.
fn with_client_headers<B>(mut request: Request<B>, client: DirectClient) -> Request<B> {
    forwarding_headers::set(request.headers_mut(), client);
    request
}

/// Prepares a request that is handled on this node: adds the forwarding headers if it has a [`DirectClient`]
/// extension.
pub fn for_component<B>(request: Request<B>) -> Request<B> {
    let client = request.extensions().get::<DirectClient>().copied();
    client.into_iter().fold(request, with_client_headers)
}

/// Encodes `request` for another node. A [`DirectClient`] is sent instead of its forwarding headers.
pub fn request_out(
    request: Request<HttpBody>,
    options: &HttpRequestOptions,
) -> Result<RequestOut, CallError> {
    let client = request.extensions().get::<DirectClient>().copied();
    let options = HttpRequestOptions { client, ..options.clone() };
    let head = http_heads::request_head(&request);
    let (body, other) = watched(request.into_body());
    Ok(RequestOut {
        payload: encode_request(&head, &options).map_err(malformed)?.into(),
        older: OlderRequest { head, client },
        body: records_out(body, OtherBody::none()),
        response: ResponseIn(other),
    })
}

/// The body of a request as nodes of version 0.1 read it.
pub fn plain(records: BodyStream) -> BodyStream {
    body::bytes_of(records_in(Some(records), OtherBody::none(), None))
}

/// Reads the response to a request that was sent.
pub struct ResponseIn(OtherBody);

impl ResponseIn {
    /// Decodes the response, or the reason why the host outside the mesh gave none.
    pub fn read(self, reply: Reply) -> Result<Result<Response<HttpBody>, HttpFailure>, CallError> {
        let (head, body) = match HttpReply::decode(&reply.payload).map_err(malformed)? {
            Some(HttpReply::Failed(failure)) => return Ok(Err(failure)),
            Some(HttpReply::Response(head)) => {
                let length = length_of(&head);
                (head, records_in(reply.body, self.0, length))
            }
            None => {
                let head: HttpResponseHead = wire::decode(&reply.payload).map_err(malformed)?;
                (head, plain_in(reply.body))
            }
        };
        http_heads::response_from(head, body).map(Ok).map_err(malformed)
    }
}

/// The `Content-Length` of a response, if it has one.
fn length_of(head: &HttpResponseHead) -> Option<u64> {
    let is_length = |(name, _): &&(String, Vec<u8>)| name.eq_ignore_ascii_case("content-length");
    let (_, length) = head.headers.iter().find(is_length)?;
    std::str::from_utf8(length).ok()?.parse().ok()
}

/// Decodes a request from `payload` and `body`. Also returns the encoder of its response.
pub fn request_in(
    payload: &[u8],
    body: Option<BodyStream>,
) -> Result<(Request<HttpBody>, ResponseOut), CallError> {
    let (head, options) = decode_request(payload).map_err(malformed)?;
    let client = options.as_ref().and_then(|options| options.client);
    let (body, response) = match options {
        Some(options) => {
            let (body, other) = watched(records_in(body, OtherBody::none(), None));
            (body, ResponseOut(Some((options, other))))
        }
        None => (plain_in(body), ResponseOut(None)),
    };
    let request = http_heads::request_from(head, body).map_err(malformed)?;
    Ok((client.into_iter().fold(request, with_client_headers), response))
}

/// Encodes a response in the format that the request's sender understands.
pub struct ResponseOut(Option<(HttpRequestOptions, OtherBody)>);

impl ResponseOut {
    /// The idle timeout of the request, given the `time_left` of its call.
    pub fn idle(&self, time_left: Duration) -> Duration {
        self.0.as_ref().map_or(time_left, |(options, _)| options.idle.min(time_left))
    }

    /// The timeouts for a host outside the mesh, given the `time_left` of the call.
    pub fn timeouts(&self, time_left: Duration) -> HttpTimeouts {
        match &self.0 {
            Some((options, _)) => HttpTimeouts {
                connect: options.connect,
                first_byte: options.first_byte,
                between_bytes: options.between_bytes,
            },
            None => HttpTimeouts { first_byte: Some(time_left), ..HttpTimeouts::default() },
        }
    }

    /// Encodes `response`.
    pub fn response(self, response: Response<HttpBody>) -> Result<Reply, CallError> {
        let head = http_heads::response_head(&response);
        let (payload, body) = match self.0 {
            Some((_, other)) => {
                (wire::encode(&HttpReply::Response(head)), records_out(response.into_body(), other))
            }
            None => (wire::encode(&head), plain_out(response.into_body())),
        };
        Ok(Reply { payload: payload.map_err(malformed)?.into(), body })
    }

    /// Encodes the failure of a request that `provider` sent to a host outside the mesh.
    pub fn failure(self, provider: &ComponentId, error: HttpOutError) -> Result<Reply, CallError> {
        match self.0 {
            Some(_) => {
                let payload = wire::encode(&HttpReply::Failed(error.into())).map_err(malformed)?;
                Ok(Reply::new(payload))
            }
            None => {
                let message = Reason::HostFailed(provider).with(http_failure_text(error.into()));
                Err(CallError::new(ErrorKind::Unreachable, message))
            }
        }
    }
}

/// Extracts the failure of a host outside the mesh from the `error` of a call along `route`. A node of version 0.1
/// reports such a failure only as text.
pub fn failure_of_host(error: &CallError, route: &CallRoute) -> Option<HttpOutError> {
    if error.kind != ErrorKind::Unreachable || route.contract != *OUTGOING {
        return None;
    }
    let text = Reason::HostFailed(&route.target).detail_in(&error.message)?;
    Some(parse_http_failure(text).into())
}

/// The HTTP response that tells a caller outside the mesh how its call failed. The error is also an extension.
pub fn error_response(error: &CallError) -> Response<HttpBody> {
    let text = format!("{error}\n");
    let mut response = Response::new(HttpBody::full(text));
    *response.status_mut() =
        http::StatusCode::from_u16(error.kind.http_status()).unwrap_or_default();
    let headers = response.headers_mut();
    headers
        .insert(http::header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert("wattle-error", HeaderValue::from_static(error.kind.name()));
    response.extensions_mut().insert(error.clone());
    response
}

#[cfg(test)]
mod tests;
