//! Chooses a group's next messages and their destination.

use std::time::Duration;

use wattle_contracts::id::{NodeId, Subject};
use wattle_contracts::message::{Envelope, Group};
use wattle_contracts::wire::reasons::Reason;

use super::{LaneState, Queue, State};
use crate::outbox::{Action, Config, Reach, Sending};
use crate::time::Time;

/// The longest time for which the subjects wait for a slow one, in order to follow a referral.
const MAX_DRAIN_TIME: Duration = Duration::from_secs(10);

/// The time for which a queue ignores referrals after that has run out.
const DRAIN_PAUSE: Duration = Duration::from_secs(60);

/// The time for which a queue ignores referrals after it has left a stuck node.
const REFERRAL_PAUSE: Duration = Duration::from_secs(600);

impl Queue {
    /// Sends the messages that are ready.
    pub(in crate::outbox) fn send(
        &mut self,
        now: Time,
        group: &Group,
        config: &Config,
        next: u64,
        reach: &impl Reach,
        actions: &mut Vec<Action>,
    ) {
        self.wake_lanes(now);
        if self.ready.is_empty() || now < self.held_until {
            return;
        }
        let before = self.node;
        let chosen = self.choose(now, group, config, reach);
        self.is_unserved = chosen.is_none() && self.busy == 0;
        let Some(node) = chosen else { return };
        if before != Some(node) {
            actions.push(Action::Assign { group: group.clone(), node });
        }
        self.retries = reach.retries(group);
        let floor = self.floor(next);
        let has_envelopes = reach.reads_envelopes(node);
        let mut start = |queue: &mut Self, subject: &Subject| {
            // An envelope spares the receiver from remembering each message that overtakes a failing one.
            let remembered = if has_envelopes { 0 } else { queue.ahead.len() };
            let room = config.window.saturating_sub(remembered + queue.doubt.len());
            let sequences = queue.start(subject, (floor, room), config);
            let is_started = !sequences.is_empty();
            if is_started {
                let (group, subject) = (group.clone(), subject.clone());
                let wrapped = sequences.iter().filter(|_| has_envelopes);
                let envelopes = wrapped.map(|sequence| queue.envelope(*sequence, config)).collect();
                let sending = Sending {
                    group,
                    node,
                    subject,
                    sequences,
                    floor,
                    on_behalf: None,
                    envelopes,
                    asks: None,
                };
                actions.push(Action::Deliver(sending));
            }
            is_started
        };
        for subject in self.stalled.clone() {
            start(self, &subject);
        }
        let mut from = 0;
        while let Some((&first, subject)) = self.ready.range(from..).next() {
            // Stalled lanes keep their places, so that an outage is not probed with every subject.
            if self.busy >= config.lanes || (self.stalled.len() >= config.lanes && first != floor) {
                break;
            }
            let subject = subject.clone();
            // With a full window, only messages that were sent before can go.
            if !start(self, &subject) && self.doubt.last().is_none_or(|last| *last <= first) {
                break;
            }
            from = first.saturating_add(1);
        }
    }

    /// The envelope of a message. Once the window is used up, it names the settled messages just before it.
    fn envelope(&self, sequence: u64, config: &Config) -> Envelope {
        let unsettled =
            self.entries.key_before(sequence).filter(|_| self.ahead.len() >= config.window);
        Envelope { settled_from: unsettled.map(|before| before + 1), ..Envelope::default() }
    }

    /// Marks the next batch of a lane as in flight, if the lane may send, and returns it.
    fn start(&mut self, subject: &Subject, window: (u64, usize), config: &Config) -> Vec<u64> {
        let sequences = self.batch(subject, window, config);
        let Some(lane) = self.lanes.get_mut(subject) else { return Vec::new() };
        let LaneState::Ready(first) = lane.state else { return Vec::new() };
        if sequences.is_empty() || self.busy >= config.lanes {
            return Vec::new();
        }
        lane.state = LaneState::Busy;
        self.ready.remove(&first);
        self.busy += 1;
        for sequence in &sequences {
            self.doubt.insert(*sequence);
            if let Some(entry) = self.entries.get_mut(*sequence) {
                entry.state = State::UnderWay;
            }
        }
        sequences
    }

