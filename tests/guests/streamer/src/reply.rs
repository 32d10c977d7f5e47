//! Responses with a streamed body. After an error the body is dropped unfinished, which the client detects.

use alloc::string::ToString;

use crate::bindings::exports::wasi::http::incoming_handler::{IncomingRequest, ResponseOutparam};
use crate::bindings::wasi::http::types::{Fields, OutgoingBody, OutgoingResponse};
use crate::bindings::wasi::io::streams::{OutputStream, StreamError};
use crate::pump;

const BYTES: &str = "application/octet-stream";

/// Responds with the request's body, as it arrives.
pub(crate) fn echo(request: &IncomingRequest, outparam: ResponseOutparam) {
    let Ok(incoming) = request.consume() else {
        return;
    };
    let Ok(input) = incoming.stream() else {
        return;
    };
    let _ = send(200, BYTES, None, outparam, |output| pump::copy(&input, output));
}

/// Responds with `count` bytes of the pattern.
pub(crate) fn pattern(count: u64, outparam: ResponseOutparam) {
    let _ = send(200, BYTES, Some(count), outparam, |output| pump::pattern(count, output));
}

/// Responds with a short text.
pub(crate) fn text(status: u16, kind: &str, text: &str, outparam: ResponseOutparam) {
    let length = text.len() as u64;
    let _ = send(status, kind, Some(length), outparam, |output| {
        pump::write_all(output, text.as_bytes())
    });
}

/// Responds with a status and no body.
pub(crate) fn refuse(status: u16, outparam: ResponseOutparam) {
    let _ = send(status, BYTES, Some(0), outparam, |_| Ok(()));
}

/// Sends a response. Errors are ignored: they mean that the client has disconnected.
fn send(
    status: u16,
    kind: &str,
    length: Option<u64>,
    outparam: ResponseOutparam,
    fill: impl FnOnce(&OutputStream) -> Result<(), StreamError>,
) -> Option<()> {
    let headers = Fields::new();
    headers.append("content-type", kind.as_bytes()).ok()?;
    if let Some(length) = length {
        headers.append("content-length", length.to_string().as_bytes()).ok()?;
    }
    let response = OutgoingResponse::new(headers);
    response.set_status_code(status).ok()?;
    let body = response.body().ok()?;
    ResponseOutparam::set(outparam, Ok(response));
    let stream = body.write().ok()?;
    fill(&stream).ok()?;
    drop(stream);
    OutgoingBody::finish(body, None).ok()
}
