//! The parts of gRPC over HTTP/2 that `wasi:http` can't express.

use std::convert::Infallible;

use futures::{StreamExt as _, stream};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Response};
use http_body::Frame;
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_runtime::HttpBody;
use wattle_runtime::http_heads::GRPC;
pub use wattle_runtime::http_heads::is_grpc;

const STATUS: &str = "grpc-status";
const MESSAGE: &str = "grpc-message";
const DETAILS: &str = "grpc-status-details-bin";

/// The ASCII characters that are percent-encoded in a status message.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

/// Maximum length of a status message before encoding, in characters. Clients accept 8 KiB of trailers.
const MAX_MESSAGE_CHARS: usize = 512;

/// Makes the response to a gRPC request end with a status, in the frame that ends the stream.
pub async fn with_final_status(response: Response<HttpBody>) -> Response<HttpBody> {
    if let Some(error) = response.extensions().get::<CallError>() {
        let mut failed = Response::new(HttpBody::empty());
        *failed.headers_mut() = status_of(error.kind, &error.to_string());
        failed.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(GRPC));
        return failed;
    }
    if !is_grpc(response.headers()) {
        // Clients derive a status from that of HTTP.
        return response;
    }
    let (mut head, mut body) = response.into_parts();
    head.headers.remove(CONTENT_LENGTH);
    if !head.headers.contains_key(STATUS) {
        let missing = status_of(ErrorKind::Internal, "the component's response has no grpc-status");
        return Response::from_parts(head, with_trailers(body, missing));
    }
    // A "trailers-only" response is one frame, so the head waits until its body is known to be empty.
    let Some(first) = body.frame().await else {
        return Response::from_parts(head, HttpBody::empty());
    };
    let mut status = HeaderMap::new();
    for name in [STATUS, MESSAGE, DETAILS] {
        if let Some(value) = head.headers.remove(name) {
            status.insert(name, value);
        }
    }
    let body = HttpBody::new(StreamBody::new(stream::iter([first]).chain(BodyStream::new(body))));
    Response::from_parts(head, with_trailers(body, status))
}

/// Ends `body` with `status` unless it has its own. A failure becomes a status too, since a reset of the stream would
/// discard the messages before it.
fn with_trailers(body: HttpBody, status: HeaderMap) -> HttpBody {
    let frames = stream::unfold(Some((body, status)), |rest| async move {
        let (mut body, status) = rest?;
        let mut trailers = match body.frame().await {
            Some(Ok(frame)) => match frame.into_trailers() {
                Ok(trailers) => trailers,
                Err(data) => return Some((data, Some((body, status)))),
            },
            Some(Err(error)) => {
                tracing::info!(%error, "a gRPC response was interrupted");
                status_of(ErrorKind::Internal, "the response was interrupted; see the node's log")
            }
            None => HeaderMap::new(),
        };
        if !trailers.contains_key(STATUS) {
            trailers.extend(status);
        }
        Some((Frame::trailers(trailers), None))
    });
    HttpBody::new(StreamBody::new(frames.map(Ok::<_, Infallible>)))
}

fn status_of(kind: ErrorKind, message: &str) -> HeaderMap {
    let code: u16 = match kind {
        ErrorKind::Cancelled => 1,                            // CANCELLED
        ErrorKind::Deadline => 4,                             // DEADLINE_EXCEEDED
        ErrorKind::NotAllowed => 7,                           // PERMISSION_DENIED
        ErrorKind::NotLinked => 12,                           // UNIMPLEMENTED
        ErrorKind::Trapped | ErrorKind::Internal => 13,       // INTERNAL
        ErrorKind::Unreachable | ErrorKind::Overloaded => 14, // UNAVAILABLE
    };
    let mut fields = HeaderMap::new();
    fields.insert(STATUS, code.into());
    let message: String = message.chars().take(MAX_MESSAGE_CHARS).collect();
    let message = percent_encode(message.trim().as_bytes(), ESCAPED).to_string();
    if let Ok(message) = HeaderValue::try_from(message) {
        fields.insert(MESSAGE, message);
    }
    fields
}
