//! The bytes that a node puts on its site's line and on its disk, by app and store, over the last day.
//!
//! The totals are measured below Wattle: by the transport, and by the kernel. The node charges what it can to apps and
//! stores, and the rest is Wattle's own, so the parts always add up to the totals.

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::id::{AppName, ComponentId};

use crate::desired_state::{DesiredState, Target};
use crate::time::Time;

/// The period of a daily figure.
pub const DAY: Duration = Duration::from_secs(24 * HOUR_SECONDS);

/// The shortest period from which a daily figure is extrapolated. The handshakes of a start dominate a shorter one.
pub const MIN_PERIOD: Duration = Duration::from_secs(HOUR_SECONDS);

const HOUR_SECONDS: u64 = 3_600;

/// The number of hours that are kept: a whole day, and the hour that has begun.
const HOURS: usize = 25;

/// Maximum number of payers. The cost of further ones counts as Wattle's own.
const MAX_PAYERS: usize = 1024;

/// Bytes on the line and on the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Cost {
    /// Bytes to and from the nodes of other sites.
    pub line: u64,
    /// Bytes written to the disk.
    pub disk: u64,
}

/// The cause of a [`Cost`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Payer {
    /// An app's calls and messages, without its stores.
    App(AppName),
    /// A store, at all sites together.
    Store(ComponentId),
    /// Everything else.
    Wattle,
}

/// The costs of one node.
#[derive(Debug, Default)]
pub struct CostLedger {
    /// The totals at the last call of [`Self::record`], and its time.
    measured: Cost,
    recorded_at: Time,
    payers: BTreeMap<Payer, PayerCosts>,
}

#[derive(Debug, Default)]
struct PayerCosts {
    total: Cost,
    /// The newest hour is first.
    hours: [Cost; HOURS],
}

/// The daily average of `bytes` that were measured over `period`; `None` if that is too short.
pub fn per_day(bytes: u64, period: Duration) -> Option<u64> {
    (period >= MIN_PERIOD).then(|| scale(bytes, DAY.as_secs(), period.as_secs()))
}

impl Cost {
    /// The sum of both.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            line: self.line.saturating_add(other.line),
            disk: self.disk.saturating_add(other.disk),
        }
    }

    fn minus(self, other: Self) -> Self {
        Self {
            line: self.line.saturating_sub(other.line),
            disk: self.disk.saturating_sub(other.disk),
        }
    }
}

impl Payer {
    /// The payer of work for the component or provider `target`. A peer may name any target, so only declared ones count.
    pub fn of(target: &ComponentId, desired: &DesiredState) -> Self {
        let Some(app) = desired.app(&target.app) else { return Self::Wattle };
        match Target::of(app, &target.name) {
            Some(Target::Provider(spec)) if spec.kind.is_stateful() => Self::Store(target.clone()),
            _ => Self::App(target.app.clone()),
        }
    }
}

impl CostLedger {
    /// Records the `measured` totals since the node started, and the `charges` since the last call.
    pub fn record(&mut self, now: Time, measured: Cost, charges: Vec<(Payer, Cost)>) {
        self.advance(now);
        let new = measured.minus(self.measured);
        self.measured = self.measured.plus(new);

        // Bytes are charged when they are queued, and some never leave. So the charges may exceed what was measured.
        let charged = charges.iter().fold(Cost::default(), |sum, (_, cost)| sum.plus(*cost));
        let mut rest = new;
        for (payer, cost) in charges {
            let share = Cost {
                line: scale(cost.line, new.line, charged.line.max(new.line)).min(rest.line),
                disk: scale(cost.disk, new.disk, charged.disk.max(new.disk)).min(rest.disk),
            };
            let has_room = self.payers.len() < MAX_PAYERS || self.payers.contains_key(&payer);
            if has_room && share != Cost::default() {
                self.payers.entry(payer).or_default().add(share);
                rest = rest.minus(share);
            }
        }
        self.payers.entry(Payer::Wattle).or_default().add(rest);
    }

    /// The time that [`Self::recent`] covers: 24 to 25 hours, or less since the node started.
    pub fn period(&self) -> Duration {
        let first_hour = hour_of(self.recorded_at).saturating_sub(HOURS as u64 - 1);
        self.recorded_at.since(Time::since_start(Duration::from_secs(first_hour * HOUR_SECONDS)))
    }

    /// The cost of each payer in the [period](Self::period).
    pub fn recent(&self) -> impl Iterator<Item = (&Payer, Cost)> {
        self.payers.iter().map(|(payer, costs)| (payer, costs.recent()))
    }

    /// The cost of each payer so far. An app or store that has cost nothing for a day is left out, and begins again at zero.
    pub fn totals(&self) -> impl Iterator<Item = (&Payer, Cost)> {
        self.payers.iter().map(|(payer, costs)| (payer, costs.total))
    }

