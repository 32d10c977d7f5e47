//! Rate limits on the calls and bytes along a link, which can't be checked from a single call.
//!
//! A meter is the generic cell rate algorithm (ITU-T I.371, annex A) as a virtual schedule: it
//! stores only the time at which all admitted traffic is paid for. So it takes 16 bytes, however
//! many calls it has seen.
//!
//! Over any period, a meter admits at most its rate times that period, plus a burst: the amount of
//! one [`RateMeter`] window, or a single larger item.

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::id::NodeId;
use wattle_contracts::record::{Denial, Grant, LinkKey, Rule};

use crate::time::Time;

/// The burst window on the caller's node: one second's allowance.
pub const EGRESS_BURST_WINDOW: Duration = Duration::from_secs(1);

/// The burst window on the callee's node. It is twice as long, since evenly sent calls may arrive
/// in a burst.
pub const INGRESS_BURST_WINDOW: Duration = Duration::from_secs(2);

/// Number of meters above which a node drops the idle ones, which are equivalent to new ones.
const MAX_METERS: usize = 4096;

/// A rate limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RateMeter {
    /// In nanoseconds since the node started.
    paid_until: u128,
    window: Duration,
}

impl RateMeter {
    /// A meter whose burst is the allowance of `window`.
    pub fn new(window: Duration) -> Self {
        Self { paid_until: 0, window }
    }

    /// Admits `amount` if the rate stays within `per_second`; otherwise returns the time to wait.
    pub fn take(&mut self, now: Time, amount: u64, per_second: u64) -> Result<(), Duration> {
        let now = now.elapsed().as_nanos();
        let cost = u128::from(amount) * 1_000_000_000 / u128::from(per_second.max(1));
        let window = self.window.as_nanos();
        let from = self.paid_until.max(now);
        // A single piece that is larger than the window waits for an empty one.
        let ahead = from - now + cost.min(window);
        if let Some(over) = ahead.checked_sub(window).filter(|over| *over > 0) {
            return Err(Duration::from_nanos(u64::try_from(over).unwrap_or(u64::MAX)));
        }
        self.paid_until = from + cost;
        Ok(())
    }

    fn is_at_rest(&self, now: Time) -> bool {
        self.paid_until <= now.elapsed().as_nanos()
    }
}

/// The meters of a node: one pair for each rate-limited link, and on the callee's side one for each
/// link and calling node.
#[derive(Debug, Default)]
pub struct Meters {
    known: BTreeMap<(LinkKey, Option<NodeId>), (RateMeter, RateMeter)>,
}

impl Meters {
    /// Counts a call of `bytes` along `link`, whose limits are in `grant`. `from` is the calling
    /// node, or `None` on the caller's side. A call that exceeds a limit is denied and not counted.
    pub fn take(
        &mut self,
        now: Time,
        link: &LinkKey,
        from: Option<NodeId>,
        grant: &Grant,
        bytes: u64,
    ) -> Result<(), Denial> {
        if !grant.is_metered() {
            return Ok(());
        }
        let window = if from.is_some() { INGRESS_BURST_WINDOW } else { EGRESS_BURST_WINDOW };
        if self.known.len() >= MAX_METERS {
            self.known.retain(|_, (calls, bytes)| !calls.is_at_rest(now) || !bytes.is_at_rest(now));
        }
        let fresh = || (RateMeter::new(window), RateMeter::new(window));
        let kept = self.known.entry((link.clone(), from)).or_insert_with(fresh);
        let mut meters = *kept;
        if let Some(rate) = grant.calls_per_second {
            let over = |wait| {
                let what = format!(
                    "the link grants {rate} calls a second; the next call is allowed in {}",
                    shown(wait)
                );
                Denial::new(Rule::CallsPerSecond, what)
            };
            meters.0.take(now, 1, rate.into()).map_err(over)?;
        }
        if let Some(rate) = grant.bytes_per_second {
            let over = |wait| {
                let what = format!(
                    "the link grants {rate} bytes a second; this call is allowed in {}",
                    shown(wait)
                );
                Denial::new(Rule::BytesPerSecond, what)
            };
            meters.1.take(now, bytes, rate).map_err(over)?;
        }
        *kept = meters;
        Ok(())
    }

    /// Number of meter pairs.
    pub fn len(&self) -> usize {
        self.known.len()
    }

