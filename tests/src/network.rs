//! A network for one test: network namespaces connected to one bridge.
//! [`networks`](crate::requirement::networks) checks the prerequisites.

mod forwarder;
mod line;
mod namespace;

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use tokio::net::TcpSocket;

pub use self::forwarder::Shape;
pub use self::line::{Line, Traffic};
use self::namespace::{Namespace, sweep};

/// The default port of a node.
const NODE_PORT: u16 = 4747;

/// A counter that makes the networks of this process unique.
static NETWORKS: AtomicU32 = AtomicU32::new(0);

/// A bridge in a namespace of its own, and places that are wired to it.
#[derive(Debug)]
pub struct Network {
    /// The prefix of the names of all its namespaces.
    prefix: String,
    bridge: Arc<Namespace>,
    /// The link between the bridges.
    link: Arc<Line>,
    places: u8,
}

/// A host for a node: a namespace with one interface, `eth0`.
#[derive(Debug, Clone)]
pub struct Place {
    namespace: Arc<Namespace>,
    /// The other end of the cable, at the bridge or at the router.
    cable: String,
    bridge: Arc<Namespace>,
    address: Ipv4Addr,
    line: Arc<Line>,
}

/// The NAT type of a place's router. Both types admit only replies (address and port-dependent filtering in
/// RFC 4787).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Nat {
    /// One external port per internal port, for any destination: a port-restricted cone.
    Cone,
    /// A different external port for each destination.
    Symmetric,
}

impl Network {
    /// A bridge without places.
    pub fn new() -> Self {
        sweep();
        let number = NETWORKS.fetch_add(1, Ordering::Relaxed);
        let prefix = format!("wattle-{}-{number}", std::process::id());
        let bridge = Arc::new(Namespace::new(format!("{prefix}-bridge")));
        // Without snooping, so that multicast reaches everybody from the first packet on.
        bridge.ip("link add br0 type bridge mcast_snooping 0");
        bridge.ip("link set br0 up");
        let link = Line::new(&bridge, "thin0", Some("br0"));
        Self { prefix, bridge, link, places: 0 }
    }

    /// Adds a place on the bridge.
    pub fn place(&mut self) -> Place {
        self.place_at(Some("br0"))
    }

    /// Adds a place whose cable has a carrier, but leads to no bridge. Its kernel sends nothing by itself.
    pub fn isolated_place(&mut self) -> Place {
        self.place_at(None)
    }

    fn place_at(&mut self, switch: Option<&str>) -> Place {
        let (namespace, cable, address) = self.wire(switch);
        // A default route to nowhere, so that a node's attempts to contact external hosts send packets.
        namespace.ip("route add default via 10.77.0.254");
        let line = Line::new(&self.bridge, &cable, switch);
        Place { namespace, cable, bridge: Arc::clone(&self.bridge), address, line }
    }

    /// Makes a second bridge, joined to the first by one link.
    pub fn lay_link(&mut self) {
        self.bridge.ip("link add br1 type bridge mcast_snooping 0");
        self.bridge.ip("link set br1 up");
        self.bridge.ip("link add thin0 type veth peer name thin1");
        self.bridge.ip("link set thin0 master br0 up");
        self.bridge.ip("link set thin1 master br1 up");
    }

    /// The link between the bridges, as the line of all places behind it.
    pub fn link(&self) -> &Line {
        &self.link
    }

    /// Adds a place on the second bridge.
    pub fn place_behind_link(&mut self) -> Place {
        self.place_at(Some("br1"))
    }

    /// Disconnects the link between the bridges.
    pub fn unplug_link(&self) {
        self.bridge.ip("link set thin0 down");
    }

    /// Reconnects the link between the bridges.
    pub fn plug_link(&self) {
        self.bridge.ip("link set thin0 up");
    }

    /// The bytes that have crossed the link between the bridges in both directions, including Ethernet headers.
    pub fn link_bytes(&self) -> u64 {
        let read =
            |name| self.bridge.exec("cat", &[&format!("/sys/class/net/thin0/statistics/{name}")]);
        ["rx_bytes", "tx_bytes"].map(|name| read(name).trim().parse::<u64>().unwrap()).iter().sum()
    }

    /// Drops all traffic from and to `place` on the link between the bridges.
    pub fn keep_from_link(&self, place: &Place) {
        self.nft("add table bridge cut");
        self.nft("add chain bridge cut forward { type filter hook forward priority 0; }");
        for link in ["thin0", "thin1"] {
            for (from, to) in [(link, place.cable.as_str()), (place.cable.as_str(), link)] {
                self.nft(&format!("add rule bridge cut forward iifname {from} oifname {to} drop"));
            }
        }
    }

