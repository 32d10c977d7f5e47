//! Moves a backlog to the node that serves its inbox.
//!
//! A message takes several statements in its inbox's transaction. On another node than the database's, each is a call under
//! the write lock. Senders don't know which replica leads, and announcing each change would cost every site. So a receiver
//! that has handled a backlog *refers* its sender to that node.
//!
//! A referral is only a preference among the nodes that run the handler, so it needs no proof. The queue follows it when none of
//! its messages is in doubt.

use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::message::{DeliveryReply, Group};

use super::carried::QueueKey;
use super::inbox_entry::inbox_of;
use super::{Outbox, Sending};
use crate::desired_state::DesiredState;

/// Number of messages in one delivery from which another connection is worth its bytes.
const MIN_BACKLOG: u32 = 8;

/// The inbox of `group`, if its `reply` should name the node that serves that store.
pub fn inbox_to_refer_to(
    desired: &DesiredState,
    component: &ComponentId,
    group: &Group,
    reply: &DeliveryReply,
) -> Option<ComponentId> {
    let is_backlog = reply.handled >= MIN_BACKLOG && reply.stopped.is_none();
    Some(is_backlog.then(|| inbox_of(desired, component, group))??.store)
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
