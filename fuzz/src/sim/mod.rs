//! Fuzz targets for the parsers of `wattle-sim`.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    unreachable_pub,
    reason = "a violated property stops the run; also compiled into a test"
)]

#[path = "../place.rs"]
mod place;
pub mod scenario;
#[path = "../target.rs"]
pub mod target;

use target::Target;

/// All targets of this module.
pub const TARGETS: &[Target] =
    &[Target { name: "scenario", holds: scenario::holds, seeds: scenario::seeds }];
