//! Records sales as keys of a bucket. Every response begins with the configuration value `version` and a space.
//!
//! | request | response |
//! | --- | --- |
//! | `/health` | 200, or 500 if the configuration value `health` is `bad` |
//! | `/sell/KEY` | 200 once the key is stored |
//! | `/sales` | all keys, separated by spaces |
//! | any other | 200 |
//!
//! A store that fails gives 503. The body of a message is stored as a key, too.
#![no_std]

extern crate alloc;

mod bindings {
    wit_bindgen::generate!({ path: "../wit/http", world: "till", generate_all });
}

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use bindings::exports::wasi::http::incoming_handler::{Guest, IncomingRequest, ResponseOutparam};
use bindings::exports::wattle::messaging::incoming_handler::{Guest as Handler, Message};
use bindings::wasi::config::store as config;
use bindings::wasi::http::types::{Fields, OutgoingBody, OutgoingResponse};
use bindings::wasi::keyvalue::store::{self, Error};

lean::stand!();

/// Maximum size of one `blocking-write-and-flush`, in bytes.
const CHUNK: usize = 4096;

struct Till;

impl Guest for Till {
    fn handle(request: IncomingRequest, outparam: ResponseOutparam) {
        let path = request.path_with_query().unwrap_or_default();
        let result = match path.strip_prefix("/sell/") {
            Some(key) => sell(key).map(|()| String::new()),
            None if path == "/sales" => sales(),
            None => Ok(String::new()),
        };
        let (status, text) = match result {
            Ok(_) if path == "/health" && value("health") == "bad" => (500, String::new()),
            Ok(text) => (200, text),
            Err(error) => (503, format!("{error:?}")),
        };
        // A failure means that the client is gone.
        let _ = respond(outparam, status, &format!("{} {text}", value("version")));
    }
}

impl Handler for Till {
    fn handle(message: Message) -> Result<(), String> {
        sell(&String::from_utf8_lossy(&message.body)).map_err(|error| format!("{error:?}"))
    }
}

fn value(name: &str) -> String {
    config::get(name).ok().flatten().unwrap_or_default()
}

fn sell(key: &str) -> Result<(), Error> {
    store::open("default")?.set(key, b"sold")
}

fn sales() -> Result<String, Error> {
    let bucket = store::open("default")?;
    let (mut keys, mut cursor) = (Vec::new(), None);
    loop {
        let page = bucket.list_keys(cursor)?;
        keys.extend(page.keys);
        cursor = page.cursor;
        if cursor.is_none() {
            return Ok(keys.join(" "));
        }
    }
}

fn respond(outparam: ResponseOutparam, status: u16, text: &str) -> Option<()> {
    let response = OutgoingResponse::new(Fields::new());
    response.set_status_code(status).ok()?;
    let body = response.body().ok()?;
    ResponseOutparam::set(outparam, Ok(response));
    let stream = body.write().ok()?;
    for chunk in text.as_bytes().chunks(CHUNK) {
        stream.blocking_write_and_flush(chunk).ok()?;
    }
    drop(stream);
    OutgoingBody::finish(body, None).ok()
}

bindings::export!(Till with_types_in bindings);
