//! Links the interfaces of WASI 0.2 and 0.3 for `wattle-runtime`.
//!
//! wasmtime generates code for each host function, in the crate that names the type of the store's
//! data. For WASI that is a lot of code, and it rarely changes. So this crate defines that type,
//! [`StoreData`], and reaches the runtime's state through the trait [`WasiHost`].
//!
//! Functions that other crates call are neither generic nor `async`, and the tables of interfaces
//! are statics, not constants. Otherwise their code would be generated in the caller.

mod clock;
pub mod files;
mod filesystem;
pub mod http;
mod interface;
mod shadow;
pub mod sockets;
mod store;
pub mod wasi_2;
#[cfg(feature = "wasi-0-3")]
pub mod wasi_3;

pub use clock::ClockAndRandom;
pub use interface::HostInterface;
pub use store::{StoreData, WasiHost, instantiate, new_store};
