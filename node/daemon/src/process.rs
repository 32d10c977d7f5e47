//! The process of a node: how it comes by its certificate, how it starts, and how it stops.

mod credentials;
mod lifecycle;
mod systemd;
mod threads;

pub use credentials::admit;
pub use lifecycle::run;
pub use lifecycle::{DEFAULT_PORT, UpOptions};
