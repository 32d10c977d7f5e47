//! Durable messages from a broker that can't be delivered as they are.
//!
//! A component's message of this kind is refused, and its publisher learns why. A broker has accepted its message long
//! before, and sends it again until it is acknowledged. So it is stored whole, and parked at once with the reason.
//!
//! These messages have a space of their own for each provider, and take none from those that can be delivered.

use std::collections::BTreeSet;

use wattle_contracts::id::{ComponentId, Subject};
use wattle_contracts::message::{Group, MAX_BODY};
use wattle_contracts::record::QueueLimits;

use super::{Action, Full, Outbox, OutboxTime, PublishedThrough, Settled, Subscriptions, cost};
use crate::mux::MAX_PAYLOAD;

/// The largest body that can travel to another node, in bytes. The rest of a frame is for the delivery's other fields.
pub const MAX_DELIVERED_BODY: usize = 900 * 1024;
const _: () = assert!(MAX_DELIVERED_BODY + 32 * 1024 <= MAX_PAYLOAD);

/// Maximum number of one provider's unfit messages. Each keeps its reason in memory.
const MAX_UNFIT_MESSAGES: u32 = 10_000;
/// Maximum number of characters of a name in a reason.
const MAX_NAME_CHARACTERS: usize = 1000;

/// The reason why a message is parked without an attempt.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unfit {
    /// Its body does not fit into a frame, or into a bundle.
    #[error(
        "its body has {size} bytes, but at most {limit} can travel between nodes: have its publisher send less"
    )]
    TooLarge {
        /// Its size, in bytes.
        size: usize,
        /// The limit, in bytes.
        limit: usize,
    },
    /// Its queue has no room for it, even when it is empty.
    #[error(
        "its body has {size} bytes, but its whole queue takes only {limit}: raise the provider's `max_size`"
    )]
    ExceedsQueue {
        /// Its size, in bytes.
        size: usize,
        /// The size of the queue, in bytes.
        limit: u64,
    },
    /// Its subject lacks a part of this name, which it has on the broker.
    #[error(
        "its name on the broker is too long for a subject, and a retry delivers it under the shortened one: {0}"
    )]
    LongName(String),
}

impl Unfit {
    /// The reason for a message that has this `name` on the broker, and a shortened subject.
    pub fn long_name(name: &str) -> Self {
        // It is shown in terminals.
        Self::LongName(name.escape_debug().take(MAX_NAME_CHARACTERS).collect())
    }

    /// The reason for a body of `size` bytes, if it exceeds `limit`.
    pub fn too_large(size: usize, limit: usize) -> Option<Self> {
        (size > limit).then_some(Self::TooLarge { size, limit })
    }

    /// The reason for a body of `size` bytes that found its queue `full`, if waiting would never end.
    pub fn exceeds_queue(size: usize, full: &Full) -> Option<Self> {
        let limit = full.max_bytes;
        (full.messages == 0 || size as u64 > limit).then_some(Self::ExceedsQueue { size, limit })
    }

    /// The name under which the unfit messages of `provider` are accounted.
    pub fn space_of(provider: &ComponentId) -> ComponentId {
        // Providers whose names have no room for the suffix share one space.
        let name = format!("{}-parked", provider.name).parse().or_else(|_| "parked".parse());
        name.map_or_else(|_| provider.clone(), |name| ComponentId::new(provider.app.clone(), name))
    }
}

impl Subscriptions {
    /// The largest body of a broker's durable message that is delivered, in bytes. A bundle takes no larger one than a
    /// component may publish.
    pub fn max_body_from_broker(&self) -> usize {
        let has_bundles = !self.offline_sites().is_empty() || !self.online_sites().is_empty();
        if has_bundles { MAX_BODY } else { MAX_DELIVERED_BODY }
    }
}

