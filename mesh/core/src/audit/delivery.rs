//! The sender's choice of the node that keeps the copy of its log, and of the times at which it sends.

use std::time::Duration;

use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::trust::UnixMillis;

use crate::time::Time;

/// Time for which new entries are collected after a quiet spell.
const MIN_DELAY: Duration = Duration::from_secs(4);

/// Time for which they are collected while the log keeps growing.
const MAX_DELAY: Duration = Duration::from_secs(60);

/// Time for which an absent keeper is awaited. Another one needs the whole log.
const KEEPER_PATIENCE: Duration = Duration::from_secs(15 * 60);

/// The factor by which a metered line stretches these times.
const METERED_FACTOR: u32 = 60;

/// A member of a central site.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeeperCandidate {
    /// The date of its first certificate.
    pub joined: UnixMillis,
    /// Its present id.
    pub node: NodeId,
    /// Its site.
    pub site: CellName,
}

/// The nodes that may keep the logs of the site `own`, oldest first. They belong to its declared `office`, or else to the
/// site of the oldest candidate, so all nodes choose alike, and new machines change nothing.
pub fn keepers(
    own: &CellName,
    office: Option<&CellName>,
    mut candidates: Vec<KeeperCandidate>,
) -> Vec<NodeId> {
    candidates.sort();
    let declared = candidates.iter().find(|one| Some(&one.site) == office);
    let site = declared.or(candidates.first()).map(|one| &one.site).filter(|site| *site != own);
    candidates.iter().filter(|one| Some(&one.site) == site).map(|one| one.node).collect()
}

/// The pace and the receiver of one node's deliveries.
#[derive(Debug, Default)]
pub struct AuditDelivery {
    delay: Duration,
    /// The time of the last attempt.
    attempted: Option<Time>,
    /// The time since which only other keepers than the first can be reached.
    awaited_since: Option<Time>,
}

impl AuditDelivery {
    /// The time until the next attempt, for entries that wait at `now`. It doubles while there are ever more.
    pub fn delay(&mut self, now: Time, is_metered: bool) -> Duration {
        let was_quiet =
            self.attempted.is_none_or(|at| now.since(at) >= stretched(MAX_DELAY, is_metered));
        self.delay = if was_quiet { MIN_DELAY } else { (self.delay * 2).min(MAX_DELAY) };

        let delay = stretched(self.delay, is_metered);
        self.attempted = Some(now.plus(delay));
        delay
    }

    /// The one of `keepers` to send to now.
    pub fn keeper(
        &mut self,
        now: Time,
        is_metered: bool,
        keepers: &[NodeId],
        is_ready: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let ready = keepers.iter().copied().find(|node| is_ready(*node));
        if ready.is_none() || ready.as_ref() == keepers.first() {
            self.awaited_since = None;
            return ready;
        }

        let waited = now.since(*self.awaited_since.get_or_insert(now));
        ready.filter(|_| waited >= stretched(KEEPER_PATIENCE, is_metered))
    }
}

fn stretched(time: Duration, is_metered: bool) -> Duration {
    if is_metered { time * METERED_FACTOR } else { time }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u8) -> NodeId {
        NodeId::from_bytes([number; 32])
    }

    #[test]
    fn logs_go_to_the_declared_office_or_the_oldest_central_site() {
        let [hq, depot, shop] = ["hq", "depot", "shop"].map(|id| id.parse::<CellName>().unwrap());
        let candidates = [(3u8, &hq), (2, &depot), (1, &hq)].map(|(age, site)| KeeperCandidate {
            joined: UnixMillis(age.into()),
            node: node(age),
            site: site.clone(),
        });

        assert_eq!(keepers(&shop, None, candidates.to_vec()), [node(1), node(3)]);
        assert_eq!(keepers(&shop, Some(&depot), candidates.to_vec()), [node(2)]);
        assert!(keepers(&hq, None, candidates.to_vec()).is_empty());
    }

    #[test]
    fn a_busy_log_is_sent_each_minute_or_each_hour_on_a_metered_line() {
        for (is_metered, attempts) in [(false, 1443), (true, 27)] {
            let mut delivery = AuditDelivery::default();
            let mut now = Time::ZERO;
            for _ in 0..attempts {
                now = now.plus(delivery.delay(now, is_metered));
            }
            assert_eq!(now.elapsed(), Duration::from_secs(24 * 3600));
            assert_eq!(delivery.delay(now.plus(MAX_DELAY), false), MIN_DELAY);
        }
    }

    #[test]
    fn another_keeper_stands_in_only_during_a_long_absence_of_the_first() {
        let all = [node(1), node(2)];
        let mut delivery = AuditDelivery::default();
        let later = Time::ZERO.plus(KEEPER_PATIENCE);
        let is_second = |one| one == node(2);

        assert_eq!(delivery.keeper(Time::ZERO, false, &all, is_second), None);
        assert_eq!(delivery.keeper(later, false, &all, is_second), Some(node(2)));
        assert_eq!(delivery.keeper(later, false, &all, |_| true), Some(node(1)));
        assert_eq!(delivery.keeper(later, false, &all, is_second), None);
    }
}
