//! Fuzz targets for the decoders and parsers of `wattle-runtime`.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    unreachable_pub,
    reason = "a violated property stops the run; also compiled into a test"
)]

pub mod http;
pub mod sql_literals;
#[path = "../target.rs"]
pub mod target;
pub mod value;
pub mod wave;

use target::Target;

/// All targets of this module.
pub const TARGETS: &[Target] = &[
    Target { name: "http", holds: http::holds, seeds: http::seeds },
    Target { name: "sql_literals", holds: sql_literals::holds, seeds: sql_literals::seeds },
    Target { name: "value", holds: value::holds, seeds: value::seeds },
    Target { name: "wave", holds: wave::holds, seeds: wave::seeds },
];