    fn advance(&mut self, now: Time) {
        let passed = hour_of(now).saturating_sub(hour_of(self.recorded_at));
        let passed = passed.min(HOURS as u64) as usize;
        self.recorded_at = self.recorded_at.max(now);

        self.payers.retain(|payer, costs| {
            costs.hours.rotate_right(passed);
            costs.hours.iter_mut().take(passed).for_each(|hour| *hour = Cost::default());
            *payer == Payer::Wattle || costs.recent() != Cost::default()
        });
    }
}

impl PayerCosts {
    fn add(&mut self, cost: Cost) {
        let [newest, ..] = &mut self.hours;
        *newest = newest.plus(cost);
        self.total = self.total.plus(cost);
    }

    fn recent(&self) -> Cost {
        self.hours.into_iter().fold(Cost::default(), Cost::plus)
    }
}

fn hour_of(time: Time) -> u64 {
    time.elapsed().as_secs() / HOUR_SECONDS
}

/// `bytes * numerator / denominator`, without overflow.
fn scale(bytes: u64, numerator: u64, denominator: u64) -> u64 {
    let scaled = u128::from(bytes) * u128::from(numerator) / u128::from(denominator.max(1));
    u64::try_from(scaled).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn store(number: usize) -> Payer {
        Payer::Store(format!("shop/store-{number}").parse().unwrap())
    }

    fn at(seconds: u64) -> Time {
        Time::since_start(Duration::from_secs(seconds))
    }

    fn sum(costs: impl Iterator<Item = Cost>) -> Cost {
        costs.fold(Cost::default(), Cost::plus)
    }

    fn cost(limit: u64) -> impl Strategy<Value = Cost> {
        (0..limit, 0..limit).prop_map(|(line, disk)| Cost { line, disk })
    }

    proptest! {
        #[test]
        fn the_parts_add_up_to_what_was_measured_in_the_period(
            steps in vec(
                (prop_oneof![9 => 0..9_000_u64, 1 => 0..200_000_u64], cost(1000), vec((0..4_usize, cost(600)), 0..4)),
                1..80,
            ),
        ) {
            let mut ledger = CostLedger::default();
            let mut history: Vec<(u64, Cost)> = Vec::new();
            let mut now = 0;
            for (pause, new, charges) in steps {
                now += pause;
                history.push((now, new));
                let before: BTreeMap<_, _> = ledger.totals().map(|(payer, cost)| (payer.clone(), cost)).collect();
                let charges = charges.into_iter().map(|(number, cost)| (store(number), cost));
                ledger.record(at(now), sum(history.iter().map(|(_, cost)| *cost)), charges.collect());

                let period = ledger.period().as_secs();
                prop_assert!(period >= now.min(DAY.as_secs()) && period < 25 * HOUR_SECONDS);
                let measured = history.iter().filter(|(time, _)| time + period >= now);
                prop_assert_eq!(sum(ledger.recent().map(|(_, cost)| cost)), sum(measured.map(|(_, cost)| *cost)));

                let own = |(payer, _): &(&Payer, Cost)| **payer == Payer::Wattle;
                let (_, total) = ledger.totals().find(own).unwrap();
                let earlier = before.get(&Payer::Wattle).copied().unwrap_or_default();
                prop_assert_eq!(earlier.minus(total), Cost::default());
            }
        }
    }

    #[test]
    fn a_store_pays_its_charges_and_is_forgotten_a_day_after_the_last() {
        let mut ledger = CostLedger::default();
        let measured = Cost { line: 1000, disk: 100 };
        let charges = [(0, 300, 150), (1, 200, 50)];
        let charges = charges.map(|(number, line, disk)| (store(number), Cost { line, disk }));
        ledger.record(at(60), measured, charges.into());

        ledger.record(at(25 * HOUR_SECONDS - 1), measured, Vec::new());
        let costs: Vec<_> = ledger.recent().map(|(_, cost)| (cost.line, cost.disk)).collect();
        assert_eq!(costs, [(300, 75), (200, 25), (500, 0)]);

        ledger.record(at(25 * HOUR_SECONDS), measured, Vec::new());
        let totals: Vec<_> = ledger.totals().collect();
        assert_eq!(totals, [(&Payer::Wattle, Cost { line: 500, disk: 0 })]);
    }

    #[test]
    fn payers_beyond_the_limit_count_as_wattle() {
        let mut ledger = CostLedger::default();
        let count = MAX_PAYERS + 10;
        let charges = (0..count).map(|number| (store(number), Cost { line: 1, disk: 0 }));
        ledger.record(at(1), Cost { line: count as u64, disk: 0 }, charges.collect());

        assert_eq!(ledger.recent().count(), MAX_PAYERS + 1);
        assert_eq!(ledger.recent().last(), Some((&Payer::Wattle, Cost { line: 10, disk: 0 })));
    }

    #[test]
    fn a_daily_figure_needs_an_hour() {
        assert_eq!(per_day(30_000, Duration::ZERO), None);
        assert_eq!(per_day(30_000, Duration::from_secs(3_599)), None);
        assert_eq!(per_day(50_000, Duration::from_secs(3_600)), Some(1_200_000));
    }
}
