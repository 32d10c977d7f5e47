//! The capability providers that are built into every node.
//!
//! Each contract is one module, with its trait, backends, adapters and serving code. [`backends`] has the shared code.
//! The conformance suites are in `tests/providers`.

pub mod backends;
pub mod blobstore;
pub mod each_side;
pub mod error;
pub mod http;
pub mod inference;
pub mod keyvalue;
pub mod messaging;
pub mod replication;
pub mod sql;
