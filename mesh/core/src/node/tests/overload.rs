//! A node whose peer is silent for a while, or that does not run itself.

use super::*;
use crate::membership::NodeStatus;

const QUIC: u64 = 1;
const TCP: u64 = 2;
const QUIC_ADDRESS: &str = "/ip4/192.0.2.2/udp/4747/quic-v1";
const TCP_ADDRESS: &str = "/ip4/192.0.2.2/tcp/4747";
const TICK: Duration = Duration::from_millis(200);
const SECOND: Duration = Duration::from_secs(1);

/// A node that has dialled its one peer over QUIC.
struct Shop {
    node: MeshNode<u64>,
    now: Time,
    rng: SmallRng,
}

impl Shop {
    fn new() -> Self {
        let mut shop = Self { node: node(1), now: Time::ZERO, rng: SmallRng::seed_from_u64(1) };
        shop.connect(QUIC, QUIC_ADDRESS);
        let addresses = [TCP_ADDRESS.to_owned()];
        shop.node.add_hint(shop.now, DialTarget::Node(id(2)), addresses, HintSource::Told);
        shop
    }

    fn connect(&mut self, connection: u64, address: &str) {
        let peer = (id(2), &CellName::default(), address.to_owned());
        let dialled = Dialled { target: None, address };
        self.node.handle_connected(self.now, connection, peer, Some(dialled));
        self.node.handle_usable(self.now, connection, &Idle);
    }

    fn hear(&mut self, connection: u64) {
        self.node.handle_received(self.now, connection, 60, Duration::ZERO);
    }

    fn tick(&mut self, late: Duration) -> Vec<Output<u64>> {
        self.now = self.now.plus(TICK + late);
        self.node.handle_late(self.now, late);
        self.node.handle_timeout(self.now, UnixMillis(0), &mut self.rng, &Idle);
        outputs(&mut self.node)
    }

    /// The time until an output of this kind, if nothing arrives.
    fn wait_for(&mut self, is_it: fn(&Output<u64>) -> bool) -> Duration {
        let begun = self.now;
        while !self.tick(Duration::ZERO).iter().any(is_it) {
            assert!(self.now.since(begun) < 60 * SECOND);
        }
        self.now.since(begun)
    }

    fn run_healthy(&mut self, seconds: u32) {
        for _ in 0..5 * seconds {
            self.tick(Duration::ZERO);
            self.hear(QUIC);
        }
    }
}

fn is_tcp_dial(output: &Output<u64>) -> bool {
    matches!(output, Output::DialOver(Transport::Tcp, _))
}

fn is_timeout(output: &Output<u64>) -> bool {
    matches!(output, Output::TimedOut(_))
}

#[test]
fn traffic_moves_to_tcp_only_if_quic_stays_silent_after_tcp_has_responded() {
    for (does_quic_respond, used) in [(true, QUIC), (false, TCP)] {
        let mut shop = Shop::new();
        shop.wait_for(is_tcp_dial);
        shop.connect(TCP, TCP_ADDRESS);
        assert_eq!(shop.node.connection(id(2)), Some(QUIC));

        if does_quic_respond {
            shop.hear(QUIC);
        }
        shop.tick(Duration::ZERO);
        assert_eq!(shop.node.connection(id(2)), Some(used));
    }
}

#[test]
fn a_peer_that_is_silent_on_both_transports_stays_on_quic() {
    let mut shop = Shop::new();
    shop.connect(TCP, TCP_ADDRESS);
    shop.hear(QUIC);
    for _ in 0..15 {
        shop.tick(Duration::ZERO);
        assert_eq!(shop.node.connection(id(2)), Some(QUIC));
    }

    shop.hear(TCP);
    shop.tick(Duration::ZERO);
    assert_eq!(shop.node.connection(id(2)), Some(TCP));
}

#[test]
fn each_false_alarm_delays_the_next_dial_over_tcp_until_it_is_forgotten() {
    let mut shop = Shop::new();
    let stall = |healthy_seconds| {
        shop.run_healthy(healthy_seconds);
        let waited = shop.wait_for(is_tcp_dial);
        shop.node.handle_dial_over_failed(Transport::Tcp, &DialTarget::Node(id(2)));
        waited
    };
    let [first, second, third, later] = [1, 1, 1, 121].map(stall);
    assert!(first <= 2 * SECOND && later <= 2 * SECOND, "{first:?}, {later:?}");
    assert!(first < second && second < third, "{second:?}, {third:?}");
}

#[test]
fn a_late_node_keeps_a_silent_connection_longer_until_it_has_recovered() {
    let timeout_after = |healthy_seconds| {
        let mut shop = Shop::new();
        shop.tick(5 * SECOND);
        shop.run_healthy(healthy_seconds);
        shop.wait_for(is_timeout)
    };
    assert!((8 * SECOND..16 * SECOND).contains(&timeout_after(1)));
    assert!(timeout_after(15) <= 5 * SECOND + TICK);
}

#[test]
fn a_suspect_does_not_become_unreachable_while_this_node_is_paused() {
    let mut shop = Shop::new();
    shop.node.handle_disconnected(shop.now, QUIC, &mut shop.rng, &Idle);
    shop.tick(60 * SECOND);
    assert_eq!(shop.node.status(id(2)), Some(NodeStatus::Suspect));

    (0..50).for_each(|_| _ = shop.tick(Duration::ZERO));
    assert_eq!(shop.node.status(id(2)), Some(NodeStatus::Unreachable));
}

#[test]
fn dials_that_fail_at_once_are_limited_to_a_burst_and_50_a_second() {
    let mut node = node(1);
    let mut rng = SmallRng::seed_from_u64(1);
    for number in 0..400 {
        let target = DialTarget::Address(format!("at {number}"));
        node.add_hint(Time::ZERO, target, [], HintSource::Flag);
    }

    let mut dials_at = |now| {
        let mut dials = 0;
        node.dial_due(now, &mut rng);
        while let Some(output) = node.poll_output() {
            if let Output::Dial(dial) = output {
                dials += 1;
                node.handle_dial_failed(now, &dial.target, &mut rng);
                node.dial_due(now, &mut rng);
            }
        }
        dials
    };
    assert_eq!(dials_at(Time::ZERO), 256);
    assert_eq!(dials_at(Time::since_start(SECOND)), 50);
}
