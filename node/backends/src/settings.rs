//! Checks of settings that several backends share.

#[cfg(any(feature = "nats", feature = "onnx", feature = "postgres"))]
use std::ops::RangeInclusive;

use wattle_node_providers::error::InvalidValue;

/// The error for a password in a manifest.
#[cfg(any(
    feature = "amqp",
    feature = "mqtt",
    feature = "nats",
    feature = "postgres",
    feature = "redis"
))]
pub(crate) const NOT_PUBLIC: InvalidValue =
    InvalidValue::NotPublic { noun: "the password", name: "password" };

/// Parses the value of a setting that is a number in `range`.
#[cfg(any(feature = "nats", feature = "onnx", feature = "postgres"))]
pub(crate) fn number_in(text: &str, range: RangeInclusive<usize>) -> Result<usize, InvalidValue> {
    let number = text.parse().ok().filter(|number| range.contains(number));
    number.ok_or(InvalidValue::OutOfRange(range))
}
