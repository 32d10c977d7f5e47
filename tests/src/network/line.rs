//! The line between a place and its network: its speed, its firewall and its byte counters.
//!
//! All of them act at the bridge, so a node gets no error for a dropped packet.

use std::net::SocketAddrV4;
use std::ops::Sub;
use std::sync::{Arc, OnceLock};

use super::Namespace;
use super::forwarder::{Forwarder, Shape};

/// A cable at a bridge.
#[derive(Debug)]
pub struct Line {
    bridge: Arc<Namespace>,
    /// The interface at the bridge.
    cable: String,
    /// The bridge's interface, unless the cable leads nowhere.
    switch: Option<String>,
    forwarder: OnceLock<Forwarder>,
    counters: OnceLock<()>,
}

/// The bytes of IP packets, including their headers, from the view of the place.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traffic {
    /// The bytes that it has sent.
    pub sent: u64,
    /// The bytes that it has received.
    pub received: u64,
}

impl Line {
    pub(super) fn new(bridge: &Arc<Namespace>, cable: &str, switch: Option<&str>) -> Arc<Self> {
        Arc::new(Self {
            bridge: Arc::clone(bridge),
            cable: cable.into(),
            switch: switch.map(Into::into),
            forwarder: OnceLock::new(),
            counters: OnceLock::new(),
        })
    }

    /// Sets the rate, delay and loss. The first call briefly interrupts the line; later ones don't.
    pub fn shape(&self, shape: Shape) {
        self.forwarder.get_or_init(|| self.insert_forwarder(shape)).reshape(shape);
    }

    /// Drops all UDP packets in both directions.
    pub fn block_udp(&self) {
        let rules = ["iifname", "oifname"];
        self.filter("udp", rules.map(|way| format!("{way} {} meta l4proto udp drop", self.cable)));
    }

    /// Undoes [`Line::block_udp`].
    pub fn unblock_udp(&self) {
        self.nft(&format!("delete table bridge udp_{}", self.cable));
    }

    /// Drops everything except TCP connections from the place to `server`, such as a proxy.
    pub fn only_to(&self, server: SocketAddrV4) {
        let (cable, address, port) = (&self.cable, server.ip(), server.port());
        let rules = [
            "ether type arp accept".into(),
            format!("iifname {cable} ip daddr {address} tcp dport {port} accept"),
            format!("oifname {cable} ip saddr {address} tcp sport {port} accept"),
            format!("iifname {cable} drop"),
            format!("oifname {cable} drop"),
        ];
        self.filter("only", rules);
    }

    /// The traffic since the first call, without the kernel's own ICMPv6 and IGMP. It is counted at the bridge's
    /// end of a shaped line: lost packets count as received, and not as sent.
    pub fn traffic(&self) -> Traffic {
        let table = format!("bridge count_{}", self.cable);
        self.counters.get_or_init(|| {
            self.nft(&format!("add table {table}"));
            for (hook, way) in [("prerouting", "iifname"), ("postrouting", "oifname")] {
                let packets = "ether type { ip, ip6 } meta l4proto != { icmpv6, igmp }";
                self.nft(&format!(
                    "add counter {table} {hook}_bytes; \
                     add chain {table} {hook} {{ type filter hook {hook} priority 0; }}; \
                     add rule {table} {hook} {way} {} {packets} counter name {hook}_bytes",
                    self.cable
                ));
            }
        });
        let listed = self.nft(&format!("list counters table {table}"));
        let mut counts = listed.split(" bytes ").skip(1).map(|rest| {
            let count = rest.split_whitespace().next().and_then(|count| count.parse().ok());
            count.expect("nft lists a number of bytes")
        });
        Traffic { sent: counts.next().unwrap(), received: counts.next().unwrap() }
    }

