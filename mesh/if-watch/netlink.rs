//! The watcher on Linux, where the kernel reports each change.

use std::io;
use std::task::{Context, Poll, ready};

use futures::future::FutureExt as _;
use futures::stream::{BoxStream, StreamExt as _, TryStreamExt as _};
use rtnetlink::packet_core::NetlinkPayload;
use rtnetlink::packet_route::RouteNetlinkMessage;
use rtnetlink::proto::Connection;
use rtnetlink::{MulticastGroup, new_multicast_connection};

use crate::IfEvent;
use crate::addresses::Addresses;

/// Watches the addresses of all interfaces.
pub struct IfWatcher {
    connection: Connection<RouteNetlinkMessage>,
    messages: BoxStream<'static, io::Result<RouteNetlinkMessage>>,
    addresses: Addresses,
}

impl std::fmt::Debug for IfWatcher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("IfWatcher").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}

impl IfWatcher {
    /// Creates a watcher, which first reports the existing addresses.
    pub fn new() -> io::Result<Self> {
        let groups = [MulticastGroup::Ipv4Ifaddr, MulticastGroup::Ipv6Ifaddr];
        let (connection, handle, changes) = new_multicast_connection(&groups)?;
        let present = handle.address().dump().execute();
        let present = present.map_ok(RouteNetlinkMessage::NewAddress).map_err(io::Error::other);
        let changes = changes.map_err(io::Error::other);
        let changes = changes.try_filter_map(async |(message, _)| match message.payload {
            NetlinkPayload::InnerMessage(message) => Ok(Some(message)),
            NetlinkPayload::Error(error) => Err(error.to_io()),
            _ => Ok(None),
        });
        let messages = present.chain(changes).boxed();
        Ok(Self { connection, messages, addresses: Addresses::default() })
    }

    /// Polls for the next change.
    pub fn poll_if_event(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<IfEvent>> {
        loop {
            if let Some(event) = self.addresses.next_event() {
                return Poll::Ready(Ok(event));
            }
            if self.connection.poll_unpin(cx).is_ready() {
                return Poll::Ready(Err(ended()));
            }
            match ready!(self.messages.poll_next_unpin(cx)) {
                Some(Ok(RouteNetlinkMessage::NewAddress(message))) => self.addresses.add(&message),
                Some(Ok(RouteNetlinkMessage::DelAddress(message))) => {
                    self.addresses.remove(&message)
                }
                Some(Ok(_)) => {}
                Some(Err(error)) => return Poll::Ready(Err(error)),
                None => return Poll::Ready(Err(ended())),
            }
        }
    }
}

fn ended() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the system stopped reporting address changes")
}
