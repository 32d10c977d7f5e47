//! Moves the senders of a group to the node that serves its inbox.
//!
//! A message takes several statements in its inbox's transaction. On another node than the database's, each is a call under
//! the write lock. Senders don't know which replica leads, and announcing each change would cost every site. So any other
//! receiver *refers* its sender to that node. It does so for a single message too: once a burst has begun, the deliveries that
//! would carry the referral wait for that lock themselves.
//!
//! A referral is only a preference among the nodes that run the handler, so it needs no proof. The queue follows it when none of
//! its messages is in doubt.

use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::message::{DeliveryReply, DeliveryStop, Group};
use wattle_contracts::wire::reasons::Reason;

use super::carried::QueueKey;
use super::inbox_entry::inbox_of;
use super::{Outbox, Sending};
use crate::desired_state::DesiredState;

/// The inbox of `group`, if its `reply` should name the node that serves that store.
pub fn inbox_to_refer_to(
    desired: &DesiredState,
    component: &ComponentId,
    group: &Group,
    reply: &DeliveryReply,
) -> Option<ComponentId> {
    let may_move = match &reply.stopped {
        None => true,
        // The wait for the write lock may have timed out. Other refusals leave messages in doubt, and those can't move.
        Some(DeliveryStop::Busy(why)) => Reason::Outage.matches(why),
        Some(_) => false,
    };
    Some(may_move.then(|| inbox_of(desired, component, group))??.store)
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
