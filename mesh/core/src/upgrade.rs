//! Upgrades of Wattle itself. The nodes of a cell take [`Turns`]. Each keeps its [`Programs`] on its disk, where the
//! launcher finds the one to start, and ends a trial that has failed.

mod programs;
#[cfg(test)]
mod tests;
mod turns;

pub use programs::{Baseline, Programs, Proof, Release, Standing, Trial, UpgradingNode};
pub use turns::{Delay, Peer, Surroundings, Turn, Turns};
