//! The replies to recent writes, with which a leader answers a retry instead of executing it again.

use std::collections::{HashMap, VecDeque};

use serde::{Deserialize, Serialize};

/// The maximum number of replies that are remembered.
const MAX_RECEIPTS: usize = 32_768;

/// Identifies a write in all its attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestTag {
    /// A random number.
    pub id: u128,
    /// An index that was committed before the first attempt.
    pub after: u64,
}

/// The fate of a tagged write.
#[derive(Debug, PartialEq, Eq)]
pub enum Recalled<'a, R> {
    /// It was executed, with this reply.
    Executed(&'a R),
    /// It was not executed.
    New,
    /// The memory does not reach back far enough to tell.
    Unknown,
}

/// The replies of the applied writes after some index.
#[derive(Debug)]
pub struct Receipts<R> {
    /// The index after which all are known; `None` before the first entry.
    since: Option<u64>,
    order: VecDeque<(u64, u128)>,
    replies: HashMap<u128, R>,
}

impl<R> Default for Receipts<R> {
    fn default() -> Self {
        Self { since: None, order: VecDeque::new(), replies: HashMap::new() }
    }
}

impl<R> Receipts<R> {
    /// Notes that all effects after `index` will be recorded, unless that is known from an earlier one.
    pub fn begin_after(&mut self, index: u64) {
        self.since.get_or_insert(index);
    }

    /// Records the applied effect at `index`, with its request and reply if it has a tag.
    pub fn record(&mut self, index: u64, receipt: Option<(u128, R)>) {
        self.begin_after(index.saturating_sub(1));
        let Some((id, reply)) = receipt else { return };
        if self.replies.insert(id, reply).is_none() {
            self.order.push_back((index, id));
        }
        if self.order.len() > MAX_RECEIPTS
            && let Some((index, id)) = self.order.pop_front()
        {
            self.replies.remove(&id);
            self.since = self.since.max(Some(index));
        }
    }

    /// Looks up a write.
    pub fn recall(&self, tag: RequestTag) -> Recalled<'_, R> {
        match self.replies.get(&tag.id) {
            Some(reply) => Recalled::Executed(reply),
            None if self.since.is_some_and(|since| since <= tag.after) => Recalled::New,
            None => Recalled::Unknown,
        }
    }
}
