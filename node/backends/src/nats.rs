//! The NATS client, shared by the key-value and messaging backends.

pub(crate) mod connection;
pub(crate) mod endpoint;
pub(crate) mod error;
pub(crate) mod jetstream;
pub(crate) mod login;
