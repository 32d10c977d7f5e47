//! The workloads of the fault tests: numbers in a key-value store and in a blob store, and a bank in an SQL database.
//!
//! | request | response |
//! | --- | --- |
//! | `/get/KEY` | the number, or 0 if there is none |
//! | `/set/KEY/NUMBER` | nothing |
//! | `/add/KEY/DELTA` | the sum, from `increment` |
//! | `/swap/KEY/DELTA` | the sum, from one compare-and-swap; or `conflict` and the number that the key has instead |
//! | `/prepare` | nothing; creates the container |
//! | `/download/NAME` | the number in an object, or 0 if there is none |
//! | `/upload/NAME/NUMBER` | nothing |
//! | `/open/ACCOUNTS/BALANCE` | nothing; replaces the bank with a new one |
//! | `/transfer/ID/FROM/TO/AMOUNT` | nothing |
//! | `/hold/KEY` | nothing; opens a transaction, sets the key to 1, and commits once the key is 2 |
//! | `/audit` | the sum of the balances and the number of transfers |
//! | `/books` | the balances, `/`, and the ids of the transfers |
//!
//! A complete response ends with a newline. A store that fails gives 503.
#![no_std]

extern crate alloc;

mod bindings {
    wit_bindgen::generate!({ path: "../wit/http", world: "teller", generate_all });
}
mod bank;
mod files;
mod numbers;

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::Debug;

use bindings::exports::wasi::http::incoming_handler::{Guest, IncomingRequest, ResponseOutparam};
use bindings::wasi::http::types::{Fields, OutgoingBody, OutgoingResponse};

lean::stand!();

/// Maximum size of one `blocking-write-and-flush`, in bytes.
const CHUNK: usize = 4096;

struct Teller;

impl Guest for Teller {
    fn handle(request: IncomingRequest, outparam: ResponseOutparam) {
        let path = request.path_with_query().unwrap_or_default();
        let (status, text) = match route(&path.split('/').skip(1).collect::<Vec<_>>()) {
            Ok(text) => (200, text),
            Err(error) => (503, error),
        };
        // A failure means that the client is gone.
        let _ = respond(outparam, status, &(text + "\n"));
    }
}

fn route(segments: &[&str]) -> Result<String, String> {
    match *segments {
        ["get", key] => numbers::get(key),
        ["set", key, value] => numbers::set(key, value),
        ["add", key, delta] => numbers::add(key, number(delta)?),
        ["swap", key, delta] => numbers::swap(key, number(delta)?),
        ["hold", key] => bank::hold(key),
        ["prepare"] => files::prepare(),
        ["download", name] => files::download(name),
        ["upload", name, value] => files::upload(name, number(value)?),
        ["open", accounts, balance] => bank::open(number(accounts)?, number(balance)?),
        ["transfer", id, from, to, amount] => {
            bank::transfer(number(id)?, number(from)?, number(to)?, number(amount)?)
        }
        ["audit"] => bank::audit(),
        ["books"] => bank::books(),
        _ => Err("no such request".into()),
    }
}

fn number(text: &str) -> Result<i64, String> {
    text.parse().map_err(|_| format!("CORRUPT: `{text}` is not a number"))
}

fn describe(error: impl Debug) -> String {
    format!("{error:?}")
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

bindings::export!(Teller with_types_in bindings);
