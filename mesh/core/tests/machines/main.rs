//! Scenarios and property tests that drive the state machines through their public API. Tests that
//! inspect private state are unit tests beside the code.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests")]
#![allow(clippy::indexing_slicing, reason = "tests")]

mod cells;
mod consensus;
mod gateways;
mod hole_punching;
mod links;
mod membership;
mod mux;
mod outbox;
mod outcomes;
mod pacer;
mod problems;
mod redial;
mod renewal;
mod replicator;
mod reports;
mod rights;
mod rollout;
mod scaling;
mod survival;
mod timers;
