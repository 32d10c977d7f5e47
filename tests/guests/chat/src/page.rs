//! Responds to ordinary HTTP requests with the chat's page.

use crate::Chat;
use crate::bindings::exports::wasi::http::incoming_handler::{
    Guest, IncomingRequest, ResponseOutparam,
};
use crate::bindings::wasi::http::types::{Fields, OutgoingBody, OutgoingResponse};

const PAGE: &[u8] = include_bytes!("page.html");

/// Maximum size of one blocking write, in bytes.
const MAX_WRITE: usize = 4096;

impl Guest for Chat {
    fn handle(_: IncomingRequest, outparam: ResponseOutparam) {
        // An error means that the client has disconnected.
        _ = respond(outparam);
    }
}

fn respond(outparam: ResponseOutparam) -> Option<()> {
    let headers = Fields::new();
    headers.append("content-type", b"text/html; charset=utf-8").ok()?;
    let response = OutgoingResponse::new(headers);
    let body = response.body().ok()?;
    ResponseOutparam::set(outparam, Ok(response));
    let stream = body.write().ok()?;
    PAGE.chunks(MAX_WRITE).try_for_each(|part| stream.blocking_write_and_flush(part)).ok()?;
    drop(stream);
    OutgoingBody::finish(body, None).ok()
}