    /// Adds a place behind its own router. All such places have the same internal address, as in many homes.
    pub fn place_behind(&mut self, nat: Nat) -> Place {
        let (router, uplink, _) = self.wire(Some("br0"));
        let line = Line::new(&self.bridge, &uplink, Some("br0"));
        let address = Ipv4Addr::new(192, 168, 1, 2);
        let namespace = Arc::new(Namespace::new(format!("{}-in", router.0)));
        let cable = "lan0".to_owned();
        let other_end = format!("eth0 netns {}", namespace.0);
        router.ip(&format!("link add {cable} type veth peer name {other_end}"));
        router.ip(&format!("link set {cable} up"));
        router.ip(&format!("address add 192.168.1.1/24 dev {cable}"));
        namespace.ip("link set lo up");
        namespace.ip("link set eth0 up");
        namespace.ip(&format!("address add {address}/24 dev eth0"));
        namespace.ip("route add default via 192.168.1.1");
        router.exec("sh", &["-c", "echo 1 > /proc/sys/net/ipv4/ip_forward"]);
        let nft = |command: &str| drop(router.exec("nft", &[command]));
        let masquerade = match nat {
            Nat::Cone => "masquerade",
            Nat::Symmetric => "masquerade fully-random",
        };
        nft("add table ip nat");
        nft("add chain ip nat out { type nat hook postrouting priority 100; }");
        nft(&format!("add rule ip nat out oifname eth0 {masquerade}"));
        nft("add table inet wall");
        for hook in ["input", "forward"] {
            nft(&format!("add chain inet wall {hook} {{ type filter hook {hook} priority 0; }}"));
            let strange = "iifname eth0 ct state != { established, related } drop";
            nft(&format!("add rule inet wall {hook} {strange}"));
        }
        Place { namespace, cable, bridge: router, address, line }
    }

    /// A namespace with a cable into a bridge (if any), the cable's end there, and an address.
    fn wire(&mut self, switch: Option<&str>) -> (Arc<Namespace>, String, Ipv4Addr) {
        self.places += 1;
        let number = self.places;
        let address = Ipv4Addr::new(10, 77, 0, number);
        let namespace = Arc::new(Namespace::new(format!("{}-{number}", self.prefix)));
        let cable = format!("port{number}");
        let other_end = format!("eth0 netns {}", namespace.0);
        self.bridge.ip(&format!("link add {cable} type veth peer name {other_end}"));
        if let Some(switch) = switch {
            self.bridge.ip(&format!("link set {cable} master {switch} up"));
        } else {
            self.bridge.ip(&format!("link set {cable} up"));
            // With a link-local IPv6 address, it would look for routers.
            namespace.ip("link set eth0 addrgenmode none");
        }
        namespace.ip("link set lo up");
        // Without segmentation offload, the bridge sees the packets that a wire would carry.
        namespace.ip("link set eth0 gso_max_segs 1 up");
        namespace.ip(&format!("address add {address}/24 dev eth0"));
        (namespace, cable, address)
    }

    /// Makes the link between two places point-to-point, like a tunnel: each end has an address and knows the
    /// other's.
    pub fn make_point_to_point(&self, one: &Place, other: &Place) {
        for (here, there) in [(one, other), (other, one)] {
            here.namespace.ip("address flush dev eth0 scope global");
            let addresses = format!("{} peer {}", here.address, there.address);
            here.namespace.ip(&format!("address add {addresses} dev eth0"));
        }
    }

    /// Drops only the packets from `from` to `to`. ARP and neighbour discovery still pass: otherwise `to`
    /// could soon send nothing either, and the partition would be two-way.
    pub fn cut_one_way(&self, from: &Place, to: &Place) {
        self.nft("add table bridge cut");
        self.nft("add chain bridge cut forward { type filter hook forward priority 0; }");
        let ports = format!("iifname {} oifname {}", from.cable, to.cable);
        let data = "ether type != arp meta l4proto != ipv6-icmp";
        self.nft(&format!("add rule bridge cut forward {ports} {data} drop"));
    }

    /// Drops all packets between two places.
    pub fn cut_between(&self, one: &Place, other: &Place) {
        self.cut_one_way(one, other);
        self.cut_one_way(other, one);
    }

    /// Changes the external address of a place's router, as an ISP does.
    pub fn readdress(&mut self, place: &Place) {
        self.places += 1;
        let address = Ipv4Addr::new(10, 77, 0, self.places);
        place.bridge.ip("address flush dev eth0");
        place.bridge.ip(&format!("address add {address}/24 dev eth0"));
    }

    /// Heals all partitions.
    pub fn heal(&self) {
        self.nft("delete table bridge cut");
    }

