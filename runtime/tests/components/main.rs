//! Running components: their permissions, their inputs, and their failures. This is one test
//! binary, because each binary would have to link the whole runtime.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "tests")]

mod adapters;
mod baseline;
mod bounds;
mod cache;
mod calls;
mod candidates;
mod common;
mod deterministic;
mod guests;
mod handlers;
mod limits;
mod output_gate;
mod passwords;
mod reuse;
mod shared_code;
#[cfg(feature = "wasi-0-3")]
mod wasi_3;
