//! Limits the computing time of services, so that those which spin don't slow the calls of a node.
//!
//! An app earns a small allowance while its services wait. Whatever all services use beyond that comes from one shared budget,
//! for which they queue. A lower thread priority would not do: the blocking threads that a host call starts inherit it.
//!
//! Elapsed time is charged, not processor time. On a busy machine, many services would never reach a budget of the
//! latter, and crowd out the node's own threads.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::num::NonZero;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::ready;
use std::thread::available_parallelism;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};
use wattle_contracts::id::AppName;

/// An app earns one part in this many of the time for which any of its services waits.
const OWN_SHARE: u32 = 10;

/// Maximum allowance that an app can save up.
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
    /// The allowance of each app that has a running service.
    apps: Mutex<BTreeMap<AppName, Weak<Mutex<Allowance>>>>,
}

/// The own budget of one app.
struct Allowance {
    left: Duration,
    /// The time until which its waiting has been credited.
    earned_until: Instant,
}

/// The state of one service.
struct Account {
    app: Arc<Mutex<Allowance>>,
    /// The time from which the service may continue.
    free_from: Instant,
}

impl Throttle {
    pub(super) fn new() -> Self {
        let cores = available_parallelism().map_or(1, NonZero::get);
        Self::with_cores(u32::try_from(cores).unwrap_or(u32::MAX))
    }

    fn with_cores(cores: u32) -> Self {
        Self {
            cores: cores.max(1),
            spent_until: Mutex::new(Instant::now()),
            apps: Mutex::default(),
        }
    }

    /// Polls `service`, with pauses when it has computed too much.
    pub(super) async fn limit<F: Future>(
        &self,
        app: &AppName,
        service: F,
        warn: impl Fn(&str),
    ) -> F::Output {
        let mut service = pin!(service);
        let mut pause: Option<Pin<Box<Sleep>>> = None;
        let mut own = self.account(app, Instant::now());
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

    /// The account of a new service of `app`.
    fn account(&self, app: &AppName, now: Instant) -> Account {
        let mut apps = self.apps.lock().unwrap_or_else(PoisonError::into_inner);
        apps.retain(|_, allowance| allowance.strong_count() > 0);
        let allowance = apps.get(app).and_then(Weak::upgrade).unwrap_or_else(|| {
            Arc::new(Mutex::new(Allowance { left: MAX_ALLOWANCE, earned_until: now }))
        });
        apps.insert(app.clone(), Arc::downgrade(&allowance));
        Account { app: allowance, free_from: now }
    }

    /// Charges a computation from `begun` until `now`.
    fn charge(&self, own: &mut Account, begun: Instant, now: Instant) {
        let mut app = own.app.lock().unwrap_or_else(PoisonError::into_inner);
        let (waited, spent) = (begun - own.free_from.max(app.earned_until), now - begun);
        let saved = (app.left + waited / OWN_SHARE).min(MAX_ALLOWANCE);
        app.left = saved.saturating_sub(spent);
        app.earned_until = app.earned_until.max(begun);
        own.free_from = now;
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

    /// The cores that each service uses in 1,000 seconds, given the time for which it waits after each slice. The
    /// services are dealt out to this number of `apps`.
    fn cores_used(cores: u32, apps: usize, waits: &[Duration]) -> Vec<f64> {
        let (throttle, start) = (Throttle::with_cores(cores), Instant::now());
        let mut services = Vec::from_iter(waits.iter().enumerate().map(|(number, wait)| {
            let app = format!("app{}", number % apps).parse().unwrap();
            (start, *wait, throttle.account(&app, start), 0.0)
        }));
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
            let used: f64 = cores_used(cores, count, &vec![Duration::ZERO; count]).iter().sum();
            assert!((used - expected).abs() < 0.05, "{count} on {cores} cores use {used}");
        }
    }

    #[test]
    fn a_service_that_mostly_waits_does_not_queue_behind_those_that_spin() {
        let mut waits = [Duration::ZERO; 30];
        waits[0] = 19 * SLICE;
        assert!((cores_used(2, 30, &waits)[0] - 0.05).abs() < 0.001);
    }

    #[test]
    fn the_services_of_one_app_share_one_allowance() {
        let used: f64 = cores_used(2, 1, &[10 * SLICE; 22]).iter().sum();
        assert!((0.45..0.61).contains(&used), "{used}");
    }
}