    /// The next batch of a lane, as far as the window has `room`. The oldest message, at the `floor`, is always allowed,
    /// as are those that may have been sent already.
    fn batch(
        &self,
        subject: &Subject,
        (floor, mut room): (u64, usize),
        config: &Config,
    ) -> Vec<u64> {
        let mut sequences = Vec::new();
        let mut bytes = 0usize;
        let Some(lane) = self.lanes.get(subject) else { return sequences };
        // One message finds out as much as a whole batch, which would cross the line again with each attempt.
        let is_probing = self.stalled.contains(subject) || lane.was_turned_away;
        let most = if is_probing { 1 } else { config.batch };
        for sequence in lane.order.iter().take(most) {
            let Some(entry) = self.entries.get(*sequence) else { break };
            bytes = bytes.saturating_add(entry.size as usize);
            let too_large = !sequences.is_empty() && bytes > config.batch_bytes;
            if entry.state != State::Waiting || too_large {
                break;
            }
            if !self.doubt.contains(sequence) {
                if room == 0 && *sequence != floor {
                    break;
                }
                room = room.saturating_sub(1);
            }
            sequences.push(*sequence);
        }
        sequences
    }

    /// Chooses the node for the messages. The previous node is preferred, since it knows what it
    /// has handled.
    fn choose(
        &mut self,
        now: Time,
        group: &Group,
        config: &Config,
        reach: &impl Reach,
    ) -> Option<NodeId> {
        if self.is_draining(now, group, reach) {
            return None;
        }
        if let Some(node) = self.node
            && !self.doubt.is_empty()
        {
            let connected = reach.connected(node);
            let since = if connected {
                self.away = None;
                // Each refusal only clears the doubt about the messages sent, so a long queue would
                // stay in doubt forever. After a lost response, the component may run there again:
                // ask again.
                self.refused.filter(|_| self.lost == 0)
            } else {
                Some(*self.away.get_or_insert(now))
            };
            // An inbox recognizes repeated messages on any node, so there is no reason to wait for this one.
            let patience =
                if reach.has_inbox(group, node) { Duration::ZERO } else { config.move_after };
            if since.is_none_or(|since| now.since(since) < patience) {
                return connected.then_some(node);
            }
            if self.busy > 0 {
                return None;
            }
        }
        let serving = reach.serving(group);
        if let Some(node) = self.node.filter(|node| serving.contains(node)) {
            // Its refusals from before it ran the component again no longer count.
            self.refused = None;
            // Another replica may reach the dependency that this one lacks.
            let is_stuck = self.stalled_since.is_some_and(|at| now.since(at) >= config.move_after);
            if self.busy > 0 || !self.doubt.is_empty() {
                return self.node;
            }
            let referral = self.referral.take().map(|referral| referral.node);
            if is_stuck {
                let next = serving.iter().copied().min_by_key(|other| (*other <= node, *other));
                self.assign(next.unwrap_or(node));
                self.stalled_since = None;
                // An inbox that is back needs its senders on its node at once, since they all have a backlog.
                if !self.problem.as_ref().is_some_and(|why| Reason::InboxFailed.matches(why)) {
                    self.refers_from = now.plus(REFERRAL_PAUSE);
                }
            } else if let Some(referred) = referral {
                self.assign(referred);
                self.stalled_since = None;
            }
            return self.node;
        }
        // Deliveries in flight must finish before anything goes to another node.
        let best = serving.first().copied().filter(|_| self.busy == 0)?;
        if let Some(since) = self.away.or(self.refused).filter(|_| !self.doubt.is_empty()) {
            self.elsewhere_until = since.plus(config.move_after);
        }
        self.assign(best);
        self.referral = None;
        self.doubt_elsewhere.append(&mut self.doubt);
        Some(best)
    }

