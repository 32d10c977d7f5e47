//! Echoes a request's body while it arrives, holding one chunk at a time.
//!
//! | request | response |
//! | --- | --- |
//! | `GET /bytes/N` | `N` bytes, where byte number `i` is `i % 251` |
//! | `GET /events/N` | `N` server-sent events |
//! | `/request`, with any suffix | the request as the component sees it, as text |
//! | `/status/N` | status `N` with a body, even if that status allows none |
//! | `/error` | none: the handler returns an error |
//! | anything else | the request's body |
#![no_std]

extern crate alloc;

use alloc::format;
use alloc::string::String;

mod bindings {
    wit_bindgen::generate!({ path: "../wit/http", world: "plain", generate_all });
}
mod mirror;
mod pump;
mod reply;

use bindings::exports::wasi::http::incoming_handler::{Guest, IncomingRequest, ResponseOutparam};
use bindings::wasi::http::types::{ErrorCode, Method};

lean::stand!();

struct Streamer;

impl Guest for Streamer {
    fn handle(request: IncomingRequest, outparam: ResponseOutparam) {
        let path = request.path_with_query().unwrap_or_default();
        let is_get = matches!(request.method(), Method::Get);
        if path.starts_with("/request") {
            return reply::text(200, "text/plain", &mirror::describe(&request), outparam);
        }
        if path == "/error" {
            let error = ErrorCode::InternalError(Some("no \"tea\"".into()));
            return ResponseOutparam::set(outparam, Err(error));
        }
        let number = |prefix| path.strip_prefix(prefix).map(str::parse::<u64>);
        match (number("/status/"), number("/bytes/"), number("/events/")) {
            (Some(Ok(status)), ..) => {
                let status = u16::try_from(status).unwrap_or(400);
                reply::text(status, "text/plain", "a body\n", outparam);
            }
            (_, Some(Ok(count)), _) if is_get => reply::pattern(count, outparam),
            (.., Some(Ok(count))) if is_get => {
                let events: String =
                    (1..=count).map(|event| format!("data: {event}\n\n")).collect();
                reply::text(200, "text/event-stream", &events, outparam);
            }
            (_, Some(Err(_)), _) if is_get => reply::refuse(400, outparam),
            _ => reply::echo(&request, outparam),
        }
    }
}

bindings::export!(Streamer with_types_in bindings);
