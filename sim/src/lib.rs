//! A deterministic simulator: the state machines of a real node, on a network, disks and clocks that are
//! simulated from a seed.
//!
//! The code under test is not modelled. [`wattle_mesh_core`] makes the decisions, as on a real node. The
//! [`SimulatedMesh`] only delivers, drops, delays and duplicates its messages, and partitions, kills and
//! restarts nodes. With one thread, one event queue and one seeded random source, the same seed gives the same
//! run, down to the hash of its [`trace`].
//!
//! The simulator opens no socket, reads no wall clock and never sleeps.

mod bundles;
#[cfg(test)]
mod chain;
pub mod explore;
mod machine;
pub mod mutant;
pub mod oracle;
pub mod outside;
pub mod queue;
pub mod report;
pub mod rng;
pub mod run;
pub mod scenario;
pub mod simulated_mesh;
pub mod sites;
pub mod stores;
pub mod trace;
pub mod wasm;

pub use machine::{Behaviour, Fidelity, GossipBy, Settings};
pub use outside::OutsideHost;
pub use run::{Options, RunOutcome, RunResult, Verdict, run};
pub use scenario::Scenario;
pub use simulated_mesh::SimulatedMesh;
