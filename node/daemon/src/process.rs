//! The process of a node: obtaining its certificate, starting, and stopping.

mod credentials;
mod launcher;
mod lifecycle;
mod own_site;
mod signals;
mod site_wait;
mod systemd;
mod threads;

pub use credentials::{admit, join_offline};
pub use launcher::{Launcher, end_with_parent};
pub use lifecycle::{DEFAULT_PORT, Ended, UpOptions, run};
pub use signals::StopSignals;

/// The warning for whoever starts a node of an unoptimised build; `None` in any other build.
pub const UNOPTIMIZED_WARNING: Option<&str> = if cfg!(unoptimized) {
    Some(
        "this build of Wattle is not optimised, and many times slower than a release; for real \
         use, install a package or build with `cargo build --release`",
    )
} else {
    None
};
