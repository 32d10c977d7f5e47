//! Forwards requests to hosts outside the mesh: `/HOST/PATH` requests `http://HOST/PATH` with the same method, and
//! returns its response. A failure gives a 502 that names the error. With a `courier` header, it follows that
//! header's instructions and returns a report ([`errand`]). The host `-` sends no authority.

mod bindings {
    wit_bindgen::generate!({ path: "../wit/http", world: "courier", generate_all });
}

mod errand;

use bindings::exports::wasi::http::incoming_handler::{Guest, IncomingRequest, ResponseOutparam};
use bindings::wasi::http::outgoing_handler;
use bindings::wasi::http::types::{
    ErrorCode, Fields, Method, OutgoingBody, OutgoingRequest, OutgoingResponse, Scheme,
};

struct Courier;

impl Guest for Courier {
    fn handle(request: IncomingRequest, outparam: ResponseOutparam) {
        let target = request.path_with_query().unwrap_or_default();
        let (host, path) = target.trim_start_matches('/').split_once('/').unwrap_or((&target, ""));
        if let Some(words) = request.headers().get(errand::HEADER).first() {
            let words = String::from_utf8_lossy(words);
            let report = errand::run(&request, host, &format!("/{path}"), &words);
            let _ = answer(200, report.as_bytes(), true, outparam);
            return;
        }
        let (status, body) = match ask(&request.method(), host, &format!("/{path}")) {
            Ok(answer) => answer,
            Err(code) => (502, format!("{code:?}").into_bytes()),
        };
        // An error means that the client has disconnected.
        let _ = answer(status, &body, false, outparam);
    }
}

/// Sends the request. The body follows the head in two pieces, so the receiver has to wait for it.
fn ask(method: &Method, host: &str, path: &str) -> Result<(u16, Vec<u8>), ErrorCode> {
    let broken = || ErrorCode::InternalError(None);
    let request = OutgoingRequest::new(Fields::new());
    request.set_method(method).map_err(|()| broken())?;
    request.set_scheme(Some(&Scheme::Http)).map_err(|()| broken())?;
    request.set_authority(Some(host).filter(|host| *host != "-")).map_err(|()| broken())?;
    request.set_path_with_query(Some(path)).map_err(|()| broken())?;
    let body = request.body().map_err(|()| broken())?;
    let coming = outgoing_handler::handle(request, None)?;
    let stream = body.write().map_err(|()| broken())?;
    for piece in [b"please".as_slice(), b" and thank you"] {
        // The receiver may respond without reading the body.
        if stream.blocking_write_and_flush(piece).is_err() {
            break;
        }
    }
    drop(stream);
    OutgoingBody::finish(body, None)?;
    coming.subscribe().block();
    let response = coming.get().ok_or_else(broken)?.map_err(|()| broken())??;
    let incoming = response.consume().map_err(|()| broken())?;
    let stream = incoming.stream().map_err(|()| broken())?;
    let mut whole = Vec::new();
    // Any read error counts as the end of the body.
    while let Ok(piece) = stream.blocking_read(64 * 1024) {
        whole.extend_from_slice(&piece);
    }
    Ok((response.status(), whole))
}

fn answer(status: u16, bytes: &[u8], with_trailer: bool, outparam: ResponseOutparam) -> Option<()> {
    let (headers, trailers) = (Fields::new(), Fields::new());
    if with_trailer {
        headers.append("trailer", b"x-courier").ok()?;
        trailers.append("x-courier", b"done").ok()?;
    }
    let response = OutgoingResponse::new(headers);
    response.set_status_code(status).ok()?;
    let body = response.body().ok()?;
    ResponseOutparam::set(outparam, Ok(response));
    let stream = body.write().ok()?;
    for piece in bytes.chunks(4096) {
        stream.blocking_write_and_flush(piece).ok()?;
    }
    drop(stream);
    OutgoingBody::finish(body, with_trailer.then_some(trailers)).ok()
}

bindings::export!(Courier with_types_in bindings);
