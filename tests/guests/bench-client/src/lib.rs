//! Calls a node's services repeatedly, and times each call inside the component.
#![no_std]

extern crate alloc;

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::Debug;

mod bindings {
    wit_bindgen::generate!({ path: "../wit/bench", world: "service-user", generate_all });
}
mod rally;

use bindings::exports::wattle::bench::client::Guest;
use bindings::wasi::clocks::monotonic_clock;
use bindings::wasi::keyvalue::store::{self, Bucket};
use bindings::wattle::sql::database::{Connection, Value};

lean::stand!();

/// The value that is written.
const VALUE: [u8; 100] = [b'x'; 100];

struct Client;

impl Guest for Client {
    fn read(key: String, times: u32) -> Result<Vec<u64>, String> {
        let bucket = bucket()?;
        timed(times, || match bucket.get(&key).map_err(said)? {
            Some(_) => Ok(()),
            None => Err(format!("there is nothing under `{key}`")),
        })
    }

    fn write(key: String, times: u32) -> Result<Vec<u64>, String> {
        let bucket = bucket()?;
        timed(times, || bucket.set(&key, &VALUE).map_err(said))
    }

    fn query(statement: String, number: i64, times: u32) -> Result<Vec<u64>, String> {
        let database = Connection::open("default").map_err(said)?;
        timed(times, || {
            let answer = database.query(&statement, &[Value::Integer(number)]).map_err(said)?;
            match answer.rows.len() {
                1 => Ok(()),
                rows => Err(format!("{rows} rows came back")),
            }
        })
    }
}

/// Runs `operation` repeatedly, and returns the duration of each run in nanoseconds.
fn timed(times: u32, operation: impl Fn() -> Result<(), String>) -> Result<Vec<u64>, String> {
    (0..times)
        .map(|_| {
            let begun = monotonic_clock::now();
            operation()?;
            Ok(monotonic_clock::now() - begun)
        })
        .collect()
}

fn bucket() -> Result<Bucket, String> {
    store::open("bench").map_err(said)
}

fn said(error: impl Debug) -> String {
    format!("{error:?}")
}

bindings::export!(Client with_types_in bindings);
