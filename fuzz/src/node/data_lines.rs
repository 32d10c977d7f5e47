//! A node's response with a store's data: lines of JSON, with unencoded bytes between them.

#[cfg_attr(not(test), expect(dead_code, reason = "only `data_lines` is a target"))]
#[path = "../../../node/api/src/json_lines.rs"]
mod json_lines;

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, stream};
use serde_json::{Value, json};

use crate::{Base64Bytes, DataLine};

/// The lines are independent of chunking, a cut only drops the last ones, and any bytes survive as an unencoded value.
pub fn holds(data: &[u8]) {
    let Some((&size, response)) = data.split_first() else { return };
    let size = usize::from(size) + 1;

    let lines = read(response, usize::MAX);
    assert_eq!(read(response, size), lines);
    assert!(lines.iter().rev().skip(1).all(Option::is_some));
    assert!(lines.starts_with(&read(&response[..response.len().saturating_sub(size)], size)));

    let head = format!("{}\n", json!(DataLine::Raw(response.len())));
    let wrapped = [head.as_bytes(), response, b"\"done\"\n"].concat();
    let expected = [DataLine::Value(Base64Bytes(response.to_vec())), DataLine::Done];
    assert_eq!(read(&wrapped, size), expected.map(|line| Some(json!(line))));
}

pub fn seeds() -> Vec<Vec<u8>> {
    vec![b"\x02{\"raw\":3}\na\nb{\"value\":\"YQ==\"}\n{\"entries\":1}\n\"done\"\n".to_vec()]
}

/// The lines of a response that arrives in parts of `size` bytes, with `None` for an error.
fn read(response: &[u8], size: usize) -> Vec<Option<Value>> {
    let parts = stream::iter(response.chunks(size).map(Bytes::copy_from_slice).map(Ok));
    let lines = json_lines::data_lines(parts, drop).map(|line| line.ok().map(|line| json!(line)));
    lines.collect().now_or_never().unwrap()
}
