//! Limits the bytes that a node spends on gossip exchanges while its cell is busy, and on pushes.
//!
//! chitchat starts exchanges with three nodes in every round, and each exchange names every node of
//! the cell twice. So the cost of a round grows with the cell, and the total cost with its square.
//! A [`GossipBudget`] allows as many exchanges as fit into a byte allowance: all of them in a small
//! cell, and about one per second in a cell of a hundred nodes. Responses are never throttled, so
//! it is enough that one of two nodes starts.
//!
//! A node's own updates don't wait for the budget: after [`GossipBudget::news`], it starts as many
//! exchanges as chitchat would for a few rounds. Updates from other nodes don't count. Otherwise
//! heartbeats would briefly arrive so fast that the failure detector of versions 0.1 and 0.2 would take
//! the following silence for death.

use std::time::Duration;

use super::time::Time;

/// Number of rounds between two exchanges that a node starts while its cell is idle.
pub const IDLE_ROUNDS: u32 = 20;

/// Average allowance for pushed statements, in bytes per second.
const PUSH_BYTES_PER_SECOND: u32 = 32_000;

/// Time for which unused allowance for pushes is kept.
const PUSH_BURST: Duration = Duration::from_secs(15);

/// The allowance for pushed statements. Those that have to wait are replaced by their successors.
#[derive(Debug, Default)]
pub struct PushBudget {
    /// The time at which the allowance has paid for all pushes so far.
    paid: Time,
}

impl PushBudget {
    /// The earliest time of the next push.
    pub fn allowed_at(&self) -> Time {
        Time::since_start(self.paid.elapsed().saturating_sub(PUSH_BURST))
    }

    /// Charges a push of `bytes` bytes.
    pub fn charge(&mut self, now: Time, bytes: usize) {
        let cost = Duration::from_secs(bytes as u64) / PUSH_BYTES_PER_SECOND;
        self.paid = self.paid.max(now).plus(cost);
    }
}

/// Limits on the gossip that a node starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Config {
    /// Interval between two chitchat rounds.
    pub round: Duration,
    /// Average allowance for the exchanges that a node starts, in bytes per second. The responses
    /// cost about as much again.
    pub bytes_per_second: u32,
    /// Number of rounds in which a node with an update ignores the allowance.
    pub eager_rounds: u32,
    /// Number of rounds before it may do so again.
    pub rest_rounds: u32,
}

impl Config {
    /// The default allowance. It covers all of chitchat's traffic in a cell of up to about fifteen
    /// nodes, and a third of it in a cell of fifty.
    pub fn with_rounds_of(round: Duration) -> Self {
        Self { round, bytes_per_second: 10_000, eager_rounds: 2, rest_rounds: 10 }
    }
}

/// Credit is counted in millionths of a byte, so that none is lost to rounding.
const CREDIT_PER_BYTE: i64 = 1_000_000;

/// Maximum number of bytes charged for one message: chitchat's own limit.
const MAX_MESSAGE_BYTES: usize = 65_507;

/// The current gossip allowance of one node.
#[derive(Debug, Clone)]
pub struct GossipBudget {
    config: Config,
    /// The remaining allowance; negative after a message that exceeded it.
    credit: i64,
    counted: Time,
    /// The time until which this node ignores the allowance.
    eager_until: Time,
    rested: Time,
}

impl GossipBudget {
    /// A node that starts at `now`.
    pub fn new(config: Config, now: Time) -> Self {
        let mut budget =
            Self { config, credit: 0, counted: now, eager_until: now, rested: Time::ZERO };
        budget.credit = budget.max_credit();
        budget
    }

    /// Whether an exchange may start now with a message of `bytes` bytes. If so, it is charged.
    pub fn begin(&mut self, now: Time, bytes: usize) -> bool {
        if now < self.eager_until {
            return true;
        }
        self.count(now);
        if self.credit <= 0 {
            return false;
        }
        let bytes = i64::try_from(bytes.min(MAX_MESSAGE_BYTES)).unwrap_or(0);
        self.credit = self.credit.saturating_sub(bytes.saturating_mul(CREDIT_PER_BYTE));
        true
    }

    /// Records that this node has an update of its own to spread.
    pub fn news(&mut self, now: Time) {
        if now >= self.rested {
            self.eager_until = now.plus(self.config.round * self.config.eager_rounds);
            self.rested = self.eager_until.plus(self.config.round * self.config.rest_rounds);
        }
    }