    /// Moves the cable to a bridge of its own. A TAP device takes its name and its place, so that all rules
    /// for the cable still apply.
    fn insert_forwarder(&self, shape: Shape) -> Forwarder {
        let (cable, switch) =
            (&self.cable, self.switch.as_ref().expect("the line leads somewhere"));
        let [inner, near, stub] = ["in", "tap", "br"].map(|kind| format!("{cable}-{kind}"));
        self.bridge.ip(&format!("link set {cable} down"));
        self.bridge.ip(&format!("link set {cable} name {inner}"));
        let forwarder = Forwarder::start(&self.bridge, [&near, cable], shape);
        self.bridge.ip(&format!("link add {stub} type bridge mcast_snooping 0"));
        for interface in [&stub, &inner, &near, cable] {
            // With a link-local IPv6 address, it would use the line itself.
            self.bridge.ip(&format!("link set {interface} addrgenmode none"));
        }
        self.bridge.ip(&format!("link set {stub} up"));
        for (interface, master) in [(&inner, &stub), (&near, &stub), (cable, switch)] {
            self.bridge.ip(&format!("link set {interface} master {master} up"));
        }
        forwarder
    }

    fn filter(&self, name: &str, rules: impl IntoIterator<Item = String>) {
        let table = format!("bridge {name}_{}", self.cable);
        let chain = format!("add chain {table} forward {{ type filter hook forward priority 0; }}");
        let rules = rules.into_iter().map(|rule| format!("; add rule {table} forward {rule}"));
        self.nft(&format!("add table {table}; {chain}{}", rules.collect::<String>()));
    }

    fn nft(&self, command: &str) -> String {
        self.bridge.exec("nft", &[command])
    }
}

impl Traffic {
    /// The bytes in both directions.
    pub fn total(self) -> u64 {
        self.sent + self.received
    }
}

impl Sub for Traffic {
    type Output = Self;

    fn sub(self, earlier: Self) -> Self {
        Self { sent: self.sent - earlier.sent, received: self.received - earlier.received }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream, UdpSocket};
    use std::time::{Duration, Instant};

    use super::*;
    use crate::network::Network;
    use crate::requirement::networks;
    use crate::wait::PATIENCE;

    #[test]
    fn a_line_delays_counts_and_filters_packets() {
        if !networks("a_line_delays_counts_and_filters_packets") {
            return;
        }
        let mut network = Network::new();
        let (here, there) = (network.place(), network.place());
        let line = here.line();
        line.shape(Shape::new(1000, 100, 0));
        let [sender, receiver] =
            [&here, &there].map(|place| place.enter(|| UdpSocket::bind("0.0.0.0:9").unwrap()));
        receiver.set_read_timeout(Some(PATIENCE)).unwrap();
        let send = |bytes| sender.send_to(&vec![0; bytes], (there.address(), 9)).unwrap();
        let receive = || receiver.recv(&mut [0; 1000]).unwrap();
        let servers = [80, 81].map(|port| SocketAddrV4::new(there.address(), port));
        let _listeners = there.enter(|| servers.map(|server| TcpListener::bind(server).unwrap()));
        let connects = |server: SocketAddrV4, timeout| {
            here.enter(|| TcpStream::connect_timeout(&server.into(), timeout).is_ok())
        };

        let (before, begun) = (line.traffic(), Instant::now());
        assert_eq!(send(100), receive());
        assert!(begun.elapsed() >= Duration::from_millis(50));
        assert_eq!(line.traffic() - before, Traffic { sent: 128, received: 0 });

        // The line keeps the order, so the datagram is gone once the connection is made.
        line.block_udp();
        send(1);
        assert!(connects(servers[1], PATIENCE));
        line.unblock_udp();
        assert_eq!(send(2), receive());

        line.only_to(servers[0]);
        assert!(connects(servers[0], PATIENCE));
        assert!(!connects(servers[1], Duration::from_millis(300)));
        network.cut_between(&here, &there);
        assert!(!connects(servers[0], Duration::from_millis(300)));
    }
}
