//! `wasi:http/incoming-handler`.

use std::io::{Read as _, Write as _};

pub use handler::exports::wasi::http::incoming_handler::{
    Guest, IncomingRequest, ResponseOutparam,
};
use handler::wasi::http::types::{
    Fields, HeaderError, Method, OutgoingBody, OutgoingResponse, Scheme,
};

use crate::Result;
use crate::http::{IntoResponse as _, MAX_BODY, Request, Response, bad_request, header, respond};

pub mod handler {
    wit_bindgen::generate!({
        path: [
            "wit/wasi-io-0.2.12",
            "wit/wasi-clocks-0.2.12",
            "wit/wasi-random-0.2.12",
            "wit/wasi-filesystem-0.2.12",
            "wit/wasi-sockets-0.2.12",
            "wit/wasi-cli-0.2.12",
            "wit/wasi-http-0.2.12",
        ],
        inline: "package wattle:sdk-http; world sdk-http { export wasi:http/incoming-handler@0.2.12; }",
        with: {
            "wasi:io/error@0.2.12": crate::host::wasi::io::error,
            "wasi:io/poll@0.2.12": crate::host::wasi::io::poll,
            "wasi:io/streams@0.2.12": crate::host::wasi::io::streams,
        },
        generate_all,
        pub_export_macro: true,
    });
}

pub fn serve(
    request: &IncomingRequest,
    outparam: ResponseOutparam,
    handler: fn(Request) -> Response,
) {
    let response = read(request).map(|request| respond(request, handler)).into_response();
    // Either the client has disconnected, or the node reports the missing response.
    let _ = send(response, outparam);
}

fn read(incoming: &IncomingRequest) -> Result<Request> {
    let method = incoming.method();
    let method = match &method {
        Method::Get => "GET",
        Method::Head => "HEAD",
        Method::Post => "POST",
        Method::Put => "PUT",
        Method::Delete => "DELETE",
        Method::Connect => "CONNECT",
        Method::Options => "OPTIONS",
        Method::Trace => "TRACE",
        Method::Patch => "PATCH",
        Method::Other(name) => name,
    };
    let mut uri =
        ::http::Uri::builder().path_and_query(incoming.path_with_query().unwrap_or("/".into()));
    if let Some(authority) = incoming.authority().filter(|authority| !authority.is_empty()) {
        let is_https = matches!(incoming.scheme(), Some(Scheme::Https));
        uri = uri.scheme(if is_https { "https" } else { "http" }).authority(authority);
    }
    let uri = uri.build().map_err(|why| bad_request("URL", why))?;
    let mut request = ::http::Request::builder().method(method).uri(uri);
    for (name, value) in incoming.headers().entries() {
        request = request.header(name, value);
    }
    let consumed = |()| bad_request("body", "it was read before");
    let body = incoming.consume().map_err(consumed)?;
    let mut stream = body.stream().map_err(consumed)?.take(MAX_BODY as u64 + 1);
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).map_err(|why| bad_request("body", why))?;
    request.body(bytes).map_err(|why| bad_request("header", why))
}

fn send(response: Response, outparam: ResponseOutparam) -> Option<()> {
    let (mut head, bytes) = response.into_parts();
    if !matches!(head.status.as_u16(), 204 | 304)
        && !head.headers.contains_key(header::CONTENT_LENGTH)
    {
        head.headers.insert(header::CONTENT_LENGTH, bytes.len().into());
    }
    let headers = Fields::new();
    for (name, value) in &head.headers {
        match headers.append(name.as_str(), value.as_bytes()) {
            // Hop-by-hop headers are the gateway's.
            Ok(()) | Err(HeaderError::Forbidden) => {}
            Err(why) => {
                eprintln!("can't send the header `{name}`: {why}");
                return None;
            }
        }
    }
    let response = OutgoingResponse::new(headers);
    response.set_status_code(head.status.as_u16()).ok()?;
    let body = response.body().ok()?;
    ResponseOutparam::set(outparam, Ok(response));
    let mut stream = body.write().ok()?;
    stream.write_all(&bytes).ok()?;
    // The gateway may close the stream as soon as it has the announced length.
    let _ = stream.blocking_flush();
    drop(stream);
    OutgoingBody::finish(body, None).ok()
}
