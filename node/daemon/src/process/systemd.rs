//! Notifications to systemd (sd_notify(3)).

use std::ffi::OsStr;
#[cfg(target_os = "linux")]
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

/// Time that a node needs to stop after its drain.
const STOP_MARGIN: Duration = Duration::from_secs(20);

/// Reports that the node is ready.
pub(super) fn ready() {
    notify("READY=1");
}

/// Reports that the node is stopping, and extends the unit's timeout so that it does not cut `drain` short.
pub(super) fn stopping(drain: Duration) {
    let time = drain.saturating_add(STOP_MARGIN);
    notify(&format!("STOPPING=1\nEXTEND_TIMEOUT_USEC={}", time.as_micros()));
}

fn notify(message: &str) {
    let Some(to) = std::env::var_os("NOTIFY_SOCKET").filter(|to| !to.is_empty()) else { return };
    if let Err(error) = send(&to, message.as_bytes()) {
        tracing::warn!(%error, "failed to notify the service manager");
    }
}

fn send(to: &OsStr, message: &[u8]) -> std::io::Result<()> {
    let address = match to.as_bytes() {
        #[cfg(target_os = "linux")]
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(to)?,
    };
    UnixDatagram::unbound()?.send_to_addr(message, &address).map(|_| ())
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    #[test]
    fn a_service_manager_is_notified_by_path_and_by_abstract_name() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("notify");
        let name = format!("wattle-test-{}", path.display());
        let by_name = SocketAddr::from_abstract_name(&name).unwrap();
        for (to, socket) in [
            (path.clone().into_os_string(), UnixDatagram::bind(&path).unwrap()),
            (format!("@{name}").into(), UnixDatagram::bind_addr(&by_name).unwrap()),
        ] {
            send(&to, b"READY=1").unwrap();
            let mut message = [0; 16];
            let length = socket.recv(&mut message).unwrap();
            assert_eq!(&message[..length], b"READY=1");
        }
    }
}
