//! Requests that exceed the limits common to all backends.

use super::{BlobRequest, KeyValueRequest};

/// A key-value or blob request that no backend accepts.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The name of the bucket is too long.
    #[error("the bucket's name has more than {} bytes", KeyValueRequest::MAX_BUCKET)]
    BucketTooLong,
    /// The request has this many keys, which is too many.
    #[error(
        "{0} keys at once, where at most {max} are allowed: use smaller batches",
        max = KeyValueRequest::MAX_KEYS
    )]
    TooManyKeys(usize),
    /// A key is too long.
    #[error("a key has more than {} bytes", KeyValueRequest::MAX_KEY)]
    KeyTooLong,
    /// A value is too large.
    #[error("a value has more than {} bytes", KeyValueRequest::MAX_VALUE)]
    ValueTooLarge,
    /// The values of one operation are too large together.
    #[error(
        "the values have more than {} bytes together, which is the limit for one operation: use \
         smaller batches",
        KeyValueRequest::MAX_VALUES
    )]
    ValuesTooLarge,
    /// A time to live has this many milliseconds, which is none or too many.
    #[error("a time to live must be from 1 ms to 100 years, not {0} ms")]
    TimeToLive(u64),
    /// The name of a container is invalid.
    #[error(
        "`{0}` is not the name of a container: it must have 1 to {max} letters, digits, `-`, `_` \
         and `.`, and must not begin with `.`",
        max = BlobRequest::MAX_CONTAINER
    )]
    ContainerName(String),
    /// The name of an object has this many bytes, which is none or too many.
    #[error("the name of an object must have 1 to {max} bytes, not {0}", max = BlobRequest::MAX_OBJECT)]
    ObjectNameLength(usize),
    /// The name of an object is invalid.
    #[error(
        "`{0}` is not the name of an object: it has control characters, or `.` or `..` between slashes"
    )]
    ObjectName(String),
    /// A range of bytes ends before it starts.
    #[error("the range {start} to {end} is outside of `{object}`")]
    Range {
        /// The name of the object.
        object: String,
        /// The first byte.
        start: u64,
        /// The last byte.
        end: u64,
    },
    /// The request deletes too many objects.
    #[error("at most {} objects can be deleted at once", BlobRequest::MAX_OBJECTS)]
    TooManyObjects,
}
