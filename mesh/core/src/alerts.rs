//! Sends the starts and ends of [problems](crate::problems) to webhooks.
//!
//! Each destination has a [`Ledger`]: its incidents, what the webhook has been told, and the notifications that wait. One
//! live node at the destination's site [sends](Ledger::senders). It saves the ledger and copies it to its neighbours before a
//! request and after it, so whichever node sends next continues where it has stopped. It loses its turn if its requests keep
//! failing, or if its neighbours find that it does not send.
//!
//! A notification is repeated only if its sender fails between the webhook's response and that copy, or if two nodes of the
//! site send because they don't reach each other.

mod format;
mod ledger;
mod notifier;

use std::collections::BTreeMap;

use wattle_contracts::trust::UnixMillis;

pub use self::format::{Formatter, REFRESH_INTERVAL, guess_format};
pub use self::ledger::{DeliveryFailure, Ledger, Revision};
pub use self::notifier::{Change, Notification, Notifier};
use crate::problems::ProblemId;

/// The ends of the silences, by problem.
#[derive(Debug, Clone, Default)]
pub struct Silences(BTreeMap<ProblemId, UnixMillis>);

impl Silences {
    /// The end of the silence of the problem `id`, if it is silenced at `wall`.
    pub fn until(&self, id: &ProblemId, wall: UnixMillis) -> Option<UnixMillis> {
        self.0.get(id).copied().filter(|until| wall < *until)
    }

    /// The silences that last at `wall`.
    pub fn active(&self, wall: UnixMillis) -> impl Iterator<Item = (&ProblemId, UnixMillis)> {
        self.0.iter().map(|(id, until)| (id, *until)).filter(move |(_, until)| wall < *until)
    }
}

impl FromIterator<(ProblemId, UnixMillis)> for Silences {
    fn from_iter<I: IntoIterator<Item = (ProblemId, UnixMillis)>>(silences: I) -> Self {
        Self(silences.into_iter().collect())
    }
}
