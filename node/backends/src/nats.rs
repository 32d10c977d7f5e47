//! The NATS client, shared by the key-value and messaging backends.
//!
//! `async-nats` provides only the types of messages and of JetStream's API. Its client ends a connection at a subject or
//! a header that it can't parse, and a stream would repeat that message without end.

pub(crate) mod client;
pub(crate) mod connection;
pub(crate) mod endpoint;
pub(crate) mod error;
pub(crate) mod fuzzing;
pub(crate) mod jetstream;
mod link;
pub(crate) mod login;
mod protocol;