    /// Adds the credit earned since the last call.
    fn count(&mut self, now: Time) {
        let micros = i64::try_from(now.since(self.counted).as_micros()).unwrap_or(i64::MAX);
        let more = micros.saturating_mul(i64::from(self.config.bytes_per_second));
        self.credit = self.credit.saturating_add(more).min(self.max_credit());
        self.counted = now;
    }

    /// The maximum credit: one round's allowance, so that rounds are even.
    fn max_credit(&self) -> i64 {
        let micros = i64::try_from(self.config.round.as_micros()).unwrap_or(i64::MAX);
        micros.saturating_mul(i64::from(self.config.bytes_per_second))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const ROUND: Duration = Duration::from_millis(500);
    /// Size of one node in a digest, in bytes.
    const NAME: usize = 106;

    fn begun(nodes: usize, rounds: u32) -> usize {
        let mut budget = GossipBudget::new(Config::with_rounds_of(ROUND), Time::ZERO);
        (0..rounds)
            .map(|round| {
                let now = Time::ZERO.plus(ROUND * round);
                (0..3).filter(|_| budget.begin(now, nodes * NAME)).count()
            })
            .sum()
    }

    #[test]
    fn a_small_cell_gossips_freely_and_a_large_one_within_a_constant_budget() {
        assert_eq!(begun(10, 100), 300);
        assert_eq!(begun(15, 100), 300);
        assert!((90..=105).contains(&begun(50, 100)), "{}", begun(50, 100));
        assert!((45..=52).contains(&begun(100, 100)), "{}", begun(100, 100));
        assert!((8..=12).contains(&begun(500, 100)), "{}", begun(500, 100));
    }

    #[test]
    fn the_rounds_of_a_large_cell_are_evenly_spaced() {
        let mut budget = GossipBudget::new(Config::with_rounds_of(ROUND), Time::ZERO);
        let mut last = 0;
        for round in 0..100 {
            let now = Time::ZERO.plus(ROUND * round);
            if (0..3).filter(|_| budget.begin(now, 100 * NAME)).count() > 0 {
                assert!(round - last <= 3, "nothing was begun from round {last} to {round}");
                last = round;
            }
        }
    }

    #[test]
    fn changes_are_gossiped_immediately_and_then_throttled() {
        let config = Config::with_rounds_of(ROUND);
        let mut budget = GossipBudget::new(config, Time::ZERO);
        let told = |budget: &mut GossipBudget, round: u32| {
            let now = Time::ZERO.plus(ROUND * round);
            budget.news(now);
            (0..3).filter(|_| budget.begin(now, 200 * NAME)).count()
        };
        // All the allowance is used up.
        while budget.begin(Time::ZERO, 200 * NAME) {}
        let told: Vec<usize> = (1..=26).map(|round| told(&mut budget, round)).collect();
        assert_eq!(told.iter().filter(|begun| **begun == 3).count(), 6, "{told:?}");
        assert_eq!(told.get(..2), Some(&[3, 3][..]));
    }

    #[test]
    fn pushes_are_immediate_up_to_a_burst_and_then_follow_the_allowance() {
        let (mut budget, now) = (PushBudget::default(), Time::ZERO.plus(ROUND * 1000));
        budget.charge(now, 480_000);
        assert_eq!(budget.allowed_at(), now);
        budget.charge(now, 64_000);
        assert_eq!(budget.allowed_at(), now.plus(Duration::from_secs(2)));
    }

    proptest! {
        #[test]
        fn gossip_never_exceeds_the_allowance_plus_one_round_and_one_message(
            steps in prop::collection::vec((0u64..2_000, 1usize..70_000), 1..200),
        ) {
            let config = Config::with_rounds_of(ROUND);
            let mut budget = GossipBudget::new(config, Time::ZERO);
            let (mut now, mut begun, mut longest) = (Time::ZERO, 0u64, 0u64);
            for (millis, bytes) in steps {
                now = now.plus(Duration::from_millis(millis));
                if budget.begin(now, bytes) {
                    begun += bytes.min(MAX_MESSAGE_BYTES) as u64;
                    longest = longest.max(bytes.min(MAX_MESSAGE_BYTES) as u64);
                }
            }
            let micros = (now.elapsed() + ROUND).as_micros() as u64;
            let allowed = micros * u64::from(config.bytes_per_second) / 1_000_000;
            prop_assert!(begun <= allowed + longest, "{begun} of {allowed} and {longest}");
        }
    }
}
