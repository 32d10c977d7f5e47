//! A mesh in a box: the state machines that a real node runs, on a network, disks and clocks that
//! are made up from a seed.
//!
//! Nothing here is a model of the code under test: [`wattle_mesh_core`] itself decides, as it
//! does on a real node, and the [`SimulatedMesh`] only delivers, loses, delays and doubles what it sends,
//! cuts nodes off, kills them and starts them again. One thread, one queue of events, one seeded
//! source of randomness: the same seed gives the same run, down to the hash of its [`trace`].
//!
//! The simulator opens no socket, reads no wall clock and never sleeps.

pub mod explore;
mod machine;
pub mod mutant;
pub mod oracle;
pub mod queue;
pub mod report;
pub mod rng;
pub mod run;
pub mod scenario;
pub mod simulated_mesh;
pub mod trace;
pub mod wasm;

pub use machine::{Behaviour, Fidelity, GossipBy, OutsideHost, Settings};
pub use run::{Options, Outcome, run};
pub use scenario::Scenario;
pub use simulated_mesh::SimulatedMesh;
