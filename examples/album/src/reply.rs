//! HTTP responses: a line of text, or a streamed photo.

use crate::bindings::exports::wasi::http::incoming_handler::ResponseOutparam;
use crate::bindings::wasi::blobstore::types::IncomingValue;
use crate::bindings::wasi::http::types::{Fields, OutgoingBody, OutgoingResponse};
use crate::bindings::wasi::io::streams::OutputStream;
use crate::splice_all;

pub(crate) enum Reply {
    /// A status code and a line of text.
    Text(u16, String),
    Photo(IncomingValue),
}

/// Sends the response. After an error the body is left unfinished, which the client detects.
pub(crate) fn send(reply: Reply, outparam: ResponseOutparam) {
    _ = match reply {
        Reply::Text(status, text) => {
            let text = text + "\n";
            respond(status, text.len() as u64, outparam, |body| write(body, text.as_bytes()))
        }
        Reply::Photo(photo) => respond(200, photo.size(), outparam, |body| {
            splice_all(&IncomingValue::incoming_value_consume_async(photo).ok()?, body).ok()
        }),
    };
}

fn respond(
    status: u16,
    length: u64,
    outparam: ResponseOutparam,
    fill: impl FnOnce(&OutputStream) -> Option<()>,
) -> Option<()> {
    let headers = Fields::new();
    headers.append("content-length", length.to_string().as_bytes()).ok()?;
    let response = OutgoingResponse::new(headers);
    response.set_status_code(status).ok()?;
    let body = response.body().ok()?;
    ResponseOutparam::set(outparam, Ok(response));
    let stream = body.write().ok()?;
    fill(&stream)?;
    drop(stream);
    OutgoingBody::finish(body, None).ok()
}

/// Writes in chunks, because a listing can exceed the limit of one write.
fn write(to: &OutputStream, bytes: &[u8]) -> Option<()> {
    bytes.chunks(4096).try_for_each(|part| to.blocking_write_and_flush(part).ok())
}
