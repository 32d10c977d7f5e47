//! The two ends of a connection, over a line with a delay.

use proptest::prelude::*;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;

use super::*;

const TICK: Duration = Duration::from_millis(100);
const SECOND: Duration = Duration::from_secs(1);
const CONFIG: Config =
    Config { interval: Duration::from_millis(1500), idle_timeout: Duration::from_secs(5) };

/// The dialler is end 0.
struct Pair {
    now: Time,
    ends: [KeepAlive<()>; 2],
    transport: Transport,
    round_trip: Duration,
    is_cut: bool,
    has_calls: bool,
    /// Arrival times and receivers. A packet without a probe is QUIC's acknowledgement.
    in_flight: Vec<(Time, usize, Option<Probe>)>,
    packets: u32,
    announcements: u32,
    overdue: [Option<Time>; 2],
    dead: [Option<Time>; 2],
    rng: SmallRng,
}

impl Pair {
    fn new(transport: Transport, round_trip: Duration, is_metered: bool) -> Self {
        let ends = [true, false].map(|is_dialler| {
            let mut end = KeepAlive::new(CONFIG);
            end.watch(Time::ZERO, (), transport, is_dialler);
            end.received(Time::ZERO, (), 1, round_trip);
            end.check(Time::ZERO, ());
            if is_metered {
                end.set_metered(());
            }
            end
        });
        Self {
            now: Time::ZERO,
            ends,
            transport,
            round_trip,
            is_cut: false,
            has_calls: false,
            in_flight: Vec::new(),
            packets: 0,
            announcements: 0,
            overdue: [None; 2],
            dead: [None; 2],
            rng: SmallRng::seed_from_u64(1),
        }
    }

    fn send(&mut self, to: usize, probe: Option<Probe>) {
        self.packets += 1;
        self.in_flight.push((self.now.plus(self.round_trip / 2), to, probe));
    }

    fn deliver(&mut self) {
        while let Some(next) = self.in_flight.iter().position(|(at, ..)| *at <= self.now) {
            let (_, to, probe) = self.in_flight.remove(next);
            if self.is_cut {
                continue;
            }
            self.ends[to].received(self.now, (), 60, self.round_trip);
            match probe {
                Some(Probe::Ping { nonce }) => self.send(1 - to, Some(Probe::Ack { nonce })),
                Some(probe @ Probe::Ack { nonce }) => {
                    self.ends[to].acknowledged(self.now, (), nonce);
                    if let Some(lateness) = Announcement::read(self.now, probe) {
                        self.announcements += 1;
                        self.ends[to].announced((), lateness);
                    }
                    if self.transport == Transport::Quic {
                        self.send(1 - to, None);
                    }
                }
                _ => {}
            }
        }
    }

    fn run(&mut self, time: Duration) {
        let until = self.now.plus(time);
        while self.now < until {
            self.now = self.now.plus(TICK);
            for side in 0..2 {
                self.deliver();
                let (mut out, due) = (Vec::new(), self.ends[side].wake_at());
                self.ends[side].tick(self.now, |()| self.has_calls, &mut self.rng, &mut out);
                assert!(out.is_empty() || due <= self.now, "{out:?} before {due:?}");
                for action in out {
                    match action {
                        Action::Send((), probe) => self.send(1 - side, Some(probe)),
                        Action::Overdue(()) => self.overdue[side] = Some(self.now),
                        Action::Dead(()) => self.dead[side] = Some(self.now),
                    }
                }
            }
        }
    }

    /// Runs while the timers of the listener are late by `delay`.
    fn run_late(&mut self, delay: Duration, time: Duration) {
        let mut health = LocalHealth::default();
        health.record(self.now, delay);
        self.ends[1].postpone(Duration::ZERO, health);
        self.ends[1].due = Time::ZERO;
        self.run(time);
    }

    /// Cuts the line, and returns the time until both ends have given it up.
    fn time_to_detect_a_cut(&mut self) -> Duration {
        let cut = self.now;
        self.is_cut = true;
        self.run(300 * SECOND);
        assert!((0..2).all(|side| self.overdue[side].unwrap() < self.dead[side].unwrap()));
        self.dead.iter().map(|at| at.unwrap().since(cut)).max().unwrap()
    }
}

