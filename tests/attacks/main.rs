//! Attacks on real nodes with processes and frames. `README.md` beside this file lists each attack and its
//! test. Handcrafted frames that need no whole node are in `mesh/net/tests/net/attacks.rs`.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "tests")]

mod artifacts;
mod belonging;
mod each_side;
mod grants;
mod guests;
mod liar;
mod outside;
mod people;
mod stolen_till;
mod taken_over;
