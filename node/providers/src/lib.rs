//! The contracts of capability providers, and the backends that a node runs itself: embedded stores and processes.
//!
//! Each contract is one module, with its trait, adapters and serving code. [`backends`] has the shared code. The clients
//! of external servers are in `node/backends`, which depends on this crate. The conformance suites are in `tests/providers`.

pub mod backends;
pub mod blobstore;
pub mod each_side;
pub mod error;
pub mod http;
pub mod inference;
pub mod keyvalue;
pub mod messaging;
pub mod pauses;
pub mod replication;
pub mod sql;
