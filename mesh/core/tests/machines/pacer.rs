//! The pacer against a model of a line: one queue, a fixed rate and round trip, random loss, and in-order delivery.

use std::collections::VecDeque;
use std::time::Duration;

use proptest::prelude::*;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use wattle_mesh_core::pacer::{Grant, MIN_GRANT_BYTES, Pacer, Pacing};
use wattle_mesh_core::time::Time;

/// Times are in seconds, and the rate is in bytes per second.
#[derive(Debug, Clone, Copy)]
struct Line {
    rate: f64,
    round_trip: f64,
    loss: f64,
}

const THIN: Line = Line { rate: 8_000.0, round_trip: 0.6, loss: 0.02 };

#[derive(Debug)]
struct Outcome {
    /// The share of the line's rate that was used.
    utilization: f64,
    /// The longest time that a call would have waited in the queue.
    longest_queue: f64,
    /// The time that 95 % of the calls would have waited at most.
    usual_queue: f64,
}

struct Transfer {
    pacer: Pacer,
    pacing: Pacing,
    rng: SmallRng,
    now: f64,
    /// The time at which the queue will be empty.
    busy_until: f64,
    in_flight: VecDeque<(f64, Grant)>,
}

impl Transfer {
    fn new(pacing: Pacing, seed: u64) -> Self {
        let (pacer, rng) = (Pacer::default(), SmallRng::seed_from_u64(seed));
        Self { pacer, pacing, rng, now: 0.0, busy_until: 0.0, in_flight: VecDeque::new() }
    }

    fn time(&self) -> Time {
        Time::since_start(Duration::from_secs_f64(self.now))
    }

    fn run(&mut self, line: Line, seconds: f64) -> Outcome {
        let (end, mut delivered, mut queues) = (self.now + seconds, 0, Vec::new());
        while self.now < end {
            let wake = match self.pacer.request(self.time(), self.pacing) {
                Ok(grant) => {
                    self.busy_until =
                        self.busy_until.max(self.now) + grant.bytes() as f64 / line.rate;
                    let queue = self.busy_until - self.now;
                    queues.push(queue);
                    let packets = (grant.bytes() / MIN_GRANT_BYTES) as i32;
                    let is_lost = self.rng.random_bool(1.0 - (1.0 - line.loss).powi(packets));
                    let repair = if is_lost { line.round_trip + queue } else { 0.0 };
                    self.in_flight.push_back((self.busy_until + line.round_trip + repair, grant));
                    continue;
                }
                Err(wake) => wake.elapsed().as_secs_f64() + 1e-5,
            };
            if wake < self.in_flight[0].0 {
                self.now = wake;
                continue;
            }
            let (arrival, grant) = self.in_flight.pop_front().unwrap();
            self.now = self.now.max(arrival);
            let bytes = grant.bytes();
            delivered += bytes;
            self.pacer.complete(self.time(), grant, bytes);
        }
        queues.sort_by(f64::total_cmp);
        Outcome {
            utilization: delivered as f64 / seconds / line.rate,
            longest_queue: queues[queues.len() - 1],
            usual_queue: queues[queues.len() * 95 / 100],
        }
    }
}

fn lines() -> impl Strategy<Value = Line> {
    let line =
        |(rate, round_trip)| Line { rate: 8_000.0 * 2_f64.powf(rate), round_trip, loss: 0.0 };
    (0.0..7.0, prop_oneof![0.0..0.1, 0.1..2.0]).prop_map(line)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn any_line_is_kept_full_with_a_short_queue(line in lines()) {
        let outcome = Transfer::new(Pacing::Pipelined, 0).run(line, 900.0);
        prop_assert!(outcome.utilization > 0.9, "{outcome:?}");
        prop_assert!(outcome.longest_queue < 1.0 + line.round_trip, "{outcome:?}");
    }

    #[test]
    fn the_window_follows_a_line_that_changes(before in lines(), after in lines()) {
        let mut transfer = Transfer::new(Pacing::Pipelined, 0);
        transfer.run(before, 60.0);
        transfer.run(after, 600.0);
        let outcome = transfer.run(after, 100.0);
        prop_assert!(outcome.utilization > 0.7, "{outcome:?}");
        let round_trip = before.round_trip.max(after.round_trip);
        prop_assert!(outcome.longest_queue < 1.0 + 1.5 * round_trip, "{outcome:?}");
    }

    #[test]
    fn lost_packets_neither_empty_nor_flood_a_thin_line(seed: u64) {
        let outcome = Transfer::new(Pacing::Pipelined, seed).run(THIN, 300.0);
        prop_assert!(outcome.utilization > 0.93, "{outcome:?}");
        prop_assert!(outcome.usual_queue < 1.3 && outcome.longest_queue < 5.0, "{outcome:?}");
    }

    #[test]
    fn one_grant_at_a_time_also_keeps_the_queue_short(line in lines()) {
        let outcome = Transfer::new(Pacing::StopAndWait, 0).run(line, 300.0);
        prop_assert!(outcome.utilization > 0.2, "{outcome:?}");
        prop_assert!(outcome.longest_queue < 1.0 + line.round_trip, "{outcome:?}");
    }
}

#[test]
fn a_fast_line_is_full_within_milliseconds() {
    let lan = Line { rate: 125e6, round_trip: 0.0005, loss: 0.0 };
    let mut transfer = Transfer::new(Pacing::Pipelined, 0);
    transfer.run(lan, 0.005);
    assert!(transfer.run(lan, 1.0).utilization > 0.95);
}

#[test]
fn a_cancelled_grant_frees_the_window() {
    let mut pacer = Pacer::default();
    let grant = pacer.request(Time::ZERO, Pacing::StopAndWait).unwrap();
    assert_eq!(pacer.request(Time::ZERO, Pacing::Pipelined).unwrap_err(), Time::NEVER);
    pacer.cancel(Time::ZERO, grant);
    assert!(pacer.request(Time::ZERO, Pacing::Pipelined).is_ok());
}
