//! A harness for end-to-end tests: real processes of the real binary, used through the CLI and the API, on
//! networks that can be partitioned.
//!
//! Every process ends with the test that started it, and prints its log if that test failed.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "what fails in here is to fail the test"
)]

pub mod authority;
pub mod browser;
pub mod bundle;
pub mod certificate;
pub mod clock;
pub mod command;
pub mod disk;
pub mod http;
pub mod manifest;
pub mod mesh;
pub mod network;
pub mod node;
pub mod operator;
pub mod page;
pub mod paths;
pub mod ports;
mod preload;
pub mod process;
pub mod project;
pub mod publisher;
pub mod requirement;
pub mod seeds;
pub mod servers;
mod shared_code;
pub mod slow_disk;
pub mod steady;
pub mod stick;
pub mod ui;
pub mod up;
pub mod view;
pub mod wait;
pub mod wire;

pub use mesh::TestMesh;
pub use node::TestNode;
pub use operator::Operator;
pub use up::Up;
