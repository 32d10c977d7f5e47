//! Fuzz targets for the decoders of the bytes that message brokers pass on from their publishers.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    unreachable_pub,
    reason = "a violated property stops the run; also compiled into a test"
)]

pub mod amqp;
pub mod amqp_url;
pub mod mqtt;
pub mod nats;
#[path = "../target.rs"]
pub mod target;

use target::Target;
use wattle_contracts::id::{BrokerName, Subject};

/// All targets of this module.
pub const TARGETS: &[Target] = &[
    Target { name: "amqp", holds: amqp::holds, seeds: amqp::seeds },
    Target { name: "amqp_url", holds: amqp_url::holds, seeds: amqp_url::seeds },
    Target { name: "mqtt", holds: mqtt::holds, seeds: mqtt::seeds },
    Target { name: "nats", holds: nats::holds, seeds: nats::seeds },
];

/// Maximum size of an input, in bytes. Larger ones would reach the decoders' limits, which have their own tests.
const MAX_INPUT_BYTES: usize = 16_000;

/// Splits an input into a name, whose length is its first byte, and the properties of a message.
fn name_and_properties(data: &[u8]) -> (&[u8], &[u8]) {
    let Some((length, rest)) = data.split_first() else { return (data, data) };
    rest.split_at(usize::from(*length).min(rest.len()))
}

fn assert_is_valid(name: &BrokerName) {
    assert_eq!(name.subject.as_str().parse::<Subject>().unwrap(), name.subject);
}
