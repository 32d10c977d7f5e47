//! The wall clocks of the other nodes, and the report to the operator if this machine's is wrong.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use wattle_contracts::control::Control;
use wattle_contracts::id::NodeId;
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::clock::{AgreedTime, OtherClocks, WrongClock};
use wattle_mesh_core::time::Time;

use super::Driver;

/// Interval at which peers are sent this node's time, so that they notice a drift.
const CLOCK_EXCHANGE_INTERVAL: Duration = Duration::from_secs(3600);

/// A step of the wall clock by more than this is sent to the peers at once.
const MAX_UNREPORTED_STEP: Duration = Duration::from_secs(5);

/// Number of keep-alive intervals for which the clock must be wrong before that is logged. After a
/// suspend, a machine needs a few to notice which peers it has lost, and until then its clock
/// appears to have jumped.
const INTERVALS_UNTIL_LOGGED: u32 = 13;

/// The state of the comparison of clocks.
#[derive(Debug, Default)]
pub(super) struct Clocks {
    others: OtherClocks,
    /// The time of the last broadcast to all peers, on the monotonic clock and the wall clock.
    sent: Option<(Time, UnixMillis)>,
    wrong_since: Option<Time>,
    is_logged: bool,
}

/// The clocks of the peers, at the last moment at which there were any.
#[derive(Debug, Default)]
pub(crate) struct PeerTimes {
    at: Option<Instant>,
    readings: BTreeMap<NodeId, UnixMillis>,
}

impl PeerTimes {
    pub(crate) fn agreed(&self, wall: UnixMillis, peers: &[NodeId]) -> AgreedTime {
        let elapsed = self.at.map_or(Duration::ZERO, |at| at.elapsed());
        let readings = peers.iter().filter_map(|peer| self.readings.get(peer));
        AgreedTime::new(wall, readings.map(|reading| reading.plus(elapsed)))
    }
}

impl Driver {
    /// Sends this node's time to a peer.
    pub(super) fn send_time(&self, peer: NodeId) {
        self.peers.tell(peer, Control::Clock(self.config.clock.now()));
    }

    pub(super) fn on_time(&mut self, now: Time, from: NodeId, theirs: UnixMillis) {
        let certificate = self.registry.certificate(from);
        // A clock that is known to be wrong says nothing about this one.
        if certificate.is_some_and(|one| WrongClock::before(&one, theirs).is_some()) {
            self.clocks.others.retain(|node| node != from);
        } else {
            self.clocks.others.heard(now, from, theirs);
        }
    }

    pub(super) fn update_clocks(&mut self, now: Time) {
        let wall = self.config.clock.now();
        let (sent_at, sent) = *self.clocks.sent.get_or_insert((now, wall));
        let step = Duration::from_millis(sent.plus(now.since(sent_at)).0.abs_diff(wall.0));
        if now.since(sent_at) >= CLOCK_EXCHANGE_INTERVAL || step > MAX_UNREPORTED_STEP {
            self.clocks.sent = Some((now, wall));
            for peer in self.machine.linked_peers() {
                self.send_time(peer);
            }
        }
        let machine = &self.machine;
        self.clocks.others.retain(|node| !machine.connections_to(node).is_empty());
        self.check_clock(now, wall);

        // A node that is far ahead takes its peers' certificates for expired, and disconnects. Their clocks still count.
        if !self.clocks.others.is_empty() {
            let offsets = self.clocks.others.offsets(now, wall);
            let readings = offsets
                .map(|(peer, by)| (peer, UnixMillis(wall.0.saturating_add_signed(by))))
                .collect();
            self.peer_times.send_replace(PeerTimes { at: Some(Instant::now()), readings });
        }
    }

    pub(super) fn check_clock(&mut self, now: Time, wall: UnixMillis) {
        let before = WrongClock::before(&self.registry.watch_own().borrow(), wall);
        let others = self.counted_clocks();
        self.registry.set_peer_time(before.and_then(|_| others.median(now)));
        // If the peers agree with this clock, the certificate was dated by a wrong one.
        let before = before.filter(|_| others.is_empty());
        let wrong = others.off(now, wall).map(WrongClock::Off).or(before);
        self.wrong_clock.send_replace(wrong);
        let Some(wrong) = wrong else {
            self.clocks.wrong_since = None;
            if std::mem::take(&mut self.clocks.is_logged) {
                tracing::info!("this machine's clock is correct again");
            }
            return;
        };
        let lasted = now.since(*self.clocks.wrong_since.get_or_insert(now));
        let is_certain =
            before.is_some() || lasted >= self.config.timing.keep_alive * INTERVALS_UNTIL_LOGGED;
        if is_certain && !std::mem::replace(&mut self.clocks.is_logged, true) {
            tracing::warn!(
                "{wrong}: correct it (timedatectl). Until then, this node and the others may hold \
                 back each other's changes, and timers run at the wrong times; see: wattle help wrong-clock"
            );
        }
    }

    pub(super) fn clock_offsets(&self) -> BTreeMap<NodeId, i64> {
        self.clocks.others.offsets(self.now(), self.config.clock.now()).collect()
    }

    /// Whether this clock is ahead of those of most peers, and of more than one.
    pub(super) fn is_clock_ahead(&self) -> bool {
        let off = self.counted_clocks().off(self.now(), self.config.clock.now());
        off.is_some_and(|off| off.is_ahead && off.from > 1)
    }

    fn counted_clocks(&self) -> OtherClocks {
        self.clocks.others.counted(&self.registry.rights(), self.cell_directory.own())
    }
}
