//! Decides when a connection needs a keep-alive, and when it is dead, for QUIC and TCP alike.
//!
//! Any received byte is a sign of life, so a busy connection needs no keep-alives, and a full line
//! is not taken for a dead one. After silence, a keep-alive is sent. If nothing arrives after it,
//! the connection is first overdue, which has its peer probed, and then dead. Both timeouts count
//! from the keep-alive, follow the round trip, and grow while either end is [late](LocalHealth).
//!
//! QUIC acknowledges each packet, so its keep-alive needs no response. TCP's acknowledgement may come
//! from a proxy or from the kernel of a stopped process, so there it is a ping. A few pings are sent
//! on every connection, to measure the round trip.
//!
//! Bounds: constant state for each connection.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::{Rng, RngExt as _};
use wattle_contracts::control::Probe;

use crate::line::{self, Transport};
use crate::local_health::{Announcement, LocalHealth};
use crate::time::Time;

/// The keep-alive that needs no response. Every version ignores the acknowledgement of an unknown probe.
pub const ONE_WAY: Probe = Probe::Ack { nonce: 0 };

/// Silence after which a keep-alive is sent on a metered line. NATs forget a UDP mapping after 30 s
/// or more, and proxies close an idle tunnel after 60 s or more.
const METERED_QUIC_INTERVAL: Duration = Duration::from_secs(25);
const METERED_TCP_INTERVAL: Duration = Duration::from_secs(50);

/// Time after a keep-alive at which its response is overdue. An idle mobile radio takes seconds to wake up.
const GRACE: Duration = Duration::from_millis(300);
const METERED_GRACE: Duration = Duration::from_secs(4);

/// Maximum time between two measurements of the round trip, in intervals. The first ones are closer together.
const INTERVALS_PER_MEASUREMENT: u32 = 12;

/// Number of received bytes that are acknowledged over TCP. The sender of a long message hears
/// nothing else, since its ping waits behind that message.
const ACKNOWLEDGED_BYTES: u64 = 2048;

/// The timing on a local network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Config {
    /// Silence after which a keep-alive is sent.
    pub interval: Duration,
    /// Silence after which a connection is dead.
    pub idle_timeout: Duration,
}

/// An action for the driver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action<C> {
    /// Send a keep-alive, or an [`Announcement`].
    Send(C, Probe),
    /// The response to a keep-alive is overdue.
    Overdue(C),
    /// The connection is dead, and is no longer watched.
    Dead(C),
}

/// The keep-alives of all connections. `C` is the driver's id of a connection.
#[derive(Debug)]
pub struct KeepAlive<C> {
    config: Config,
    health: LocalHealth,
    watched: BTreeMap<C, Watch>,
    /// Nothing is due before this time.
    due: Time,
}

#[derive(Debug)]
struct Watch {
    transport: Transport,
    is_dialler: bool,
    is_metered: bool,
    /// The transport's estimate, and the time that the last ping took.
    round_trips: (Duration, Duration),
    heard: Time,
    /// The time of the last keep-alive, and the bytes received since.
    sent: Time,
    received_bytes: u64,
    /// The time of the first keep-alive after which nothing has arrived.
    unanswered: Option<Time>,
    is_overdue: bool,
    /// The time since which a call is in flight on a metered line, and nothing has arrived.
    awaited: Option<Time>,
    /// The nonce and the time of the ping that is being measured.
    ping: Option<(u64, Time)>,
    /// The time of the next measurement, and the pause after it. The first one is due when the connection becomes usable.
    measure_at: Time,
    measure_every: Duration,
    /// The lateness that this node has announced, and that the peer has.
    own_lateness: Announcement,
    peer_lateness: Announcement,
}

impl<C: Copy + Ord> KeepAlive<C> {
    /// Creates the machine without connections.
    pub fn new(config: Config) -> Self {
        Self { config, health: LocalHealth::default(), watched: BTreeMap::new(), due: Time::NEVER }
    }

