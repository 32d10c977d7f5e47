//! Limits the computing time of services, so that those which spin don't slow the calls of a node.
//!
//! A service earns a small allowance while it waits. Whatever all services use beyond that comes from one shared budget,
//! for which they queue. A lower thread priority would not do: the blocking threads that a host call starts inherit it.
//!
//! Elapsed time is charged, not processor time. On a busy machine, many services would never reach a budget of the
//! latter, and crowd out the node's own threads.

use std::future::poll_fn;
use std::num::NonZero;
use std::pin::{Pin, pin};
use std::sync::{Mutex, PoisonError};
use std::task::ready;
use std::thread::available_parallelism;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

/// A service earns one part in this many of the time for which it waits.
const OWN_SHARE: u32 = 10;

/// Maximum allowance that a service can save up.
const MAX_ALLOWANCE: Duration = Duration::from_millis(250);

/// The shared budget is one part in this many of the machine's cores.
const COMMON_SHARE: u32 = 4;

/// Total length of a service's pauses at which its log gets the first warning. Each further one takes ten times as much.
const FIRST_WARNING: Duration = Duration::from_secs(2);

const WARNING: &str = "the service computes a lot, and is being slowed down to protect other apps; if it polls in \
                       a loop, make it sleep";

/// The shared budget of a node's services.
pub(super) struct Throttle {
    cores: u32,
    /// The time until which the budget is spent.
    spent_until: Mutex<Instant>,
}

/// The own budget of one service.
#[derive(Clone, Copy)]
struct Allowance {
    left: Duration,
    /// The time from which the service may continue.
    free_from: Instant,
}

impl Throttle {
    pub(super) fn new() -> Self {
        let cores = available_parallelism().map_or(1, NonZero::get);
        Self::with_cores(u32::try_from(cores).unwrap_or(u32::MAX))
    }

    fn with_cores(cores: u32) -> Self {
        Self { cores: cores.max(1), spent_until: Mutex::new(Instant::now()) }
    }

    /// Polls `service`, with pauses when it has computed too much.
    pub(super) async fn limit<F: Future>(&self, service: F, warn: impl Fn(&str)) -> F::Output {
        let mut service = pin!(service);
        let mut pause: Option<Pin<Box<Sleep>>> = None;
        let mut own = Allowance { left: MAX_ALLOWANCE, free_from: Instant::now() };
        let (mut paused, mut warns_at) = (Duration::ZERO, FIRST_WARNING);
        poll_fn(|context| {
            if let Some(sleep) = &mut pause {
                ready!(sleep.as_mut().poll(context));
                pause = None;
            }
            let begun = Instant::now();
            let polled = service.as_mut().poll(context);

            let now = Instant::now();
            self.charge(&mut own, begun, now);
            if own.free_from > now && polled.is_pending() {
                pause = Some(Box::pin(sleep_until(own.free_from)));
                paused += own.free_from - now;
                if paused >= warns_at {
                    warns_at = warns_at.saturating_mul(10);
                    warn(WARNING);
                }
            }
            polled
        })
        .await
    }

    /// Charges a computation from `begun` until `now`.
    fn charge(&self, own: &mut Allowance, begun: Instant, now: Instant) {
        let (waited, spent) = (begun - own.free_from, now - begun);
        let saved = (own.left + waited / OWN_SHARE).min(MAX_ALLOWANCE);
        *own = Allowance { left: saved.saturating_sub(spent), free_from: now };
        if spent > saved {
            let mut common = self.spent_until.lock().unwrap_or_else(PoisonError::into_inner);
            *common = (*common).max(begun) + (spent - saved) * COMMON_SHARE / self.cores;
            own.free_from = now.max(*common);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLICE: Duration = Duration::from_millis(10);

    /// The cores that each service uses in 1,000 seconds, given the time for which it waits after each slice.
    fn cores_used(cores: u32, waits: &[Duration]) -> Vec<f64> {
        let (throttle, start) = (Throttle::with_cores(cores), Instant::now());
        let own = Allowance { left: MAX_ALLOWANCE, free_from: start };
        let mut services = Vec::from_iter(waits.iter().map(|wait| (start, *wait, own, 0.0)));
        loop {
            let (next, wait, own, used) = services.iter_mut().min_by_key(|one| one.0).unwrap();
            if *next >= start + Duration::from_secs(1000) {
                return services.iter().map(|one| one.3 / 1000.0).collect();
            }
            throttle.charge(own, *next, *next + SLICE);
            *next = own.free_from.max(*next + SLICE + *wait);
            *used += SLICE.as_secs_f64();
        }
    }

    #[test]
    fn any_number_of_spinning_services_shares_a_quarter_of_the_cores() {
        for (cores, count, expected) in [(2, 1, 0.5), (2, 30, 0.5), (8, 1, 1.0), (8, 10, 2.0)] {
            let used: f64 = cores_used(cores, &vec![Duration::ZERO; count]).iter().sum();
            assert!((used - expected).abs() < 0.05, "{count} on {cores} cores use {used}");
        }
    }

    #[test]
    fn a_service_that_mostly_waits_does_not_queue_behind_those_that_spin() {
        let mut waits = [Duration::ZERO; 30];
        waits[0] = 19 * SLICE;
        assert!((cores_used(2, &waits)[0] - 0.05).abs() < 0.001);
    }
}