    fn nft(&self, command: &str) {
        self.bridge.exec("nft", &[command]);
    }
}

impl Default for Network {
    fn default() -> Self {
        Self::new()
    }
}

impl Place {
    /// Its address.
    pub fn address(&self) -> Ipv4Addr {
        self.address
    }

    /// The join address of a node in this place.
    pub fn join_address(&self) -> String {
        format!("{}:{NODE_PORT}", self.address)
    }

    /// A command that runs `program` in this namespace, without a wrapper process.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.namespace.0]).arg(program);
        command
    }

    /// A TCP socket in this namespace, with which the test reaches its loopback addresses.
    pub fn tcp_socket(&self) -> TcpSocket {
        self.enter(|| TcpSocket::new_v4().unwrap())
    }

    /// Runs `work` on a thread in this namespace, to create sockets there.
    pub fn enter<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        self.namespace.enter(work)
    }

    /// Its line to the network. Behind a router, that is the router's line.
    pub fn line(&self) -> &Line {
        &self.line
    }

    /// Pulls the cable.
    pub fn unplug(&self) {
        self.bridge.ip(&format!("link set {} down", self.cable));
    }

    /// Puts the cable back.
    pub fn plug(&self) {
        self.bridge.ip(&format!("link set {} up", self.cable));
    }

    /// Drops all outgoing packets. Incoming ones still arrive.
    pub fn mute(&self) {
        self.nft("add table inet mute");
        self.nft("add chain inet mute out { type filter hook output priority 0; policy drop; }");
        self.nft("add rule inet mute out oif lo accept");
    }

    /// Drops incoming packets except replies, like a stateful firewall.
    pub fn wall_in(&self) {
        self.nft("add table inet wall");
        self.nft("add chain inet wall in { type filter hook input priority 0; policy drop; }");
        self.nft("add rule inet wall in iif lo accept");
        self.nft("add rule inet wall in ct state { established, related } accept");
    }

    /// Undoes [`Place::mute`].
    pub fn unmute(&self) {
        self.nft("delete table inet mute");
    }

    /// Starts counting outgoing packets that are not mesh traffic: those to addresses outside this network, or
    /// to ports other than those of nodes and multicast DNS.
    pub fn watch(&self) {
        self.nft("add table inet watch");
        self.nft("add counter inet watch strange");
        self.nft("add chain inet watch out { type filter hook output priority 0; }");
        let rule = |rule: &str| self.nft(&format!("add rule inet watch out {rule}"));
        rule("oif lo accept");
        // The kernel's own traffic: neighbour discovery and multicast groups.
        rule("meta l4proto { icmp, icmpv6, igmp } accept");
        rule("ip daddr 224.0.0.251 udp dport 5353 accept");
        // Nodes also have link-local IPv6 addresses.
        for network in ["ip daddr 10.77.0.0/24", "ip6 daddr fe80::/10"] {
            for port in ["udp dport", "tcp dport", "tcp sport"] {
                rule(&format!("{network} {port} {NODE_PORT} accept"));
            }
        }
        rule("ip6 daddr ff02::fb udp dport 5353 accept");
        rule("counter name strange");
    }

    /// Number of packets counted since [`Place::watch`].
    pub fn strange_packets(&self) -> u64 {
        let said = self.nft("list counter inet watch strange");
        let mut words = said.split_whitespace();
        words.find(|word| *word == "packets").expect("nft tells packets");
        words.next().and_then(|count| count.parse().ok()).expect("nft tells how many")
    }

    /// Number of all packets that its interface has sent, including ARP and multicast.
    pub fn sent_packets(&self) -> u64 {
        let count = self.namespace.exec("cat", &["/sys/class/net/eth0/statistics/tx_packets"]);
        count.trim().parse().expect("the counter is a number")
    }

    fn nft(&self, command: &str) -> String {
        self.namespace.exec("nft", &[command])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requirement::networks;

    #[test]
    fn traffic_to_destinations_outside_the_mesh_is_counted() {
        let test = "traffic_to_destinations_outside_the_mesh_is_counted";
        if !networks(test) {
            return;
        }
        let mut network = Network::new();
        let (here, there) = (network.place(), network.place());
        let send = |to: &str| {
            let mut shell = here.command(Path::new("bash"));
            shell.args(["-c", &format!("echo x > /dev/udp/{to}")]);
            shell.output().unwrap();
        };
        here.watch();
        send(&format!("{}/{NODE_PORT}", there.address()));
        assert_eq!(here.strange_packets(), 0);
        send(&format!("{}/53", there.address()));
        send("192.0.2.1/4747");
        assert_eq!(here.strange_packets(), 2);
    }
}
