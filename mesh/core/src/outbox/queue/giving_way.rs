//! Gives up single messages of a queue, to make room for those of other sites.

use wattle_contracts::message::Group;

use super::{Queue, State};
use crate::outbox::{Action, Settled};

impl Queue {
    /// The waiting and the parked messages of `account`, oldest first.
    pub(in crate::outbox) fn held_in(&self, account: u32) -> impl Iterator<Item = u64> {
        let of_account = self.held.iter().filter(move |(other, _)| *other == account);
        of_account.flat_map(|(_, held)| held.keys())
    }

    /// Whether the message is in this queue and on disk, and nothing else is ending its wait.
    pub(in crate::outbox) fn can_give_up(&self, sequence: u64) -> bool {
        match self.entries.get(sequence) {
            Some(entry) => matches!(entry.state, State::Waiting | State::UnderWay),
            None => self.parked.contains_key(&sequence),
        }
    }

    /// Expires a message at once. One that is in flight may still reach its handler, but is not sent again.
    pub(in crate::outbox) fn give_up(&mut self, group: &Group, sequence: u64) -> Option<Action> {
        let is_given_up = self.can_give_up(sequence)
            && (self.parked.remove(&sequence).is_some() || self.begin_settling(sequence));
        is_given_up.then(|| Action::Settle {
            group: group.clone(),
            sequence,
            how: Settled::Expired,
        })
    }
}
