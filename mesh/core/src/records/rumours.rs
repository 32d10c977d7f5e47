//! The recently received records, and the rate at which they are forwarded.
//!
//! All rumours share one budget: [`RUMOUR_BURST`] messages at once, then one every
//! [`RUMOUR_INTERVAL`] (more often with few peers). Each message carries all active rumours. So a
//! node's message rate is bounded, however many records arrive at once, as after a partition, and
//! however many peers send them. (Eugster et al., "Epidemic information dissemination in
//! distributed systems", 2004: rounds with a fixed fan-out reach all n nodes after about log n
//! rounds, whatever their content.)

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wattle_contracts::control::ElementId;
use wattle_contracts::id::NodeId;

use crate::time::Time;

/// Number of peers to which rumours are sent at once.
pub(super) const RUMOUR_BURST: u32 = 2;

/// The interval between further messages.
const RUMOUR_INTERVAL: Duration = Duration::from_millis(500);

/// The interval when there are few peers. They can't cause a storm, and a user who makes two
/// changes within a second expects both to show at once.
const RUMOUR_INTERVAL_AMONG_FEW: Duration = Duration::from_millis(20);

/// Time for which a rumour is sent to a peer whose hash differs.
const RUMOUR_FRESHNESS: Duration = Duration::from_secs(8);

/// Time for which a rumour is not repeated to a peer that has sent it or was sent it. With few peers, all of its messages
/// would otherwise cross the same line.
const REPEAT_DELAY: Duration = Duration::from_secs(2);

/// Maximum number of stored rumours.
const MAX_RUMOURS: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Rumours {
    heard: BTreeMap<ElementId, Rumour>,
    /// Number of messages that the budget allows now.
    credits: u32,
    /// The time of the last refill.
    credited: Time,
    /// The earliest time of the next message.
    not_before: Time,
    are_few: bool,
}

#[derive(Debug)]
struct Rumour {
    /// Number of peers to which it must still be sent.
    left: u32,
    fresh_until: Time,
    /// The peers with which it was exchanged within [`REPEAT_DELAY`], and when.
    exchanged: Vec<(NodeId, Time)>,
    /// The peers that have requested it after an offer.
    fetched_by: BTreeSet<NodeId>,
}

impl Rumours {
    /// Adds rumours that are to be sent to `times` peers, the first after `wait`.
    pub(super) fn hear(&mut self, now: Time, ids: &[ElementId], times: u32, wait: Duration) {
        self.forget(now);
        if !self.has_active() {
            self.not_before = now.plus(wait);
        }
        for id in ids {
            if self.heard.len() < MAX_RUMOURS || self.heard.contains_key(id) {
                let fresh_until = now.plus(RUMOUR_FRESHNESS);
                let (exchanged, fetched_by) = (Vec::new(), BTreeSet::new());
                self.heard.insert(*id, Rumour { left: times, fresh_until, exchanged, fetched_by });
            }
        }
    }

    /// Records that these are exchanged with `peer` now, and returns those for which that is no repetition.
    pub(super) fn exchange(
        &mut self,
        now: Time,
        peer: NodeId,
        ids: &[ElementId],
    ) -> Vec<ElementId> {
        let is_new = |id: &ElementId| {
            let Some(Rumour { exchanged, .. }) = self.heard.get_mut(id) else { return true };
            exchanged.retain(|(_, at)| now.since(*at) < REPEAT_DELAY);
            let is_new = exchanged.iter().all(|(other, _)| *other != peer);
            exchanged.extend(is_new.then_some((peer, now)));
            is_new
        };
        ids.iter().copied().filter(is_new).collect()
    }

    /// Records that `peer` has requested these.
    pub(super) fn note_fetched(&mut self, peer: NodeId, ids: &[ElementId]) {
        for id in ids {
            if let Some(rumour) = self.heard.get_mut(id) {
                rumour.fetched_by.insert(peer);
            }
        }
    }

    /// Sets whether there are only a few peers.
    pub(super) fn among_few(&mut self, are_few: bool) {
        self.are_few = are_few;
    }

