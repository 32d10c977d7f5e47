//! The vocabulary of Wattle: identities, certificates, artifacts, records, manifests
//! and the messages between nodes.
//!
//! Called by every other crate. It never does I/O, never starts a thread, never reads a clock
//! and never draws a random number: times and keys come in as arguments.

pub mod artifact;
pub mod audit;
pub mod bundle;
pub mod call;
pub mod consensus;
pub mod control;
pub mod credential;
pub mod http;
pub mod id;
pub mod key;
pub mod manifest;
pub mod merge;
pub mod message;
pub mod provider;
pub mod quantity;
pub mod record;
pub mod redact;
pub mod schedule;
pub mod seal;
pub mod secret;
pub mod signed_statement;
pub mod store_identity;
pub mod trust;
pub mod websocket;
pub mod wire;