    /// Whether deliveries in flight keep the queue from following its referral. Forgets one that it should not follow.
    fn is_draining(&mut self, now: Time, group: &Group, reach: &impl Reach) -> bool {
        self.referral
            .take_if(|it| now < self.refers_from || !reach.serving(group).contains(&it.node));
        let Some(referral) = &mut self.referral else { return false };

        if now >= *referral.drains_until.get_or_insert(now.plus(MAX_DRAIN_TIME)) && self.busy > 0 {
            self.referral = None;
            self.refers_from = now.plus(DRAIN_PAUSE);
            return false;
        }
        self.busy > 0
    }

    fn wake_lanes(&mut self, now: Time) {
        while let Some((at, _)) = self.later.first()
            && *at <= now
        {
            let Some((at, subject)) = self.later.pop_first() else { return };
            if let Some(lane) = self.lanes.get_mut(&subject)
                && lane.state == LaneState::Later(at)
            {
                lane.state = LaneState::Idle;
                self.refresh(&subject);
            }
        }
    }

    /// The next time after `now` at which something can be sent, if nothing else changes.
    pub(in crate::outbox) fn wake_at(&self, now: Time, config: &Config) -> Option<Time> {
        let later = self.later.first().map(|(at, _)| *at);
        let sends = !self.ready.is_empty();
        let moves = |since: Option<Time>| Some(since.filter(|_| sends)?.plus(config.move_after));
        let (away, refused) = (moves(self.away), moves(self.refused));
        let held = sends.then_some(self.held_until);
        let drained = self.referral.and_then(|referral| referral.drains_until);
        let all =
            [later, away, refused, held, drained].into_iter().flatten().filter(|at| *at > now);
        all.min()
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;
    use rand::rngs::SmallRng;
    use wattle_contracts::message::{DeliveryReply, DeliveryStop, GroupSite};

    use super::*;
    use crate::outbox::{OutboxTime, SendOutcome};
    use crate::routing::fixture;

    /// The only reachable node of a group with an inbox.
    struct Only(NodeId);

    impl Reach for Only {
        fn connected(&self, node: NodeId) -> bool {
            node == self.0
        }

        fn serving(&self, _: &Group) -> Vec<NodeId> {
            vec![self.0]
        }

        fn vacated(&self, _: &GroupSite) -> Option<OutboxTime> {
            None
        }

        fn has_inbox(&self, _: &Group, _: NodeId) -> bool {
            true
        }
    }

    #[test]
    fn a_second_node_does_not_clear_the_doubt_about_the_first() {
        let group: Group = "chain/books".parse().unwrap();
        let config = Config::default();
        let mut queue = Queue::default();
        queue.push(1, &"sales".parse().unwrap(), 1, true);

        let stopped = |why| SendOutcome::Answered(DeliveryReply { handled: 0, stopped: Some(why) });
        let late = || stopped(DeliveryStop::Failed(Reason::Late.to_string()));
        for (seconds, node, outcome, expires) in [
            (10, 1, SendOutcome::Lost("a timeout".into()), false),
            (20, 2, stopped(DeliveryStop::Busy(Reason::Outage.with("no leader"))), false),
            (30, 2, late(), false),
            (50, 2, late(), true),
        ] {
            let now = Time::since_start(Duration::from_secs(seconds));
            let mut actions = Vec::new();
            queue.send(now, &group, &config, 2, &Only(fixture::node(node)), &mut actions);
            let Some(Action::Deliver(sending)) = actions.pop() else { panic!("nothing is sent") };
            let mut random = SmallRng::seed_from_u64(1);
            queue.outcome(now, &sending, outcome, &config, &mut random, &mut actions);

            let has_expired = matches!(actions.last(), Some(Action::Settle { .. }));
            assert_eq!((queue.is_in_doubt(1), has_expired), (true, expires), "at {seconds} s");
        }
    }
}
