//! The watcher on systems without netlink, which lists the addresses periodically (getifaddrs(3)).

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::net::IpAddr;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use ipnet::IpNet;
use nix::ifaddrs::getifaddrs;
use nix::sys::socket::SockaddrStorage;
use tokio::time::{Interval, MissedTickBehavior, interval};

use crate::IfEvent;

const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Watches the addresses of all interfaces.
#[derive(Debug)]
pub struct IfWatcher {
    ticks: Interval,
    known: BTreeSet<IpNet>,
    events: VecDeque<IfEvent>,
}

impl IfWatcher {
    /// Creates a watcher, which first reports the existing addresses.
    pub fn new() -> io::Result<Self> {
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let known = networks()?;
        Ok(Self { ticks, events: known.iter().copied().map(IfEvent::Up).collect(), known })
    }

    /// Polls for the next change.
    pub fn poll_if_event(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<IfEvent>> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Poll::Ready(Ok(event));
            }
            ready!(self.ticks.poll_tick(cx));
            let current = networks()?;
            self.events.extend(self.known.difference(&current).copied().map(IfEvent::Down));
            self.events.extend(current.difference(&self.known).copied().map(IfEvent::Up));
            self.known = current;
        }
    }
}

fn networks() -> io::Result<BTreeSet<IpNet>> {
    let networks = getifaddrs()?.filter_map(|interface| {
        let address = ip(interface.address?)?;
        let mask = interface.netmask.and_then(ip);
        let network = mask.and_then(|mask| IpNet::with_netmask(address, mask).ok());
        Some(network.unwrap_or_else(|| address.into()))
    });
    Ok(networks.collect())
}

fn ip(address: SockaddrStorage) -> Option<IpAddr> {
    let ipv4 = address.as_sockaddr_in().map(|address| address.ip().into());
    ipv4.or_else(|| address.as_sockaddr_in6().map(|address| address.ip().into()))
}
