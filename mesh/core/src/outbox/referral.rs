//! Moves the senders of a busy inbox to the node that serves it.
//!
//! A message takes several statements in its inbox's transaction. On another node than the database's, each is a call under
//! the write lock. Senders don't know which replica leads, and announcing each change would cost every site. So a receiver
//! that has handled a backlog *refers* its sender to that node. So does one whose delivery was slow: many sites with a few
//! messages each keep the lock as busy as one with a backlog.
//!
//! A referral is only a preference among the nodes that run the handler, so it needs no proof. The queue follows it when none of
//! its messages is in doubt.

use std::time::Duration;

use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::message::{DeliveryReply, DeliveryStop, Group};
use wattle_contracts::wire::reasons::Reason;

use super::carried::QueueKey;
use super::inbox_entry::inbox_of;
use super::{Outbox, Sending};
use crate::desired_state::DesiredState;

/// Number of messages in one delivery from which another connection is worth its bytes.
const MIN_BACKLOG: u32 = 8;

/// The time of one delivery from which the same holds, if the bytes cost nothing.
const SLOW_DELIVERY: Duration = Duration::from_millis(250);

/// A delivery that has ended, as its receiver knows it.
#[derive(Debug, Clone, Copy)]
pub struct Delivered<'a> {
    /// The reply to it.
    pub reply: &'a DeliveryReply,
    /// The time since its arrival, with the wait for its turn.
    pub took: Duration,
    /// Whether it came over a metered line.
    pub is_metered: bool,
}

impl Delivered<'_> {
    /// Whether its sender should change to the node of the inbox.
    pub fn deserves_referral(self) -> bool {
        let is_slow = self.took >= SLOW_DELIVERY && !self.is_metered;
        match &self.reply.stopped {
            None => self.reply.handled >= MIN_BACKLOG || is_slow,
            // The wait for the write lock may have timed out. Other refusals leave messages in doubt, which can't move.
            Some(DeliveryStop::Busy(why)) => is_slow && Reason::Outage.matches(why),
            Some(_) => false,
        }
    }
}

/// The inbox of `group`, if the reply to a delivery should name the node that serves that store.
pub fn inbox_to_refer_to(
    desired: &DesiredState,
    component: &ComponentId,
    group: &Group,
    delivered: Delivered<'_>,
) -> Option<ComponentId> {
    Some(delivered.deserves_referral().then(|| inbox_of(desired, component, group))??.store)
}

impl Outbox {
    /// Notes that the receiver of `sending` has referred to `node`. Call it before [`Outbox::outcome`].
    pub fn refer(&mut self, sending: &Sending, node: NodeId) {
        // The messages of a bundle stay with the node that a later bundle expects.
        let key = sending.on_behalf.is_none().then(|| QueueKey::own(sending.group.clone()));
        if let Some(queue) = key.and_then(|key| self.queues.get_mut(&key)) {
            queue.refer(node);
        }
    }
}