impl Outbox {
    /// The space for the unfit messages that come `through` a provider. They expire as its other messages do.
    pub fn unfit_space(&self, through: &PublishedThrough) -> PublishedThrough {
        let limits = QueueLimits {
            keep: through.limits.keep,
            max_messages: Some(MAX_UNFIT_MESSAGES),
            max_bytes: Some(through.limits.max_bytes.unwrap_or(0).max(self.config.max_bytes)),
        };
        PublishedThrough { provider: Unfit::space_of(&through.provider), limits, relayed: None }
    }

    /// Accepts an unfit message into its `space`, and returns its sequence. The driver stores it, and reports that to
    /// [`Outbox::written_unfit`].
    pub fn accept_unfit(
        &mut self,
        time: OutboxTime,
        subject: &Subject,
        size: usize,
        groups: &BTreeSet<Group>,
        space: Option<&PublishedThrough>,
    ) -> Result<u64, Full> {
        let account = self.space.account(space);
        // The body does not count here, so that even one larger than the whole space finds room. No site gives way
        // to it, since the broker can keep it.
        self.make_room(account, cost(subject, 0), groups, true)?;
        Ok(self.accept(time, account, subject, size, groups.clone()))
    }

    /// Like [`Outbox::written`] for a message that has reached the disk, and parks it before any step can send it. The
    /// driver stores the returned results, and reports each to [`Outbox::settled`].
    pub fn written_unfit(&mut self, sequence: u64, why: &Unfit) -> Vec<(Group, u64, Settled)> {
        let groups = self.writing.get(&sequence).cloned().unwrap_or_default();
        self.written(sequence, true);

        let mut actions = Vec::new();
        for group in groups {
            if let Some(queue) = self.queues.get_mut(&self.carried.key(&group, sequence)) {
                queue.settle(&group, sequence, Settled::Parked(why.to_string()), &mut actions);
            }
        }

        let result = |action| match action {
            Action::Settle { group, sequence, how } => Some((group, sequence, how)),
            _ => None,
        };
        actions.into_iter().filter_map(result).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outbox::Config;

    const NOW: OutboxTime = OutboxTime(0);

    #[test]
    fn unfit_messages_fill_only_their_own_space_and_any_size_finds_room_there() {
        let mut outbox = Outbox::new(Config { max_bytes: 1000, ..Config::default() }, 1, [], []);
        let subject: Subject = "in.a".parse().unwrap();
        let group: Group = "shop/ledger".parse().unwrap();
        let groups = BTreeSet::from([group.clone()]);
        let provider = "shop/broker".parse().unwrap();
        let through = PublishedThrough { provider, limits: QueueLimits::default(), relayed: None };
        let space = outbox.unfit_space(&through);

        let full = outbox.publish(NOW, &subject, 5000, &groups, Some(&through)).unwrap_err();
        let why = Unfit::exceeds_queue(5000, &full).unwrap();
        let sequence = outbox.accept_unfit(NOW, &subject, 5000, &groups, Some(&space)).unwrap();
        for (group, sequence, how) in outbox.written_unfit(sequence, &why) {
            outbox.settled(&group, sequence, how);
        }
        let parked: Vec<_> = outbox.parked(NOW).map(|message| message.why).collect();
        assert_eq!(parked, [why.to_string()]);
        assert_eq!(outbox.status(NOW)[0].waiting, 0);

        // An ordinary message has all its room, and merely waits if that is used up.
        outbox.publish(NOW, &subject, 500, &groups, Some(&through)).unwrap();
        let full = outbox.publish(NOW, &subject, 500, &groups, Some(&through)).unwrap_err();
        assert_eq!(Unfit::exceeds_queue(500, &full), None);

        let full = outbox.accept_unfit(NOW, &subject, 1, &groups, Some(&space)).unwrap_err();
        assert_eq!(full.provider.as_deref(), Some(&Unfit::space_of(&through.provider)));
        let taken = outbox.take_parked(&group);
        outbox.dropped(&group, &taken, true);
        outbox.accept_unfit(NOW, &subject, 1, &groups, Some(&space)).unwrap();
    }
}
