//! The process of a node: obtaining its certificate, starting, and stopping.

mod credentials;
mod launcher;
mod lifecycle;
mod signals;
mod systemd;
mod threads;

pub use credentials::{admit, join_offline};
pub use launcher::{Launcher, end_with_parent};
pub use lifecycle::{DEFAULT_PORT, Ended, UpOptions, run};
