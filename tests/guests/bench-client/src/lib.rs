//! Calls a node's services repeatedly, and times each call inside the component.
#![no_std]

extern crate alloc;

use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};
use core::fmt::Debug;

mod bindings {
    wit_bindgen::generate!({ path: "../wit/bench", world: "service-user", generate_all });
}
mod rally;

use bindings::exports::wattle::bench::client::Guest;
use bindings::wasi::clocks::monotonic_clock;
use bindings::wasi::keyvalue::batch;
use bindings::wasi::keyvalue::store::{self, Bucket};
use bindings::wattle::sql::database::{Connection, Error, Transaction, Value};

lean::stand!();

/// The value that is written.
const VALUE: [u8; 100] = [b'x'; 100];

/// Maximum number of keys and of bytes in one batch.
const BATCH: (u32, u32) = (1000, 4 << 20);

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

    fn transact(statements: u32, times: u32) -> Result<Vec<u64>, String> {
        let database = Connection::open("default").map_err(said)?;
        if database.query("SELECT 1 FROM sales LIMIT 1", &[]).is_err() {
            let create = "CREATE TABLE IF NOT EXISTS sales (id INTEGER PRIMARY KEY, item BLOB)";
            database.execute(create, &[]).map_err(said)?;
        }
        let (insert, row) = ("INSERT INTO sales (item) VALUES ($1)", [Value::Blob(VALUE.into())]);
        timed(times, || {
            if statements == 1 {
                return database.execute(insert, &row).map(drop).map_err(said);
            }
            let transaction = loop {
                match database.begin() {
                    Err(Error::Busy(_)) => {}
                    begun => break begun.map_err(said)?,
                }
            };
            for _ in 0..statements {
                transaction.execute(insert, &row).map_err(said)?;
            }
            Transaction::commit(transaction).map_err(said)
        })
    }

    fn fill(prefix: String, count: u32, size: u32) -> Result<(), String> {
        let bucket = bucket()?;
        batches(&prefix, count, size).try_for_each(|keys| {
            let pairs: Vec<_> =
                keys.into_iter().map(|key| (key, vec![b'x'; size as usize])).collect();
            batch::set_many(&bucket, &pairs).map_err(said)
        })
    }

    fn check(prefix: String, count: u32, size: u32) -> Result<(), String> {
        let (bucket, value) = (bucket()?, vec![b'x'; size as usize]);
        // The last ones first, so that it fails early while they arrive.
        batches(&prefix, count, size).rev().try_for_each(|keys| {
            let found = batch::get_many(&bucket, &keys).map_err(said)?;
            let right = found.iter().flatten().filter(|(_, found)| *found == value).count();
            if right == keys.len() { Ok(()) } else { Err("keys are missing".into()) }
        })
    }
}

fn batches(prefix: &str, count: u32, size: u32) -> impl DoubleEndedIterator<Item = Vec<String>> {
    let step = (BATCH.1 / size.max(1)).clamp(1, BATCH.0);
    (0..count).step_by(step as usize).map(move |first| {
        (first..count.min(first + step)).map(|number| format!("{prefix}-{number:06}")).collect()
    })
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
