//! In-process mesh nodes that talk over real sockets on 127.0.0.1. This is one test binary, because
//! each binary would have to link the whole network stack.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test ends so")]
#![allow(clippy::indexing_slicing, reason = "a test ends so")]

mod admission;
mod artifacts;
mod attacks;
mod bad_input;
mod bad_records;
mod calls;
mod cells;
mod clocks;
mod common;
mod cut;
mod discovery;
mod gossip;
mod messages;
mod records;
mod relay;
mod renewal;
mod tcp;
