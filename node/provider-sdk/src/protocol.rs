//! The protocol between a node and a provider: frames with a JSON head, followed by raw data.
//!
//! A frame consists of the lengths of the head and of the data, each a big-endian `u32`, then the
//! head, then the data. Earlier versions ignore fields that later versions add to a head.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::{blobs, inference, messages, sql};

/// The protocol version described here. The node announces its version first.
pub const VERSION: u32 = 1;

/// The maximum length of a head, in bytes. It fits 1,000 keys with any JSON escaping.
pub const MAX_HEAD: usize = 32 << 20;

/// The maximum data in one frame, in bytes.
pub const MAX_DATA: usize = 16 << 20;

/// The size of the two length fields, in bytes.
pub const PREFIX: usize = 8;

/// The [feature](FullGreeting::features) of a provider that understands the requests from [`Request::Decrement`] to
/// [`Request::TimeToLive`]. It may still answer some of them with an error.
pub const ATOMICS: &str = "atomics";

/// The node's first frame.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    /// [`VERSION`].
    pub protocol: u32,
    /// The contract to serve, such as `wasi:keyvalue`.
    pub contract: String,
    /// The provider's name in the mesh: `shop/carts`.
    pub provider: String,
    /// The provider's settings, including its secrets.
    pub settings: BTreeMap<String, String>,
    /// A folder for the provider's files, which is also its working directory.
    pub folder: String,
}

/// The provider's first frame, once it is ready.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Greeting {
    /// The provider's protocol version, at most that of the node.
    pub protocol: u32,
    /// The number of concurrent requests that it accepts.
    #[serde(default = "one")]
    pub requests: u32,
    /// The error, if the provider can't serve.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A [`Greeting`] with its optional fields. Both are the same frame.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FullGreeting {
    /// The required fields.
    #[serde(flatten)]
    pub greeting: Greeting,
    /// The optional groups of requests that the provider understands, such as [`ATOMICS`]. It receives no others.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub features: Vec<String>,
}

fn one() -> u32 {
    1
}

/// A request from the node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Call {
    /// The request id, which the answer repeats.
    pub id: u64,
    /// The request.
    #[serde(flatten)]
    pub request: Request,
}

