//! The ids without an owner that a database has brought from other stores.

use serde::{Deserialize, Serialize};

use super::{IdOwner, MessageId, OutboxTag};

/// Maximum number of former stores under which an inbox looks for one id.
const MAX_STORES: usize = 8;

/// The last id that each writer had in each former store of a database, in ascending order.
///
/// Such a store may have delivered the ids up to that one, so an inbox also looks for them under its tag. It has no say in later ones.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InheritedIds(Vec<(MessageId, OutboxTag)>);

impl InheritedIds {
    /// Adds `ids`, and all earlier ones of their writers, as those of `former`.
    pub fn add(&mut self, former: OutboxTag, ids: impl Iterator<Item = MessageId>) {
        let ownerless = ids.filter(|id| IdOwner::of(id.publisher).is_none());
        self.0.extend(ownerless.map(|id| (id, former)));

        self.0.sort_by_key(|(id, outbox)| std::cmp::Reverse((*outbox, *id)));
        self.0.dedup_by_key(|(id, outbox)| (*outbox, id.publisher));
        self.0.sort();
    }

    /// The part that concerns `ids`.
    pub fn about(&self, ids: impl IntoIterator<Item = MessageId>) -> Self {
        let mut part: Vec<_> = ids.into_iter().flat_map(|id| self.covering(id)).collect();
        part.sort();
        part.dedup();
        Self(part)
    }

    /// The former stores that may have delivered `id`.
    pub fn outboxes_of(&self, id: MessageId) -> impl Iterator<Item = OutboxTag> {
        self.covering(id).map(|(_, outbox)| outbox)
    }

    fn covering(&self, id: MessageId) -> impl Iterator<Item = (MessageId, OutboxTag)> {
        let later = self.0.iter().skip(self.0.partition_point(|(last, _)| *last < id));
        later.take_while(move |(last, _)| last.publisher == id.publisher).take(MAX_STORES).copied()
    }
}
