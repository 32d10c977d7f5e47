//! `bincode`, with limits.

use bincode::config::{Configuration, Limit, LittleEndian, Varint};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// No decoded message may claim more memory than this, in bytes, whatever its lengths say.
const MAX_DECODED: usize = 4 * 1024 * 1024;

const CONFIG: Configuration<LittleEndian, Varint, Limit<MAX_DECODED>> =
    bincode::config::standard().with_limit::<MAX_DECODED>();

/// The same limit for a message received as a body, whose length was already bounded on arrival.
const MAX_DECODED_BODY: usize = 32 * 1024 * 1024;

const LARGE: Configuration<LittleEndian, Varint, Limit<MAX_DECODED_BODY>> =
    bincode::config::standard().with_limit::<MAX_DECODED_BODY>();

/// The initial buffer size, in bytes. Most messages fit without a reallocation.
const TYPICAL_MESSAGE_BYTES: usize = 128;

/// An error from encoding or decoding a message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WireError {
    /// The bytes end too early, claim too much, or hold an unknown message.
    #[error("malformed message: {0}")]
    Malformed(String),
    /// Bytes are left over after the message.
    #[error("malformed message: {0} bytes after its end")]
    Trailing(usize),
    /// A frame's length exceeds the limit.
    #[error("a frame of {length} bytes, where at most {limit} are allowed")]
    TooLong {
        /// The length it claims, in bytes.
        length: usize,
        /// The longest allowed, in bytes.
        limit: usize,
    },
    /// The message does not fit the limits of its own format.
    #[error("a message that can't be encoded: {0}")]
    Unencodable(String),
}

/// Writes `message` as bytes.
pub fn encode<T: Serialize>(message: &T) -> Result<Vec<u8>, WireError> {
    let mut bytes = Vec::with_capacity(TYPICAL_MESSAGE_BYTES);
    encode_into(message, &mut bytes)?;
    Ok(bytes)
}

/// Reads a message that takes up all of `bytes`.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, WireError> {
    let (message, rest) = decode_first(bytes)?;
    match rest.len() {
        0 => Ok(message),
        left => Err(WireError::Trailing(left)),
    }
}

/// Reads a message that takes up all of `bytes`, and may be one that is too long for a frame.
pub fn decode_large<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, WireError> {
    let (message, used) = bincode::serde::decode_from_slice(bytes, LARGE)
        .map_err(|error| WireError::Malformed(error.to_string()))?;
    match bytes.len() - used {
        0 => Ok(message),
        left => Err(WireError::Trailing(left)),
    }
}

/// Decodes the message at the start of `bytes`, and returns it with the remaining bytes.
pub fn decode_first<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), WireError> {
    let (message, used) = bincode::serde::decode_from_slice(bytes, CONFIG)
        .map_err(|error| WireError::Malformed(error.to_string()))?;
    Ok((message, bytes.get(used..).unwrap_or_default()))
}

/// Decodes an enum to which a later version may have added trailing fields or variants. Returns
/// `None` for any variant after the first `known`.
pub fn decode_known<T: DeserializeOwned>(bytes: &[u8], known: u32) -> Result<Option<T>, WireError> {
    let malformed = |error: bincode::error::DecodeError| WireError::Malformed(error.to_string());
    let (kind, _): (u32, _) =
        bincode::serde::decode_from_slice(bytes, CONFIG).map_err(malformed)?;
    if kind >= known {
        return Ok(None);
    }
    let (message, _) = bincode::serde::decode_from_slice(bytes, CONFIG).map_err(malformed)?;
    Ok(Some(message))
}

/// Appends `message` to `out`.
pub(super) fn encode_into<T: Serialize>(message: &T, out: &mut Vec<u8>) -> Result<(), WireError> {
    bincode::serde::encode_into_std_write(message, out, CONFIG)
        .map(|_| ())
        .map_err(|error| WireError::Unencodable(error.to_string()))
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Now {
        One(u32),
        Two,
    }

    #[derive(Serialize)]
    enum Later {
        One(u32, String),
        #[allow(dead_code, reason = "it has the place that it has today")]
        Two,
        Three(Vec<u8>),
    }

    #[test]
    fn fields_of_a_later_version_are_skipped_and_the_rest_is_read() {
        let read = |message: &Later| decode_known::<Now>(&encode(message).unwrap(), 2);
        assert_eq!(read(&Later::One(7, "more".into())), Ok(Some(Now::One(7))));
        assert_eq!(read(&Later::Three(vec![1, 2])), Ok(None));
        // An older version still rejects the extra field.
        decode::<Now>(&encode(&Later::One(7, "more".into())).unwrap()).unwrap_err();
        decode_known::<Now>(&[0], 2).unwrap_err();
        decode_known::<Now>(&[], 2).unwrap_err();
    }
}
