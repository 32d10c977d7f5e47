//! The process of a node: obtaining its certificate, starting, and stopping.

mod credentials;
mod lifecycle;
mod systemd;
mod threads;

pub use credentials::admit;
pub use lifecycle::run;
pub use lifecycle::{DEFAULT_PORT, UpOptions};
