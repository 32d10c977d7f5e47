//! Fuzz targets for the mesh's decoders, and for the state machines that handle messages from peers.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    unreachable_pub,
    reason = "a violated property stops the run; also compiled into a test"
)]

pub mod address;
#[path = "../change.rs"]
mod change;
pub mod consensus;
pub mod exchange;
pub mod gossip;
pub mod inventory;
pub mod mux;
pub mod patch;
pub mod segment;
pub mod signed_statement;
#[path = "../target.rs"]
pub mod target;
#[path = "../contracts/written.rs"]
mod written;

use target::Target;
use wattle_contracts::id::NodeId;
use wattle_contracts::key::SigningKey;

/// All targets of this module.
pub const TARGETS: &[Target] = &[
    Target { name: "address", holds: address::holds, seeds: address::seeds },
    Target { name: "consensus", holds: consensus::holds, seeds: consensus::seeds },
    Target { name: "exchange", holds: exchange::holds, seeds: exchange::seeds },
    Target { name: "fact", holds: signed_statement::holds, seeds: signed_statement::seeds },
    Target { name: "gossip", holds: gossip::holds, seeds: gossip::seeds },
    Target { name: "inventory", holds: inventory::holds, seeds: inventory::seeds },
    Target { name: "mux", holds: mux::holds, seeds: mux::seeds },
    Target { name: "patch", holds: patch::holds, seeds: patch::seeds },
    Target { name: "segment", holds: segment::holds, seeds: segment::seeds },
];

/// The key of a member.
fn member() -> SigningKey {
    SigningKey::from_seed([4; 32]).unwrap()
}

fn node(byte: u8) -> NodeId {
    NodeId::from_bytes([byte; 32])
}