/// A request. A provider receives only those of its contract. Variants belong to `wasi:keyvalue` unless noted.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "kebab-case")]
pub enum Request {
    /// Answered with the size of the value, and the value as data.
    Get {
        /// The bucket.
        bucket: String,
        /// The key.
        key: String,
    },
    /// The value is the data.
    Set {
        /// The bucket.
        bucket: String,
        /// The key.
        key: String,
    },
    /// Deletes a key. A missing key is not an error.
    Delete {
        /// The bucket.
        bucket: String,
        /// The key.
        key: String,
    },
    /// Answered with `exists`.
    Exists {
        /// The bucket.
        bucket: String,
        /// The key.
        key: String,
    },
    /// Answered with at most 1,000 `keys`, and a `cursor` if there are more.
    ListKeys {
        /// The bucket.
        bucket: String,
        /// The cursor from the previous page.
        cursor: Option<u64>,
    },
    /// Answered with the new `number`, or with `signed` if that is negative. The value is stored as decimal digits.
    Increment {
        /// The bucket.
        bucket: String,
        /// The key.
        key: String,
        /// The amount to add.
        delta: u64,
    },
    /// Answered with the size of each value, and all values as data.
    GetMany {
        /// The bucket.
        bucket: String,
        /// The keys.
        keys: Vec<String>,
    },
    /// The values are the data, one after the other.
    SetMany {
        /// The bucket.
        bucket: String,
        /// The keys.
        keys: Vec<String>,
        /// The size of each value.
        sizes: Vec<usize>,
    },
    /// Deletes several keys. Missing keys are not an error.
    DeleteMany {
        /// The bucket.
        bucket: String,
        /// The keys.
        keys: Vec<String>,
    },
    /// Answered like [`Request::Increment`].
    Decrement {
        /// The bucket.
        bucket: String,
        /// The key.
        key: String,
        /// The amount to subtract.
        delta: u64,
    },
    /// Sets a value if the key has the expected one, and keeps its expiry. The data is the expected value, then the new one.
    /// Answered like [`Request::Get`], with the value before the request.
    Swap {
        /// The bucket.
        bucket: String,
        /// The key.
        key: String,
        /// The size of the expected value; `null` if the key must be missing.
        expected: Option<usize>,
    },
    /// Sets a value, which is the data, and its time to live.
    SetExpiring {
        /// The bucket.
        bucket: String,
        /// The key.
        key: String,
        /// The time to live, in milliseconds.
        ttl: u64,
    },
    /// Answered with `exists`.
    Expire {
        /// The bucket.
        bucket: String,
        /// The key.
        key: String,
        /// The new time to live, in milliseconds; `null` makes the key permanent.
        ttl: Option<u64>,
    },
    /// Answered with `exists`, and with the `number` of milliseconds if the key expires.
    TimeToLive {
        /// The bucket.
        bucket: String,
        /// The key.
        key: String,
    },
    /// Keys of all buckets: answered with at most 1,000 `pairs`, and `next` if there are more.
    AllKeys {
        /// The `next` from the previous page.
        from: Option<String>,
    },
    /// A health check, which must be answered at once.
    Health,
    /// The last request. It is answered after all others, and then the program exits.
    Drain,
    /// A request of `wattle:sql`.
    #[serde(untagged)]
    Sql(sql::Request),
    /// A request of `wasi:blobstore`.
    #[serde(untagged)]
    Blobs(blobs::Request),
    /// A request of `wattle:inference`.
    #[serde(untagged)]
    Inference(inference::Request),
    /// A request of `wattle:messaging`.
    #[serde(untagged)]
    Messages(messages::Request),
}

/// The response to a request. Fields that don't apply to the request are omitted.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Answer {
    /// The id of the request.
    pub id: u64,
    /// The error message, if the request failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The [kind](crate::Error::kind) of the error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The size of each value in the data, in bytes; `null` for a missing key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sizes: Option<Vec<Option<usize>>>,
    /// Whether a key exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exists: Option<bool>,
    /// Keys of a bucket, or objects of a container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<Vec<String>>,
    /// The cursor for the next page of keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cursor: Option<u64>,
    /// The value after an increment, or the number of rows that a statement changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub number: Option<u64>,
    /// The value after an increment, if it is negative.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed: Option<i64>,
    /// Pairs of bucket and key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pairs: Option<Vec<(String, String)>>,
    /// The provider's opaque cursor for the next page of pairs or objects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// The result of a query.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rows: Option<sql::Rows>,
    /// A container's creation time, if it exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created: Option<u64>,
    /// An object's metadata, if it exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<blobs::Object>,
    /// The output of a model.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inferred: Option<inference::Inferred>,
    /// A message from a broker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<messages::Received>,
}

/// A frame with this head, and with `data` as its data.
pub fn frame<T: Serialize>(head: &T, data: &[&[u8]]) -> io::Result<Vec<u8>> {
    let head = serde_json::to_vec(head).map_err(invalid)?;
    let size = data.iter().map(|piece| piece.len()).sum();
    check(head.len(), size)?;
    let mut frame = Vec::with_capacity(PREFIX + head.len() + size);
    for length in [head.len(), size] {
        frame.extend(u32::try_from(length).map_err(invalid)?.to_be_bytes());
    }
    frame.extend(head);
    data.iter().for_each(|piece| frame.extend_from_slice(piece));
    Ok(frame)
}

