//! The SDK for Wattle providers that run as separate processes. A node starts the program and sends
//! it requests over a socket.
//!
//! A key-value store implements [`KeyValue`], and its program calls [`serve`]:
//!
//! ```no_run
//! # use wattle_provider::{KeyValue, KeysOfAll, Page, serve};
//! # struct Memory;
//! # impl KeyValue for Memory {
//! #     fn get(&self, _: &str, _: &str) -> Result<Option<Vec<u8>>, String> { Ok(None) }
//! #     fn set(&self, _: &str, _: &str, _: &[u8]) -> Result<(), String> { Ok(()) }
//! #     fn delete(&self, _: &str, _: &str) -> Result<(), String> { Ok(()) }
//! #     fn increment(&self, _: &str, _: &str, _: u64) -> Result<u64, String> { Ok(0) }
//! #     fn list_keys(&self, _: &str, _: Option<u64>) -> Result<Page, String> { Ok(Page::default()) }
//! #     fn all_keys(&self, _: Option<&str>) -> Result<KeysOfAll, String> { Ok(KeysOfAll::default()) }
//! # }
//! fn main() -> std::io::Result<()> {
//!     serve(|welcome| {
//!         eprintln!("serving {}", welcome.provider);
//!         Ok(Memory)
//!     })
//! }
//! ```
//!
//! The other contracts have [`serve_databases`], [`serve_containers`], [`serve_broker`] and [`serve_models`].
//!
//! The [`protocol`] needs only JSON and a socket, so a program in any language can implement it.

pub mod blobs;
mod error;
pub mod inference;
pub mod messages;
pub mod protocol;
mod serve;
pub mod sql;
mod store;

pub use error::Error;
pub use serve::{serve, serve_broker, serve_containers, serve_databases, serve_models};
pub use store::{KeyValue, KeysOfAll, Page};
