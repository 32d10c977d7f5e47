//! Calls a gRPC server, and streams the messages in both directions at once.

use crate::bindings::wasi::http::outgoing_handler;
use crate::bindings::wasi::http::types::{
    IncomingBody, IncomingRequest, Method, OutgoingBody, OutgoingRequest, ResponseOutparam, Scheme,
};
use crate::bindings::wasi::io::poll::{Pollable, poll};
use crate::bindings::wasi::io::streams::{InputStream, OutputStream};
use crate::{CHUNK, CONTENT_TYPE, fields, respond};

pub(crate) fn call(url: &str, request: &IncomingRequest, outparam: ResponseOutparam) -> Option<()> {
    let (scheme, authority) = url.split_once("://")?;
    let call = OutgoingRequest::new(fields(&[CONTENT_TYPE])?);
    call.set_method(&Method::Post).ok()?;
    call.set_scheme(Some(&if scheme == "https" { Scheme::Https } else { Scheme::Http })).ok()?;
    call.set_authority(Some(authority)).ok()?;
    call.set_path_with_query(request.path_with_query().as_deref()).ok()?;
    let (incoming, body) = (request.consume().ok()?, call.body().ok()?);
    let mut upload = Some(Upload { from: incoming.stream().ok()?, to: body.write().ok()?, body });
    let pending = outgoing_handler::handle(call, None).ok()?;
    upload_until(&pending.subscribe(), &mut upload);
    let response = match pending.get()?.ok()? {
        Ok(response) => response,
        Err(code) => {
            let head = fields(&[
                CONTENT_TYPE,
                ("grpc-status", "14"),
                ("grpc-message", &code.to_string()),
            ])?;
            return OutgoingBody::finish(respond(head, outparam)?, None).ok();
        }
    };
    let (download, body) =
        (response.consume().ok()?, respond(response.headers().clone(), outparam)?);
    let (from, to) = (download.stream().ok()?, body.write().ok()?);
    while copy(&from, &to) {
        upload_until(&from.subscribe(), &mut upload);
    }
    drop((from, to));
    let pending = IncomingBody::finish(download);
    pending.subscribe().block();
    let trailers = pending.get()?.ok()?.ok()?;
    OutgoingBody::finish(body, trailers).ok()
}

/// The unfinished body of the call.
struct Upload {
    from: InputStream,
    to: OutputStream,
    body: OutgoingBody,
}

fn upload_until(ready: &Pollable, upload: &mut Option<Upload>) {
    while let Some(Upload { from, .. }) = upload {
        if poll(&[ready, &from.subscribe()]).contains(&0) {
            return;
        }
        if let Some(Upload { to, body, .. }) = upload.take_if(|one| !copy(&one.from, &one.to)) {
            drop(to);
            _ = OutgoingBody::finish(body, None);
        }
    }
    ready.block();
}

/// Copies the available bytes. Returns false at the end of either stream.
fn copy(from: &InputStream, to: &OutputStream) -> bool {
    from.read(CHUNK)
        .is_ok_and(|bytes| bytes.is_empty() || to.blocking_write_and_flush(&bytes).is_ok())
}
