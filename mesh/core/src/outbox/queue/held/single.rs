//! An operator's access to one message of a queue.

use wattle_contracts::id::Subject;

use crate::outbox::queue::{LaneState, Queue, State};
use crate::outbox::{MessageError, MessageState};
use crate::time::Time;

impl Queue {
    /// The subject and the state of a message that waits or is parked.
    pub(in crate::outbox) fn state_of(
        &self,
        now: Time,
        sequence: u64,
    ) -> Option<(&Subject, MessageState)> {
        if let Some(parked) = self.parked.get(&sequence) {
            return Some((&parked.subject, MessageState::Parked(parked.why.clone())));
        }

        let entry = self.entries.get(sequence)?;
        let lane = self.lanes.get(&entry.subject).filter(|it| it.order.front() == Some(&sequence));
        let state = match (entry.state, lane.map(|lane| &lane.state)) {
            (State::Writing | State::Settling, _) => return None,
            (State::UnderWay, _) => MessageState::InFlight,
            (State::Waiting, Some(LaneState::Later(at))) => MessageState::Backoff(at.since(now)),
            (State::Waiting, _) => MessageState::Waiting,
        };
        Some((&entry.subject, state))
    }

    /// Stops the delivery of a message, or takes a parked one. The next one of its subject does not inherit its backoff.
    pub(in crate::outbox) fn take_out(&mut self, sequence: u64) {
        if self.parked.remove(&sequence).is_none() {
            if self.end_backoff(sequence) {
                self.problem = None;
            }
            self.begin_settling(sequence);
        }
    }

    /// Like [`Queue::take_parked`], for one message. Returns whether it was parked.
    pub(in crate::outbox) fn take_one_parked(&mut self, sequence: u64) -> bool {
        let Some(parked) = self.parked.remove(&sequence) else { return false };
        self.leaving.insert(sequence, parked);
        true
    }

    /// Sends a message without waiting for the end of its backoff.
    pub(in crate::outbox) fn hurry(&mut self, sequence: u64) -> Result<(), MessageError> {
        let lane = self.entries.get(sequence).and_then(|entry| self.lanes.get(&entry.subject));
        let first = lane.and_then(|lane| lane.order.front().copied());
        if let Some(first) = first.filter(|first| *first != sequence) {
            return Err(MessageError::Behind(first));
        }
        if !self.end_backoff(sequence) {
            return Err(MessageError::NotDelayed);
        }
        self.held_until = Time::ZERO;
        Ok(())
    }

    /// Ends the backoff of the lane that begins with `sequence`. Returns whether there was one.
    pub(in crate::outbox) fn end_backoff(&mut self, sequence: u64) -> bool {
        let Some(subject) = self.entries.get(sequence).map(|entry| entry.subject.clone()) else {
            return false;
        };
        let lane = self.lanes.get_mut(&subject).filter(|it| it.order.front() == Some(&sequence));
        let Some(lane) = lane else { return false };
        let LaneState::Later(at) = lane.state else { return false };

        lane.state = LaneState::Idle;
        lane.failures = 0;
        self.later.remove(&(at, subject.clone()));
        self.refresh(&subject);
        true
    }
}