    fn every(&self) -> Duration {
        if self.are_few { RUMOUR_INTERVAL_AMONG_FEW } else { RUMOUR_INTERVAL }
    }

    /// Records that another peer already has these, so they are sent to one peer fewer. (The
    /// feedback of Demers et al., 1987, section 1.4, applied to incoming messages.)
    pub(super) fn is_known(&mut self, ids: impl IntoIterator<Item = ElementId>) {
        for id in ids {
            if let Some(rumour) = self.heard.get_mut(&id) {
                rumour.left = rumour.left.saturating_sub(1);
            }
        }
    }

    /// Returns the number of peers that the budget allows now, at most `peers`, and the rumours to
    /// send to them.
    pub(super) fn tell(&mut self, now: Time, peers: usize) -> (u32, Vec<ElementId>) {
        self.refill(now);
        let peers = u32::try_from(peers).unwrap_or(u32::MAX);
        let most = self.heard.values().map(|rumour| rumour.left).max().unwrap_or(0);
        let count = self.credits.min(peers).min(most);
        if count == 0 || now < self.not_before {
            return (0, Vec::new());
        }
        if self.credits == RUMOUR_BURST {
            self.credited = now;
        }
        self.credits -= count;
        let mut told = Vec::new();
        for (id, rumour) in self.heard.iter_mut().filter(|(_, rumour)| rumour.left > 0) {
            rumour.left = rumour.left.saturating_sub(count);
            told.push(*id);
        }
        (count, told)
    }

    fn refill(&mut self, now: Time) {
        let every = self.every();
        let gained = now.since(self.credited).as_micros() / every.as_micros().max(1);
        let gained = u32::try_from(gained).unwrap_or(u32::MAX);
        if self.credited == Time::ZERO || gained >= RUMOUR_BURST - self.credits {
            (self.credits, self.credited) = (RUMOUR_BURST, now);
        } else {
            self.credits += gained;
            self.credited = self.credited.plus(every * gained);
        }
    }

    /// Stops all rumours: there is no peer.
    pub(super) fn stop_rumours(&mut self) {
        self.heard.values_mut().for_each(|rumour| rumour.left = 0);
    }

    /// The active rumours.
    pub(super) fn told(&self) -> impl Iterator<Item = &ElementId> {
        self.heard.iter().filter(|(_, rumour)| rumour.left > 0).map(|(id, _)| id)
    }

    /// Whether any rumour is active.
    pub(super) fn has_active(&self) -> bool {
        self.told().next().is_some()
    }

    /// The time of the next message.
    pub(super) fn next_at(&self) -> Time {
        let allowed =
            if self.credits > 0 { self.credited } else { self.credited.plus(self.every()) };
        if self.has_active() { allowed.max(self.not_before) } else { Time::NEVER }
    }

    /// The recently received elements, active or not, that `peer` has not fetched.
    pub(super) fn fresh(&self, now: Time, peer: NodeId) -> impl Iterator<Item = &ElementId> {
        let is_fresh =
            move |rumour: &Rumour| now < rumour.fresh_until && !rumour.fetched_by.contains(&peer);
        self.heard.iter().filter(move |(_, rumour)| is_fresh(rumour)).map(|(id, _)| id)
    }