/// Parses the lengths of the head and the data from a frame's prefix.
pub fn lengths(prefix: [u8; PREFIX]) -> io::Result<(usize, usize)> {
    let both = u64::from_be_bytes(prefix);
    let length = |bits: u64| usize::try_from(bits & u64::from(u32::MAX)).map_err(invalid);
    let (head, data) = (length(both >> 32)?, length(both)?);
    check(head, data)?;
    Ok((head, data))
}

/// Reads a head.
pub fn head<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    serde_json::from_slice(bytes).map_err(invalid)
}

/// Splits data into values of these sizes, which must add up to its length.
pub fn values(data: &[u8], sizes: &[Option<usize>]) -> io::Result<Vec<Option<Vec<u8>>>> {
    let mut rest = data;
    let take = |size: &Option<usize>| -> io::Result<Option<Vec<u8>>> {
        let Some(size) = size else { return Ok(None) };
        let cut = rest.split_at_checked(*size);
        let (value, after) =
            cut.ok_or_else(|| invalid("the data is shorter than its declared sizes"))?;
        rest = after;
        Ok(Some(value.to_vec()))
    };
    let values = sizes.iter().map(take).collect::<io::Result<_>>()?;
    if rest.is_empty() {
        Ok(values)
    } else {
        Err(invalid("the data is longer than its declared sizes"))
    }
}

fn check(head: usize, data: usize) -> io::Result<()> {
    if head <= MAX_HEAD && data <= MAX_DATA {
        Ok(())
    } else {
        Err(invalid(format!(
            "a frame has {head} bytes in its head and {data} of data, but the limits are \
             {MAX_HEAD} and {MAX_DATA}"
        )))
    }
}

fn invalid(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_is_two_lengths_json_and_the_values_as_they_are() {
        let request = Request::Set { bucket: "b".into(), key: "k".into() };
        let bytes = frame(&Call { id: 7, request: request.clone() }, &[&[0, 255], b"x"]).unwrap();
        let json = br#"{"id":7,"do":"set","bucket":"b","key":"k"}"#;
        let prefix = [0, 0, 0, json.len() as u8, 0, 0, 0, 3];
        assert_eq!(bytes, [prefix.as_slice(), json.as_slice(), &[0, 255, b'x']].concat());
        let (prefix, rest) = bytes.split_first_chunk().unwrap();
        assert_eq!(lengths(*prefix).unwrap(), (json.len(), 3));
        let call: Call = head(rest.split_at(json.len()).0).unwrap();
        assert_eq!(call, Call { id: 7, request });
    }

    #[test]
    fn each_request_can_be_read_and_later_fields_are_ignored() {
        let read = |text: &str| head::<Call>(text.as_bytes()).unwrap().request;
        assert_eq!(read(r#"{"do":"health","id":1,"soon":true}"#), Request::Health);
        let most = u64::MAX;
        assert_eq!(
            read(&format!(r#"{{"id":1,"do":"list-keys","bucket":"b","cursor":{most}}}"#)),
            Request::ListKeys { bucket: "b".into(), cursor: Some(most) }
        );
        assert_eq!(
            read(r#"{"id":1,"do":"set-many","bucket":"b","keys":["a"],"sizes":[3]}"#),
            Request::SetMany { bucket: "b".into(), keys: vec!["a".into()], sizes: vec![3] }
        );
        assert_eq!(read(r#"{"id":1,"do":"all-keys"}"#), Request::AllKeys { from: None });
        let answer = Answer { id: 1, sizes: Some(vec![Some(2), None]), ..Answer::default() };
        assert_eq!(serde_json::to_string(&answer).unwrap(), r#"{"id":1,"sizes":[2,null]}"#);
    }

    #[test]
    fn an_oversized_or_inconsistent_frame_is_refused() {
        lengths([255; PREFIX]).unwrap_err();
        assert_eq!(values(b"abc", &[Some(1), None, Some(2)]).unwrap().len(), 3);
        values(b"abc", &[Some(4)]).unwrap_err();
        values(b"abc", &[Some(2)]).unwrap_err();
    }
}
