//! Fuzz targets for the decoders and parsers of `wattle-contracts`.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    unreachable_pub,
    reason = "a violated property stops the run; also compiled into a test"
)]

pub mod access;
pub mod audit;
pub mod blob_effect;
pub mod bundle;
#[path = "../change.rs"]
mod change;
pub mod control;
pub mod frame;
pub mod grant;
pub mod http;
pub mod manifest;
pub mod message;
pub mod migration;
pub mod name;
pub mod node_certificate;
#[path = "../place.rs"]
mod place;
pub mod quantity;
pub mod record;
pub mod secret;
pub mod section;
pub mod sql_effect;
pub mod store_import;
#[path = "../target.rs"]
pub mod target;
pub mod token;
mod written;

use change::flipped;
use target::Target;
use wattle_contracts::id::{Fingerprint, MeshId, NodeId, PublisherKey};
use wattle_contracts::key::SigningKey;
use wattle_contracts::trust::{Authority, UnixMillis};

/// All targets of this module.
pub const TARGETS: &[Target] = &[
    Target { name: "access", holds: access::holds, seeds: access::seeds },
    Target { name: "audit", holds: audit::holds, seeds: audit::seeds },
    Target { name: "blob_effect", holds: blob_effect::holds, seeds: blob_effect::seeds },
    Target { name: "bundle", holds: bundle::holds, seeds: bundle::seeds },
    Target { name: "control", holds: control::holds, seeds: control::seeds },
    Target { name: "frame", holds: frame::holds, seeds: frame::seeds },
    Target { name: "grant", holds: grant::holds, seeds: grant::seeds },
    Target { name: "http_body", holds: http::holds, seeds: http::seeds },
    Target { name: "manifest", holds: manifest::holds, seeds: manifest::seeds },
    Target { name: "message", holds: message::holds, seeds: message::seeds },
    Target { name: "migration", holds: migration::holds, seeds: migration::seeds },
    Target { name: "name", holds: name::holds, seeds: name::seeds },
    Target { name: "paper", holds: node_certificate::holds, seeds: node_certificate::seeds },
    Target { name: "quantity", holds: quantity::holds, seeds: quantity::seeds },
    Target { name: "record", holds: record::holds, seeds: record::seeds },
    Target { name: "secret", holds: secret::holds, seeds: secret::seeds },
    Target { name: "section", holds: section::holds, seeds: section::seeds },
    Target { name: "sql_effect", holds: sql_effect::holds, seeds: sql_effect::seeds },
    Target { name: "store_import", holds: store_import::holds, seeds: store_import::seeds },
    Target { name: "token", holds: token::holds, seeds: token::seeds },
];

/// The authority's key of the test mesh.
fn authority() -> SigningKey {
    SigningKey::from_seed([3; 32]).unwrap()
}

/// The fingerprint that is retained when the authority's key is rotated.
const STAYS: Fingerprint = Fingerprint([9; 16]);

/// The authority after its key was rotated to the member's key.
fn rotated() -> Authority {
    let at = UnixMillis(1_800_000_000_000);
    Authority::first(authority()).rotate_key(member(), at, at, &[STAYS].into()).unwrap()
}

fn mesh() -> MeshId {
    MeshId::from_bytes(authority().public())
}

/// The key of a member.
fn member() -> SigningKey {
    SigningKey::from_seed([4; 32]).unwrap()
}

fn node() -> NodeId {
    NodeId::from_bytes(member().public())
}

/// The key of an invitation.
fn invited() -> SigningKey {
    SigningKey::from_seed([9; 32]).unwrap()
}

fn publisher() -> PublisherKey {
    PublisherKey::from_bytes(member().public())
}