    /// Drops the rumours that are neither active nor fresh.
    pub(super) fn forget(&mut self, now: Time) {
        self.heard.retain(|_, rumour| rumour.left > 0 || now < rumour.fresh_until);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn id(number: u8) -> ElementId {
        ElementId([number; 16])
    }

    proptest! {
        #[test]
        fn the_budget_holds_under_any_load_and_every_rumour_is_sent_often_enough(
            heard in prop::collection::vec((0u64..5_000, 1u8..20, 1u32..8, 0u64..200), 1..30),
        ) {
            let mut heard = heard;
            heard.sort();
            let mut rumours = Rumours::default();
            let (mut now, mut sent, mut coming) = (Time::ZERO, Vec::new(), heard.iter().peekable());
            let mut owed = BTreeMap::<ElementId, u32>::new();
            loop {
                let next = coming.peek().map(|(at, ..)| Time::since_start(Duration::from_millis(1 + at)));
                let due = next.unwrap_or(Time::NEVER).min(rumours.next_at().max(now));
                if due == Time::NEVER {
                    break;
                }
                now = now.max(due);
                if next.is_some_and(|next| next <= now)
                    && let Some((_, number, times, wait)) = coming.next()
                {
                    rumours.hear(now, &[id(*number)], *times, Duration::from_millis(*wait));
                    owed.insert(id(*number), *times);
                }
                let (count, told) = rumours.tell(now, 100);
                sent.extend((0..count).map(|_| now));
                for id in told {
                    let left = owed.get_mut(&id).unwrap();
                    *left = left.saturating_sub(count);
                }
            }
            prop_assert!(owed.values().all(|left| *left == 0), "{owed:?}");
            for (nth, first) in sent.iter().enumerate() {
                let second = first.plus(Duration::from_secs(1));
                let within = sent[nth..].iter().take_while(|at| **at < second).count();
                prop_assert!(within <= RUMOUR_BURST as usize + 2, "{sent:?}");
            }
        }
    }

    #[test]
    fn two_consecutive_changes_are_sent_immediately_to_few_peers() {
        let mut rumours = Rumours::default();
        rumours.among_few(true);
        let mut now = Time::since_start(Duration::from_secs(9));
        for number in 0..10 {
            rumours.hear(now, &[id(number)], 2, Duration::ZERO);
            assert_eq!(rumours.tell(now, 1).1, [id(number)]);
            now = now.plus(2 * RUMOUR_INTERVAL_AMONG_FEW);
            assert_eq!(rumours.tell(now, 1).1, [id(number)]);
        }
    }

    #[test]
    fn a_rumour_is_repeated_to_a_peer_only_after_a_delay_or_a_change() {
        let (mut rumours, both) = (Rumours::default(), [id(1), id(2)]);
        let [one, two] = [1, 2].map(|byte| NodeId::from_bytes([byte; 32]));
        let now = Time::since_start(Duration::from_secs(9));
        rumours.hear(now, &both, 7, Duration::ZERO);
        assert_eq!(rumours.exchange(now, one, &both), both);
        assert_eq!(rumours.exchange(now, one, &both), []);
        assert_eq!(rumours.exchange(now, two, &both), both);
        rumours.hear(now, &[id(2)], 7, Duration::ZERO);
        assert_eq!(rumours.exchange(now, one, &both), [id(2)]);
        assert_eq!(rumours.exchange(now.plus(REPEAT_DELAY), one, &both), both);
    }

    #[test]
    fn rumours_that_peers_already_know_are_sent_less_often() {
        let mut rumours = Rumours::default();
        let now = Time::since_start(Duration::from_secs(9));
        rumours.hear(now, &[id(1), id(2)], 2, Duration::ZERO);
        rumours.is_known([id(1), id(3)]);
        rumours.is_known([id(1)]);
        assert_eq!(rumours.tell(now, 9), (2, vec![id(2)]));
        assert!(!rumours.has_active());
    }

    #[test]
    fn sent_rumours_are_remembered_for_a_while_and_none_are_sent_without_peers() {
        let mut rumours = Rumours::default();
        let now = Time::since_start(Duration::from_secs(9));
        rumours.hear(now, &[id(1), id(2)], 5, Duration::ZERO);
        assert_eq!(rumours.tell(now, 1), (1, vec![id(1), id(2)]));
        rumours.stop_rumours();
        assert_eq!((rumours.next_at(), rumours.has_active()), (Time::NEVER, false));
        assert_eq!(rumours.fresh(now, NodeId::from_bytes([1; 32])).count(), 2);
        rumours.forget(now.plus(RUMOUR_FRESHNESS));
        assert_eq!(rumours.heard.len(), 0);
    }
}
