//! Numbers in a blob store. An object repeats its number, so that a torn or mixed one is noticed.

use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

use crate::bindings::wasi::blobstore::blobstore::{create_container, get_container};
use crate::bindings::wasi::blobstore::types::{IncomingValue, OutgoingValue};
use crate::{CHUNK, describe};

const CONTAINER: &str = "numbers";

/// The largest objects take several entries of a replica's log.
const MAX_REPEATS: u64 = 12_000;

pub(crate) fn prepare() -> Result<String, String> {
    get_container(CONTAINER).or_else(|_| create_container(CONTAINER)).map(|_| String::new())
}

pub(crate) fn upload(name: &str, number: i64) -> Result<String, String> {
    let value = OutgoingValue::new_outgoing_value();
    get_container(CONTAINER)?.write_data(name, &value)?;
    let stream = value.outgoing_value_write_body().map_err(describe)?;
    for chunk in content(number).chunks(CHUNK) {
        stream.blocking_write_and_flush(chunk).map_err(describe)?;
    }
    drop(stream);
    OutgoingValue::finish(value).map(|()| String::new())
}

pub(crate) fn download(name: &str) -> Result<String, String> {
    let container = get_container(CONTAINER)?;
    if !container.has_object(name)? {
        return Ok("0".into());
    }
    let bytes =
        IncomingValue::incoming_value_consume_sync(container.get_data(name, 0, u64::MAX)?)?;
    let number = bytes.first_chunk().map(|first| i64::from_be_bytes(*first));
    let number = number.filter(|number| content(*number) == bytes);
    number.map(|number| number.to_string()).ok_or_else(|| format!("CORRUPT: the object `{name}`"))
}

fn content(number: i64) -> Vec<u8> {
    number.to_be_bytes().repeat((1 + number.unsigned_abs() % MAX_REPEATS) as usize)
}
