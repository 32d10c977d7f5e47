//! Watches this machine's addresses, with the API that libp2p expects.
//!
//! Replaces the crate of the same name, which mistakes the peer address of a point-to-point link
//! (PPP, many VPNs) for a local one. Two nodes joined only by such a link would never connect,
//! because each would take the other's address for its own.

#[cfg(target_os = "linux")]
mod addresses;
#[cfg(target_os = "linux")]
mod netlink;
#[cfg(not(target_os = "linux"))]
mod polling;

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::stream::Stream;
pub use ipnet::IpNet;
#[cfg(target_os = "linux")]
pub use netlink::IfWatcher;
#[cfg(not(target_os = "linux"))]
pub use polling::IfWatcher;

/// The label of a site's floating address. Such an address is not reported: a peer that dials it may reach another node.
pub const FLOATING_LABEL: &str = "wattle:floating";

/// A change of the local addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IfEvent {
    /// The address was added.
    Up(IpNet),
    /// The address was removed.
    Down(IpNet),
}

/// Re-exports the watcher at the path that libp2p uses.
pub mod tokio {
    pub use crate::IfWatcher;
}

impl Stream for IfWatcher {
    type Item = io::Result<IfEvent>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().poll_if_event(cx).map(Some)
    }
}
