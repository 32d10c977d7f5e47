//! The semantics of operations on one key. They are pure and deterministic, so that all stores that hold their own data
//! agree, and so do the replicas of one store.

use serde::{Deserialize, Serialize};

use super::{KeyValueOperation as Op, KeyValueReply as Reply};
use crate::wire;

/// What a store holds under a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredValue {
    /// The value.
    #[serde(with = "wire::at_once")]
    pub value: Vec<u8>,
    /// The time from which the key counts as missing, in milliseconds on the store's clock.
    pub expires_at_millis: Option<u64>,
}

impl StoredValue {
    /// A value that never expires.
    pub fn permanent(value: Vec<u8>) -> Self {
        Self { value, expires_at_millis: None }
    }

    /// Whether the key still exists at `now_millis`.
    pub fn is_live(&self, now_millis: u64) -> bool {
        self.expires_at_millis.is_none_or(|at| now_millis < at)
    }
}

/// What a store must do to a key after an operation. An operation that is not a write always keeps it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ValueChange {
    /// Nothing.
    Keep,
    /// Replace the value and its expiry.
    Put(StoredValue),
    /// Delete the key.
    Remove,
}

/// Why a counter can't be changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CounterError {
    /// The value of this key is not a counter.
    #[error("the value of `{0}` is not a number, so it can't be incremented")]
    NotANumber(String),
    /// The sum is outside of the range of counters.
    #[error("`{0}` would overflow a 64-bit integer")]
    Overflow(String),
}

/// A number from `i64::MIN` to `u64::MAX`. It is stored as decimal digits, so that `get` can read it and `set` can
/// initialize it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Counter(i128);

impl Counter {
    /// Parses a stored value.
    pub fn parse(value: &[u8]) -> Option<Self> {
        Self::new(str::from_utf8(value).ok()?.parse().ok()?)
    }

    fn new(number: i128) -> Option<Self> {
        (i128::from(i64::MIN)..=i128::from(u64::MAX)).contains(&number).then_some(Self(number))
    }

    /// Adds `delta` to the `value` of `key`. A missing key counts as 0.
    pub fn add(key: &str, value: Option<&[u8]>, delta: i128) -> Result<Self, CounterError> {
        let old = value.map_or(Some(Self(0)), Self::parse);
        let old = old.ok_or_else(|| CounterError::NotANumber(key.into()))?;
        let sum = old.0.checked_add(delta).and_then(Self::new);
        sum.ok_or_else(|| CounterError::Overflow(key.into()))
    }

    /// The value to store.
    pub fn to_bytes(self) -> Vec<u8> {
        self.0.to_string().into_bytes()
    }
}

impl From<i64> for Counter {
    fn from(number: i64) -> Self {
        Self(number.into())
    }
}

impl From<Counter> for Reply {
    fn from(Counter(number): Counter) -> Self {
        match u64::try_from(number) {
            Ok(number) => Self::Number(number),
            Err(_) => Self::Signed(i64::try_from(number).unwrap_or(i64::MIN)),
        }
    }
}

