//! Opens the user's browser, if there is one.

use std::env;
use std::process::Stdio;

use tokio::process::Command;

/// Opens `link`, or asks the user to.
pub(super) fn open(link: &str) {
    let has_screen = ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| env::var_os(name).is_some());
    // A browser must not run as root, since it would be used for other sites too.
    let is_root = rustix::process::geteuid().is_root();
    let opened = has_screen && !is_root && start(link).is_ok();
    if !opened {
        eprintln!("open this link in a browser on this machine; Ctrl-C stops the dashboard");
    }
}

fn start(link: &str) -> std::io::Result<()> {
    let mut command = Command::new("xdg-open");
    command.arg(link).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    // Ctrl-C stops the dashboard, but not the browser.
    command.process_group(0).spawn().map(drop)
}
