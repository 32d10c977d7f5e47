//! The SDK for Wattle components.
//!
//! Compiled for WebAssembly, it calls the node, and a component imports only the functions that it uses. Compiled for any
//! other target, it uses in-memory fakes, so `cargo test` needs no node: see [`testing`].
//!
//! ```
//! use wattle_sdk::{Result, http, kv};
//!
//! http::handler!(count);
//!
//! fn count(request: http::Request) -> Result<String> {
//!     let visits = kv::open("visits")?.increment(request.uri().path(), 1)?;
//!     Ok(format!("{visits} visits\n"))
//! }
//!
//! let response = wattle_sdk::testing::request(count, "GET", "/tea", "")?;
//! assert_eq!(response.body(), "1 visits\n");
//! # Result::<()>::Ok(())
//! ```

pub mod blobs;
pub mod config;
mod error;
#[cfg(not(target_family = "wasm"))]
mod fakes;
#[cfg(target_family = "wasm")]
#[doc(hidden)]
pub mod host;
pub mod http;
pub mod kv;
pub mod log;
pub mod messages;
#[cfg(feature = "passwords")]
pub mod passwords;
pub mod secrets;
#[cfg(feature = "sql")]
pub mod sql;
#[cfg(not(target_family = "wasm"))]
pub mod testing;
pub mod timers;
pub mod websockets;

pub use error::{Error, ErrorKind, Result};
#[cfg(not(target_family = "wasm"))]
use fakes as backend;
#[cfg(target_family = "wasm")]
use host as backend;

/// Exports a handler whose interface has one function, which takes an event and returns `result<_, string>`.
#[doc(hidden)]
#[macro_export]
macro_rules! export_handler {
    ($module:ident, $event:ident, $handler:expr) => {
        const _: () = {
            const __HANDLE: fn($crate::$module::$event) -> ::std::result::Result<(), String> =
                |event| $handler(event).map_err(|error| format!("{error:#}"));

            #[cfg(not(target_family = "wasm"))]
            let _ = __HANDLE;
            #[cfg(target_family = "wasm")]
            {
                use $crate::host::$module::{Guest, handler, $event};
                struct Component;
                impl Guest for Component {
                    fn handle(event: $event) -> ::std::result::Result<(), String> {
                        __HANDLE(event.into())
                    }
                }
        handler::export!(Component with_types_in handler);
            }
        };
    };
}
