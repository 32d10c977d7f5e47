//! The price list. Every node has a replica, so a till never waits for the office.

use crate::bindings::wasi::keyvalue::store::{self, Bucket, Error};

/// The price of an item in cents, without tax.
pub fn get(item: &str) -> Result<Option<u32>, String> {
    let value = open()?.get(item).map_err(describe)?;
    Ok(value.and_then(|bytes| String::from_utf8_lossy(&bytes).parse().ok()))
}

/// Sets the price of an item for all shops.
pub fn set(item: &str, cents: u32) -> Result<(), String> {
    open()?.set(item, cents.to_string().as_bytes()).map_err(describe)
}

fn open() -> Result<Bucket, String> {
    store::open("default").map_err(describe)
}

fn describe(error: Error) -> String {
    format!("the price list is not available: {error:?}")
}
