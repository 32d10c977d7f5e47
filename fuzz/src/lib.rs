//! Properties that must hold for any untrusted input, with one module for each decoder or parser.
//!
//! Each module has a function `holds`, which takes arbitrary bytes and panics if a property is violated: decoded
//! values survive a round trip, limits are respected, and nothing unsigned is trusted. The fuzz targets call these
//! functions, and so do the crates' own tests (`tests/corpus.rs` in each), with the inputs in `corpus/`.

#[cfg(feature = "brokers")]
pub mod brokers;
pub mod contracts;
#[cfg(feature = "mesh")]
pub mod mesh;
#[cfg(feature = "node")]
pub mod node;
#[cfg(feature = "runtime")]
pub mod runtime;
#[cfg(feature = "sim")]
pub mod sim;

// The types that `data_lines` expects at the root of its crate, without that crate's HTTP and TLS.
#[cfg(feature = "node")]
#[path = "../../node/api/src/types"]
pub mod api {
    pub mod data_access;
    pub mod store_import;
}
#[cfg(feature = "node")]
use api::{
    data_access::{Base64Bytes, DataLine},
    store_import::ImportedRows,
};