    /// Starts to watch a connection.
    pub fn watch(&mut self, now: Time, connection: C, transport: Transport, is_dialler: bool) {
        let watch = Watch {
            transport,
            is_dialler,
            is_metered: false,
            round_trips: Default::default(),
            heard: now,
            sent: now,
            received_bytes: 0,
            unanswered: None,
            is_overdue: false,
            awaited: None,
            ping: None,
            measure_at: Time::NEVER,
            measure_every: self.config.interval,
            own_lateness: Announcement::default(),
            peer_lateness: Announcement::default(),
        };
        self.due = self.due.min(watch.wake_at(self.config, self.health));
        self.watched.insert(connection, watch);
    }

    /// Stops watching a connection.
    pub fn forget(&mut self, connection: C) {
        self.watched.remove(&connection);
    }

    /// Makes the keep-alives of a connection rare, except while calls wait on it.
    pub fn set_metered(&mut self, connection: C) {
        self.change(connection, |watch| watch.is_metered = true);
    }

    /// Has a connection pinged at once.
    pub fn check(&mut self, now: Time, connection: C) {
        self.change(connection, |watch| watch.measure_at = now);
    }

    /// Records received bytes, and the transport's estimate of the round trip.
    pub fn received(&mut self, now: Time, connection: C, bytes: u64, round_trip: Duration) {
        self.change(connection, |watch| {
            (watch.heard, watch.unanswered, watch.awaited) = (now, None, None);
            watch.is_overdue = false;
            watch.received_bytes = watch.received_bytes.saturating_add(bytes);
            watch.round_trips.0 = round_trip;
            // Not earlier: a silent peer may be too late to repeat it.
            watch.peer_lateness.expire(now);
        });
    }

    /// Records that the peer is late.
    pub fn announced(&mut self, connection: C, lateness: Announcement) {
        self.change(connection, |watch| watch.peer_lateness = lateness);
    }

    /// Handles the response to a ping. Returns the round trip, if that ping was being measured.
    pub fn acknowledged(&mut self, now: Time, connection: C, nonce: u64) -> Option<Duration> {
        let ping = &mut self.watched.get_mut(&connection)?.ping;
        let took = now.since(ping.take_if(|(own, _)| *own == nonce)?.1);
        self.change(connection, |watch| watch.round_trips.1 = took);
        Some(took)
    }

    /// Extends the running timeouts by a time in which this process did not run. The responses may
    /// be waiting in its sockets. `health` applies from the next tick on.
    pub fn postpone(&mut self, by: Duration, health: LocalHealth) {
        self.health = health;
        for since in self.watched.values_mut().filter_map(|watch| watch.unanswered.as_mut()) {
            *since = since.plus(by);
        }
    }

    /// Does the work that is due. `has_calls` tells whether a call is in flight on a connection.
    pub fn tick(
        &mut self,
        now: Time,
        has_calls: impl Fn(C) -> bool,
        rng: &mut impl Rng,
        out: &mut Vec<Action<C>>,
    ) {
        let Self { config, health, .. } = *self;
        let mut due = Time::NEVER;
        self.watched.retain(|&connection, watch| {
            if watch.is_metered && watch.awaited.is_none() && has_calls(connection) {
                watch.awaited = Some(now);
            }
            if watch.wake_at(config, health) <= now {
                if watch.dead_at(config, health) <= now {
                    out.push(Action::Dead(connection));
                    return false;
                }
                if watch.overdue_at(health) <= now {
                    watch.is_overdue = true;
                    out.push(Action::Overdue(connection));
                }
                if watch.send_at(config) <= now {
                    out.push(Action::Send(connection, watch.send(now, config, rng)));
                }
                if watch.announce_at(health) <= now {
                    out.push(Action::Send(connection, watch.own_lateness.renew(now, health)));
                }
            }
            due = due.min(watch.wake_at(config, health));
            true
        });
        self.due = due;
    }

    /// The next time at which [`KeepAlive::tick`] may have work, unless a call begins first.
    pub fn wake_at(&self) -> Time {
        self.due
    }

    /// Whether the response to a keep-alive is overdue, or the connection is dead.
    pub fn is_overdue(&self, connection: C) -> bool {
        self.watched.get(&connection).is_none_or(|watch| watch.is_overdue)
    }

    /// Whether a connection is metered.
    pub fn is_metered(&self, connection: C) -> bool {
        self.watched.get(&connection).is_some_and(|watch| watch.is_metered)
    }

    /// The round trip for timeouts on a connection. It includes the current queues.
    pub fn round_trip(&self, connection: C) -> Duration {
        self.watched.get(&connection).map(Watch::round_trip).unwrap_or_default()
    }

