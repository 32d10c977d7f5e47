//! Fuzz targets for parsers of the node and its command line. Their files are compiled in, since their crates need most of a node.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    unreachable_pub,
    reason = "a violated property stops the run; also compiled into a test"
)]

pub mod backup_database;
pub mod data_lines;
pub mod sqlite_log;
pub mod tail;
#[path = "../target.rs"]
pub mod target;

use target::Target;

/// All targets of this module.
pub const TARGETS: &[Target] = &[
    Target {
        name: "backup_database",
        holds: backup_database::holds,
        seeds: backup_database::seeds,
    },
    Target { name: "data_lines", holds: data_lines::holds, seeds: data_lines::seeds },
    Target { name: "sqlite_log", holds: sqlite_log::holds, seeds: sqlite_log::seeds },
    Target { name: "tail", holds: tail::holds, seeds: tail::seeds },
];