proptest! {
    #[test]
    fn a_working_line_is_never_overdue_and_a_cut_one_is_given_up(
        transport in prop::sample::select(vec![Transport::Quic, Transport::Tcp]),
        millis in 0u64..10_000,
        is_metered in any::<bool>(),
        has_calls in any::<bool>(),
        seconds in 1u32..120,
    ) {
        let round_trip = Duration::from_millis(millis);
        let mut pair = Pair { has_calls, ..Pair::new(transport, round_trip, is_metered) };
        pair.run(seconds * SECOND);
        prop_assert_eq!((pair.overdue, pair.dead), ([None; 2], [None; 2]));
        let base = match (is_metered, has_calls, transport) {
            (false, _, Transport::Quic) => 5,
            (false, _, Transport::Tcp) => 9,
            (true, true, _) => 13,
            (true, false, Transport::Quic) => 36,
            (true, false, Transport::Tcp) => 61,
        };
        let took = pair.time_to_detect_a_cut();
        prop_assert!(took <= base * SECOND + 8 * (round_trip + 2 * TICK), "{took:?}");
    }
}

#[test]
fn an_idle_connection_costs_little_more_than_two_packets_per_interval() {
    for (is_metered, round_trip, intervals) in [(false, 0, 2400), (true, 0, 144), (true, 5, 144)] {
        // Each end's measurements take three packets.
        let limit = 2 * intervals + 2 * 3 * intervals / INTERVALS_PER_MEASUREMENT;
        let mut pair = Pair::new(Transport::Quic, round_trip * SECOND, is_metered);
        pair.run(600 * SECOND);
        pair.packets = 0;
        pair.run(3600 * SECOND);
        assert!(pair.packets <= limit, "{} packets in an hour", pair.packets);
    }
}

#[test]
fn a_node_that_was_paused_reads_its_sockets_before_it_gives_up() {
    let mut pair = Pair::new(Transport::Quic, Duration::ZERO, false);
    let (end, mut out) = (&mut pair.ends[0], Vec::new());
    end.tick(Time::ZERO, |()| false, &mut pair.rng, &mut out);
    assert!(matches!(out[..], [Action::Send(..)]));
    end.postpone(60 * SECOND, LocalHealth::default());
    end.tick(Time::since_start(60 * SECOND + TICK), |()| false, &mut pair.rng, &mut out);
    assert!(out.iter().all(|action| matches!(action, Action::Send(..))), "{out:?}");
}

#[test]
fn the_receiver_of_a_long_message_over_tcp_keeps_responding() {
    let mut pair = Pair::new(Transport::Tcp, Duration::ZERO, true);
    let (end, mut out) = (&mut pair.ends[1], Vec::new());
    pair.now = Time::ZERO;
    for tick in 0..600 {
        let (now, before) = (Time::since_start(tick * TICK), out.len());
        end.received(now, (), 800, Duration::ZERO);
        end.tick(now, |()| false, &mut pair.rng, &mut out);
        if out.len() > before {
            pair.now = now;
        }
        assert!(now.since(pair.now) < CONFIG.interval);
    }
}

#[test]
fn a_punctual_end_waits_longer_for_a_late_one_until_that_has_recovered() {
    // The time after a cut until the punctual end gives the connection up.
    let patience = |recovery: Duration| {
        let mut pair = Pair::new(Transport::Quic, Duration::ZERO, false);
        pair.run_late(SECOND, 60 * SECOND);
        assert!((15..=16).contains(&pair.announcements), "{}", pair.announcements);
        pair.run_late(Duration::ZERO, recovery);

        let cut = pair.now;
        pair.time_to_detect_a_cut();
        pair.dead[0].unwrap().since(cut)
    };

    let late = patience(Duration::ZERO);
    assert!(late > 10 * SECOND && late <= 12 * SECOND + 2 * TICK, "{late:?}");
    assert!(patience(12 * SECOND) <= CONFIG.idle_timeout + 2 * TICK);
}

#[test]
fn a_growing_delay_is_announced_a_few_times_and_never_on_a_metered_line() {
    for (is_metered, announcements) in [(false, 4), (true, 0)] {
        let mut pair = Pair::new(Transport::Quic, Duration::ZERO, is_metered);
        (1..=30).for_each(|ticks| pair.run_late(ticks * TICK, TICK));
        assert_eq!(pair.announcements, announcements);
    }
}
