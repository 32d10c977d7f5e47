//! Upgrades of Wattle itself.
//!
//! A site begins once the pilots have proven the release ([`Reports`]) and its window is open ([`Opening`]). Its nodes take
//! [`Turns`]. Each keeps its [`Programs`] on its disk, where the launcher finds the one to start, and ends a trial that has
//! failed. A trial that a lost connection may have spoilt is repeated ([`Attempts`]).

mod attempts;
#[cfg(test)]
mod chain_tests;
mod opening;
mod programs;
mod reports;
#[cfg(test)]
mod tests;
mod turns;

pub use attempts::{Attempts, Contact, ContactWatch, Retrial};
pub use opening::Opening;
pub use programs::{Baseline, Programs, Proof, Release, Standing, Trial, UpgradingNode};
pub use reports::{Gate, Reports, Seen};
pub use turns::{Delay, Peer, Surroundings, Turn, Turns, Vote, trial_time};
