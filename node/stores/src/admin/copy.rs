//! Copies a store to another provider, embedded or external, and optionally switches the apps to it.
//!
//! The operator sends two requests: one to the destination's node, to grant access, and one to the source's node, to
//! run the copy.

mod ends;
mod plan;
mod requests;
mod steps;
mod task;