    /// Whether there are no meters.
    pub fn is_empty(&self) -> bool {
        self.known.is_empty()
    }
}

fn shown(wait: Duration) -> String {
    format!("{} ms", wait.as_millis().max(1))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn at(millis: u64) -> Time {
        Time::since_start(Duration::from_millis(millis))
    }

    fn link() -> LinkKey {
        "shop/basket/example:shop/pricing/default".parse().unwrap()
    }

    proptest! {
        /// The bound for any period is the rate times the period, plus the burst.
        #[test]
        fn a_meter_never_exceeds_its_rate(
            per_second in 1u64..1000,
            steps in prop::collection::vec((0u64..200, 1u64..50), 1..200),
        ) {
            let mut meter = RateMeter::new(EGRESS_BURST_WINDOW);
            let (mut now, mut taken) = (0, Vec::new());
            for (wait, amount) in steps {
                now += wait;
                if meter.take(at(now), amount, per_second).is_ok() {
                    taken.push((now, amount));
                }
            }
            for (first, (since, _)) in taken.iter().enumerate() {
                let mut sum = 0u64;
                for (until, amount) in &taken[first..] {
                    sum += amount;
                    let largest = taken[first..].iter().map(|(_, amount)| *amount).max().unwrap();
                    let most = per_second * (until - since) / 1000 + per_second + largest + 1;
                    prop_assert!(sum <= most, "{sum} of {most} in {} ms", until - since);
                }
            }
        }

        /// A caller that keeps to the rate is never refused.
        #[test]
        fn a_meter_admits_traffic_within_its_rate(per_second in 1u64..500, calls in 1usize..300) {
            let mut meter = RateMeter::new(INGRESS_BURST_WINDOW);
            for call in 0..calls as u64 {
                prop_assert_eq!(meter.take(at(call * 1000 / per_second + call), 1, per_second), Ok(()));
            }
        }
    }

    #[test]
    fn a_meter_admits_a_burst_of_one_second_and_then_one_call_at_a_time() {
        let (mut meters, grant) =
            (Meters::default(), Grant { calls_per_second: Some(10), ..Grant::ALL });
        let mut take = |millis, from| meters.take(at(millis), &link(), from, &grant, 0);
        for _ in 0..10 {
            take(5, None).unwrap();
        }
        let denial = take(5, None).unwrap_err();
        assert_eq!(denial.rule, Rule::CallsPerSecond);
        assert!(
            denial.what.contains("10 calls a second") && denial.what.contains("100 ms"),
            "{denial}"
        );
        take(105, None).unwrap();
        take(106, None).unwrap_err();
        // The callee's side counts each node separately, and allows a larger burst.
        for node in [1, 2] {
            for _ in 0..20 {
                take(5, Some(NodeId::from_bytes([node; 32]))).unwrap();
            }
            take(5, Some(NodeId::from_bytes([node; 32]))).unwrap_err();
        }
    }

    #[test]
    fn a_piece_larger_than_the_burst_passes_alone_and_is_charged() {
        let (mut meters, grant) =
            (Meters::default(), Grant { bytes_per_second: Some(100), ..Grant::ALL });
        let mut take = |millis, bytes| meters.take(at(millis), &link(), None, &grant, bytes);
        take(0, 500).unwrap();
        assert_eq!(take(4_000, 50).unwrap_err().rule, Rule::BytesPerSecond);
        take(4_600, 50).unwrap();
    }

    #[test]
    fn only_idle_meters_are_forgotten() {
        let (mut meters, grant) =
            (Meters::default(), Grant { calls_per_second: Some(1), ..Grant::ALL });
        let node = |number: u32| {
            let mut bytes = [0; 32];
            bytes[..4].copy_from_slice(&number.to_le_bytes());
            NodeId::from_bytes(bytes)
        };
        for number in 0..MAX_METERS as u32 {
            meters.take(at(0), &link(), Some(node(number)), &grant, 0).unwrap();
        }
        for _ in 0..2 {
            let _ = meters.take(at(9_000), &link(), Some(node(0)), &grant, 0);
        }
        assert_eq!(meters.len(), 1);
        assert!(meters.take(at(9_000), &link(), Some(node(0)), &grant, 0).is_err());
        assert!(!meters.is_empty());
    }
}
