//! Moves the senders of a group to the node that serves its inbox.
//!
//! A message takes several statements in its inbox's transaction. On another node than the database's, each is a call under
//! the write lock. Senders don't know which replica leads, and announcing each change would cost every site. So any other
//! receiver *refers* its sender to that node. It does so for a single message too: once a burst has begun, the deliveries that
//! would carry the referral wait for that lock themselves.
//!
//! A sender leaves a node whose handler lacks a dependency for long. That is of no use if the dependency is the inbox, and the
//! node serves it: senders on other nodes would only hold its lock for longer. That node therefore refers to itself.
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

/// The node that the receiver `me` names with its `reply`. `serving_node` finds the node of a store.
pub fn node_to_refer_to(
    me: NodeId,
    desired: &DesiredState,
    (component, group): (&ComponentId, &Group),
    reply: &DeliveryReply,
    serving_node: impl FnOnce(&ComponentId) -> Option<NodeId>,
) -> Option<NodeId> {
    let has_inbox_failed = match &reply.stopped {
        None => false,
        Some(DeliveryStop::Busy(why)) if Reason::Outage.matches(why) => {
            Reason::InboxFailed.matches(why)
        }
        // Other refusals leave messages in doubt, and those can't move.
        Some(_) => return None,
    };
    let node = serving_node(&inbox_of(desired, component, group)?.store)?;
    (node != me || has_inbox_failed).then_some(node)
}

impl Outbox {
    /// Notes that the receiver of `sending` has referred to `node`. Call it before [`Outbox::outcome`].
    pub fn refer(&mut self, sending: &Sending, node: NodeId) {
        // The messages of a bundle stay with the node that a later bundle expects.
        let key = sending.on_behalf.is_none().then(|| QueueKey::own(sending.group.clone()));
        if let Some(queue) = key.and_then(|key| self.queues.get_mut(&key)) {
            queue.refer(sending.node, node);
        }
    }
}

#[cfg(test)]
mod tests {
    use wattle_contracts::record::{App, SubscriptionSpec};

    use super::*;
    use crate::routing::fixture;

    #[test]
    fn a_node_refers_to_itself_only_if_its_inbox_has_failed() {
        let component: ComponentId = "chain/office".parse().unwrap();
        let group: Group = "chain/sales".parse().unwrap();
        let mut app = App::new(component.app.clone());
        app.subscriptions.push(SubscriptionSpec {
            component: component.name.clone(),
            subjects: vec!["sales.>".parse().unwrap()],
            group: group.name.clone(),
            provider: None,
            inbox: Some("books".parse().unwrap()),
            retries: Default::default(),
        });
        let desired = fixture::desired(app);
        let me = fixture::node(1);

        let outage = |why: &str| Some(DeliveryStop::Busy(Reason::Outage.with(why)));
        for (stopped, to_other, to_itself) in [
            (None, true, false),
            (outage("the printer is unreachable"), true, false),
            (outage(&Reason::InboxFailed.with("database is locked")), true, true),
            (Some(DeliveryStop::Busy("too many calls".into())), false, false),
            (Some(DeliveryStop::Failed("it has trapped".into())), false, false),
        ] {
            let reply = DeliveryReply { handled: 0, stopped };
            for (serving, refers) in [(fixture::node(2), to_other), (me, to_itself)] {
                let named =
                    node_to_refer_to(me, &desired, (&component, &group), &reply, |_| Some(serving));
                assert_eq!(named, refers.then_some(serving), "{reply:?}");
            }
        }
    }
}
