//! The API of a node: its JSON types, its client, and the signing of the records that a node drafts.
//!
//! The command line talks to a running node only through this crate, and the daemon serves the same types. Nodes and command
//! lines of different releases work together, so a new field needs a default, and no field is renamed in JSON.

mod base64_wire;
mod client;
mod facts;
pub mod from_manifest;
pub mod https;
mod if_known;
mod json_lines;
mod names;
mod reach;
mod rollback;
pub mod signing;
pub mod tls;
mod types;
mod webhook_url;

pub use base64_wire::{Base64Wire, Base64WireError};
pub use client::credentials::read_key_proof;
pub use client::{
    ApiTransport, Client, ClientError, NetworkAddress, NetworkAddressError, USER_AGENT,
};
pub use if_known::IfKnown;
pub use json_lines::json_lines;
pub use names::Names;
pub use reach::Reached;
pub use rollback::RollbackTargets;
pub use types::*;
pub use webhook_url::{InvalidWebhookUrl, WebhookUrl};
