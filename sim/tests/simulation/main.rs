//! Tests of the simulator, and of the mesh in it. They are one program, since each takes seconds to link.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "tests")]

mod bridges;
mod common;
mod corpus;
mod couriers;
mod fallback;
mod found;
mod golden;
mod gossip;
mod idle_cell;
mod library;
mod metered;
mod mutants;
mod overload;
mod quic;
mod records;
mod simulated_cells;
mod simulated_mesh;
mod site_values;
mod sites;
mod timers;
mod verdicts;
mod versions;
mod wasm;
mod windows;

/// The allocator of the `wattle` binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
