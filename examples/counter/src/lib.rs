//! Counts visits in a key-value bucket.
//!
//! | request | response |
//! | --- | --- |
//! | `GET` or `POST /` | increments the key `count`, and returns the new value |
//! | `GET` or `POST /KEY` | the same for another key |
//! | `GET /peek`, `GET /peek/KEY` | returns the value without changing it |
//!
//! If the bucket is unavailable, the response is a 503 with the reason. The configuration value `bucket` names the
//! bucket, and defaults to `default`. The component keeps no state between requests, so any instance on any node can
//! handle the next one.

mod bindings {
    wit_bindgen::generate!({ path: "wit", world: "counter", generate_all });
}
mod counts;
mod reply;
mod route;

use bindings::exports::wasi::http::incoming_handler::{Guest, IncomingRequest, ResponseOutparam};
use bindings::wasi::http::types::Method;
use bindings::wasi::logging::logging::{Level, log};
use reply::Reply;
use route::Route;

struct Counter;

impl Guest for Counter {
    fn handle(request: IncomingRequest, outparam: ResponseOutparam) {
        let target = request.path_with_query().unwrap_or_default();
        respond(&request.method(), &target).send(outparam);
    }
}

fn respond(method: &Method, target: &str) -> Reply {
    let count = match (Route::of(target), method) {
        (Route::Count(key), Method::Get | Method::Post) => counts::increment(key),
        (Route::Peek(key), Method::Get) => counts::read(key),
        (Route::Count(_), _) => return Reply::not_allowed("GET, POST"),
        (Route::Peek(_), _) => return Reply::not_allowed("GET"),
    };
    match count {
        Ok(count) => Reply::ok(format!("{count}\n")),
        Err(error) => {
            log(Level::Warn, "counter", &error);
            Reply::unavailable(format!("{error}\n"))
        }
    }
}

bindings::export!(Counter with_types_in bindings);
