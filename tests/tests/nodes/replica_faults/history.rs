//! The history of a store of numbers, and its model for the linearizability checker.

use std::collections::BTreeMap;
use std::time::Duration;

use porcupine_rs::{CheckResult, Model, Operation, check_operations_timeout};

/// Number of keys that are written at a time.
pub(super) const SLOTS: usize = 3;

/// A key that is in no slot.
pub(super) const WITNESS: usize = SLOTS;

/// Number of writes with an unknown outcome after which a key is only read: each doubles the checker's work.
const MAX_UNKNOWN: usize = 3;

/// Timeout of the check of one key.
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);

/// An operation on one key, with its result.
#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    Get(i64),
    Set(i64),
    /// An increment or a compare-and-swap. The sum is `None` if the outcome is unknown.
    Add {
        delta: i64,
        sum: Option<i64>,
    },
}

/// The operations on each key.
pub(super) struct History {
    /// The word for a key, in reports.
    noun: &'static str,
    keys: BTreeMap<usize, Vec<Operation<Number>>>,
    /// The keys that are written now.
    current: [usize; SLOTS],
}

/// The model of one key. A missing key is 0.
#[derive(Debug, Clone)]
struct Number;

impl Model for Number {
    type State = i64;
    type Op = Step;
    type Metadata = ();

    fn init() -> i64 {
        0
    }

    fn step(state: &i64, step: &Step) -> (bool, i64) {
        match *step {
            Step::Get(value) => (value == *state, *state),
            Step::Set(value) => (true, value),
            Step::Add { delta, sum } => (sum.is_none_or(|sum| sum == state + delta), state + delta),
        }
    }
}

impl History {
    pub(super) fn new(noun: &'static str) -> Self {
        let current = std::array::from_fn(|slot| slot);
        Self { noun, keys: (0..=WITNESS).map(|key| (key, Vec::new())).collect(), current }
    }

    /// The key that is written in `slot`.
    pub(super) fn current(&self, slot: usize) -> usize {
        self.current[slot]
    }

    /// The number of keys. They are numbered from 0.
    pub(super) fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// Records an operation. Without a time of return, it may take effect at any later time, or never.
    pub(super) fn add(&mut self, key: usize, step: Step, called: i64, returned: Option<i64>) {
        let (next, operations) = (self.keys.len(), self.keys.get_mut(&key).unwrap());
        let return_time = returned.unwrap_or(i64::MAX);
        operations.push(Operation {
            client_id: None,
            call_time: called,
            return_time,
            op: step,
            metadata: None,
        });
        let unknown = operations.iter().filter(|it| it.return_time == i64::MAX);
        if returned.is_none()
            && unknown.count() >= MAX_UNKNOWN
            && let Some(slot) = self.current.iter_mut().find(|current| **current == key)
        {
            *slot = next;
            self.keys.insert(next, Vec::new());
        }
    }

    /// The number of operations with a known and with an unknown outcome.
    pub(super) fn counts(&self) -> (usize, usize) {
        let all = || self.keys.values().flatten();
        let unknown = all().filter(|it| it.return_time == i64::MAX).count();
        (all().count() - unknown, unknown)
    }

    pub(super) fn violations(&self) -> Vec<String> {
        let check = |(key, operations): (_, &Vec<Operation<Number>>)| match check_operations_timeout(
            operations,
            CHECK_TIMEOUT,
        ) {
            CheckResult::Ok => None,
            CheckResult::Unknown => Some(format!("the check of {} {key} timed out", self.noun)),
            CheckResult::Illegal => {
                Some(format!("{} {key} is not linearizable: {}", self.noun, excerpt(operations)))
            }
        };
        self.keys.iter().filter_map(check).collect()
    }
}

/// The operations that end the shortest illegal prefix of a history, with their times in milliseconds.
fn excerpt(operations: &[Operation<Number>]) -> String {
    // In the order of their recording, which is that of their return.
    let is_legal = |count: &usize| {
        let mut prefix = operations.to_vec();
        for later in &mut prefix[*count..] {
            later.return_time = i64::MAX;
        }
        let end =
            operations[..*count].iter().map(|it| it.return_time).filter(|it| *it < i64::MAX).max();
        prefix.retain(|it| Some(it.call_time) <= end);
        prefix.retain(|it| it.return_time < i64::MAX || !matches!(it.op, Step::Get(_)));
        for open in prefix.iter_mut().filter(|it| it.return_time == i64::MAX) {
            if let Step::Add { sum, .. } = &mut open.op {
                *sum = None;
            }
        }
        check_operations_timeout(&prefix, CHECK_TIMEOUT) == CheckResult::Ok
    };
    let counts: Vec<usize> = (1..=operations.len()).collect();
    let first = counts.partition_point(is_legal).min(operations.len() - 1);
    let describe = |it: &Operation<Number>| {
        let returned = (it.return_time < i64::MAX).then_some(it.return_time / 1_000_000);
        format!("{:?} from {} to {returned:?}", it.op, it.call_time / 1_000_000)
    };
    operations[first.saturating_sub(3)..=first].iter().map(describe).collect::<Vec<_>>().join(", ")
}