impl Op {
    /// Executes an operation on one key (see [`Self::key`]), under which the store holds `current`. That may have expired.
    /// Any other operation fails.
    ///
    /// `Set` removes the expiry of a key. `Increment`, `Decrement` and `Swap` keep it.
    pub fn apply(self, current: Option<StoredValue>, now_millis: u64) -> (Reply, ValueChange) {
        let current = current.filter(|stored| stored.is_live(now_millis));
        let kept = current.as_ref().and_then(|stored| stored.expires_at_millis);
        let current = current.map(|stored| stored.value);
        let after = |ttl_millis: u64| now_millis.saturating_add(ttl_millis);
        let put =
            |value, expires_at_millis| ValueChange::Put(StoredValue { value, expires_at_millis });
        let add = |key: &str, delta| match Counter::add(key, current.as_deref(), delta) {
            Ok(sum) => (Reply::from(sum), put(sum.to_bytes(), kept)),
            Err(why) => (Reply::Failed(why.to_string()), ValueChange::Keep),
        };
        match self {
            Self::Get(_) => (Reply::Value(current), ValueChange::Keep),
            Self::Exists(_) => (Reply::Exists(current.is_some()), ValueChange::Keep),
            Self::TimeToLive(_) => {
                let left = kept.map(|at| at.saturating_sub(now_millis));
                (Reply::TimeToLive(current.map(|_| left)), ValueChange::Keep)
            }
            Self::Set(_, value) => (Reply::Done, put(value, None)),
            Self::SetExpiring { value, ttl_millis, .. } => {
                (Reply::Done, put(value, Some(after(ttl_millis))))
            }
            Self::Delete(_) => (Reply::Done, ValueChange::Remove),
            Self::Increment(key, delta) => add(&key, i128::from(delta)),
            Self::Decrement(key, delta) => add(&key, -i128::from(delta)),
            Self::Swap { expected, value, .. } if expected == current => {
                (Reply::Done, put(value, kept))
            }
            Self::Swap { .. } => (Reply::Mismatch(current), ValueChange::Keep),
            Self::Expire { ttl_millis, .. } => match current {
                Some(value) => (Reply::Exists(true), put(value, ttl_millis.map(after))),
                None => (Reply::Exists(false), ValueChange::Keep),
            },
            Self::Open
            | Self::ListKeys(_)
            | Self::GetMany(_)
            | Self::SetMany(_)
            | Self::DeleteMany(_) => {
                (Reply::Failed("internal: not an operation on one key".into()), ValueChange::Keep)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Executes each operation at its time, and compares its reply.
    fn run(steps: Vec<(u64, Op, Reply)>) {
        let mut stored = None;
        for (now, operation, expected) in steps {
            let (reply, change) = operation.clone().apply(stored.clone(), now);
            assert_eq!(reply, expected, "{operation:?} at {now}");
            assert!(operation.is_write() || change == ValueChange::Keep);
            match change {
                ValueChange::Keep => {}
                ValueChange::Put(value) => stored = Some(value),
                ValueChange::Remove => stored = None,
            }
        }
    }

    fn key() -> String {
        "k".into()
    }

    fn swap(expected: Option<&str>, value: &str) -> Op {
        Op::Swap { key: key(), expected: expected.map(Into::into), value: value.into() }
    }

    #[test]
    fn a_counter_covers_the_signed_and_the_unsigned_range() {
        let overflow = || Reply::Failed(CounterError::Overflow(key()).to_string());
        run(vec![
            (0, Op::Decrement(key(), 1 << 63), Reply::Signed(i64::MIN)),
            (0, Op::Decrement(key(), 1), overflow()),
            (0, Op::Increment(key(), 1 << 63), Reply::Number(0)),
            (0, Op::Increment(key(), u64::MAX), Reply::Number(u64::MAX)),
            (0, Op::Increment(key(), 1), overflow()),
            (0, Op::Set(key(), "1.5".into()), Reply::Done),
            (
                0,
                Op::Decrement(key(), 1),
                Reply::Failed(CounterError::NotANumber(key()).to_string()),
            ),
        ]);
    }

    #[test]
    fn a_swap_tells_a_missing_key_from_an_empty_value() {
        run(vec![
            (0, swap(Some(""), "a"), Reply::Mismatch(None)),
            (0, swap(None, ""), Reply::Done),
            (0, swap(None, "a"), Reply::Mismatch(Some(Vec::new()))),
            (0, swap(Some(""), "a"), Reply::Done),
            (0, Op::Get(key()), Reply::Value(Some("a".into()))),
        ]);
    }

    #[test]
    fn an_expiry_outlasts_updates_but_not_a_set() {
        let expire = |ttl_millis| Op::Expire { key: key(), ttl_millis };
        run(vec![
            (0, Op::SetExpiring { key: key(), value: "1".into(), ttl_millis: 10 }, Reply::Done),
            (1, Op::Increment(key(), 1), Reply::Number(2)),
            (2, swap(Some("2"), "3"), Reply::Done),
            (9, Op::TimeToLive(key()), Reply::TimeToLive(Some(Some(1)))),
            (10, Op::TimeToLive(key()), Reply::TimeToLive(None)),
            (10, expire(None), Reply::Exists(false)),
            (10, Op::Increment(key(), 1), Reply::Number(1)),
            (10, Op::TimeToLive(key()), Reply::TimeToLive(Some(None))),
            (10, expire(Some(5)), Reply::Exists(true)),
            (14, Op::Set(key(), "a".into()), Reply::Done),
            (99, Op::Exists(key()), Reply::Exists(true)),
        ]);
    }
}