    /// The health that the peer has announced on a connection.
    pub fn peer_health(&self, connection: C) -> LocalHealth {
        self.watched.get(&connection).map(|watch| watch.peer_lateness.health()).unwrap_or_default()
    }

    fn change(&mut self, connection: C, change: impl FnOnce(&mut Watch)) {
        if let Some(watch) = self.watched.get_mut(&connection) {
            change(watch);
            self.due = self.due.min(watch.wake_at(self.config, self.health));
        }
    }
}

impl Watch {
    fn round_trip(&self) -> Duration {
        self.round_trips.0.max(self.round_trips.1).min(line::MAX_ROUND_TRIP)
    }

    fn timeout(&self, base: Duration) -> Duration {
        line::timeout(base, self.round_trip())
    }

    fn interval(&self, config: Config) -> Duration {
        match (self.is_metered, self.transport) {
            (false, _) => config.interval,
            (true, Transport::Quic) => METERED_QUIC_INTERVAL.max(config.interval),
            (true, Transport::Tcp) => METERED_TCP_INTERVAL.max(config.interval),
        }
    }

    fn wake_at(&self, config: Config, health: LocalHealth) -> Time {
        let sending = self.send_at(config).min(self.announce_at(health));
        sending.min(self.overdue_at(health)).min(self.dead_at(config, health))
    }

    /// The timeout that is `base` between punctual nodes on a local network.
    fn patience(&self, base: Duration, health: LocalHealth) -> Duration {
        self.timeout(health.or_worse(self.peer_lateness.health()).stretch(base))
    }

    /// The timeouts of a metered line are long enough without announcements, which would cost money.
    fn announce_at(&self, health: LocalHealth) -> Time {
        let is_usable = self.measure_at != Time::NEVER;
        if is_usable && !self.is_metered { self.own_lateness.next_at(health) } else { Time::NEVER }
    }

    fn send_at(&self, config: Config) -> Time {
        if self.unanswered.is_some() {
            return self.sent.plus(config.interval + self.round_trip());
        }
        // One keep-alive serves both ends, so the listener leaves it to the dialler.
        let interval = self.interval(config);
        let idle = self.heard.plus(if self.is_dialler { interval } else { self.timeout(interval) });
        let call = self.awaited.map(|since| since.plus(self.timeout(config.interval)));
        let owes = self.transport == Transport::Tcp && self.received_bytes >= ACKNOWLEDGED_BYTES;
        let acknowledgement = owes.then(|| self.sent.plus(config.interval));
        call.into_iter().chain(acknowledgement).fold(idle.min(self.measure_at), Time::min)
    }

    fn overdue_at(&self, health: LocalHealth) -> Time {
        let base = if self.is_metered { METERED_GRACE } else { GRACE };
        let grace = self.patience(base, health);
        self.unanswered.filter(|_| !self.is_overdue).map_or(Time::NEVER, |since| since.plus(grace))
    }

    fn dead_at(&self, config: Config, health: LocalHealth) -> Time {
        // A new connection costs as much as an hour of metered keep-alives, and TCP delivers nothing
        // while it waits for a retransmission.
        let factor = match (self.is_metered, self.transport) {
            (true, _) => 3,
            (false, Transport::Tcp) => 2,
            (false, Transport::Quic) => 1,
        };
        let base = config.idle_timeout.saturating_sub(config.interval) * factor;
        self.unanswered.map_or(Time::NEVER, |since| since.plus(self.patience(base, health)))
    }

    fn send(&mut self, now: Time, config: Config, rng: &mut impl Rng) -> Probe {
        (self.sent, self.received_bytes) = (now, 0);
        self.unanswered.get_or_insert(now);
        if now < self.measure_at {
            return if self.transport == Transport::Tcp {
                Probe::Ping { nonce: 0 }
            } else {
                ONE_WAY
            };
        }
        let slowest = self.interval(config) * INTERVALS_PER_MEASUREMENT;
        self.measure_at = now.plus(self.timeout(self.measure_every));
        self.measure_every = (self.measure_every * 2).min(slowest);
        let nonce = rng.random();
        self.ping = Some((nonce, now));
        Probe::Ping { nonce }
    }
}

#[cfg(test)]
mod tests;
