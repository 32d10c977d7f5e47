//! The gRPC service `test.Probe`, whose messages are plain bytes. A call with the metadata `upstream` is made to the
//! server at that URL instead.

mod bindings {
    wit_bindgen::generate!({ path: "../wit/http", world: "courier", generate_all });
}
mod upstream;

use bindings::exports::wasi::http::incoming_handler::{Guest, IncomingRequest, ResponseOutparam};
use bindings::wasi::http::types::{Fields, OutgoingBody, OutgoingResponse};

const CONTENT_TYPE: (&str, &str) = ("content-type", "application/grpc");

/// Maximum size of one read or blocking write, in bytes.
const CHUNK: u64 = 4096;

struct Probe;

impl Guest for Probe {
    fn handle(request: IncomingRequest, outparam: ResponseOutparam) {
        let upstream = request.headers().get("upstream").pop();
        _ = match upstream {
            Some(url) => upstream::call(&String::from_utf8_lossy(&url), &request, outparam),
            None => serve(&request, outparam),
        };
    }
}

fn serve(request: &IncomingRequest, outparam: ResponseOutparam) -> Option<()> {
    let path = request.path_with_query()?;
    let method = path.strip_prefix("/test.Probe/")?;
    if method == "Trap" {
        std::process::abort();
    }
    if method == "Missing" {
        let head =
            [CONTENT_TYPE, ("grpc-status", "5"), ("grpc-message", "no such item"), ("item", "7")];
        return OutgoingBody::finish(respond(fields(&head)?, outparam)?, None).ok();
    }
    let (incoming, body) = (request.consume().ok()?, respond(fields(&[CONTENT_TYPE])?, outparam)?);
    let (input, output) = (incoming.stream().ok()?, body.write().ok()?);
    while let Ok(bytes) = input.blocking_read(CHUNK) {
        output.blocking_write_and_flush(&bytes).ok()?;
    }
    drop(output);
    let trailers = match method {
        "Echo" => fields(&[("grpc-status", "0")]),
        "EchoAndFail" => fields(&[("grpc-status", "10"), ("grpc-message", "sold out")]),
        "EchoAndTrap" => std::process::abort(),
        _ => None,
    };
    OutgoingBody::finish(body, trailers).ok()
}

fn respond(headers: Fields, outparam: ResponseOutparam) -> Option<OutgoingBody> {
    let response = OutgoingResponse::new(headers);
    let body = response.body().ok()?;
    ResponseOutparam::set(outparam, Ok(response));
    Some(body)
}

fn fields(pairs: &[(&str, &str)]) -> Option<Fields> {
    let fields = Fields::new();
    pairs.iter().try_for_each(|(name, value)| fields.append(name, value.as_bytes())).ok()?;
    Some(fields)
}

bindings::export!(Probe with_types_in bindings);
