//! The checks that a delivery must pass.

use wattle_contracts::call::CallHeader;
use wattle_contracts::id::{ComponentId, NodeId, Subject};
use wattle_contracts::message::{Delivery, DeliveryReply, DeliveryStop, Group};
use wattle_contracts::wire::reasons::Reason;

use super::{MessageRouter, SendOutcome};

/// Why a delivery can't begin now. Its publisher tries again later.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// An earlier delivery of the same publisher, group and subject is still being handled.
    #[error("an earlier delivery is still being handled")]
    Running,
    /// Too many deliveries wait for their turn, among them one of the same site.
    #[error("the subscriber is busy, and other messages of this site are waiting for it")]
    Crowded,
    /// The publisher is further ahead of its oldest message than it may be.
    #[error("too many messages were handled ahead of an older one")]
    TooFarAhead,
    /// The publisher's node is not in the mesh, or its certificate is still on its way.
    #[error("{0} is not known here yet")]
    UnknownPublisher(NodeId),
    /// The publisher's node claims a key rotation that is not known here.
    #[error("the key rotation from {first} to {publisher} is not known here yet")]
    UnknownKeyRotation {
        /// The publisher's node.
        publisher: NodeId,
        /// The original id that it claims.
        first: NodeId,
    },
    /// Another component handles the group's messages, or the app is still on its way.
    #[error("`{component}` is not known here as the handler of `{group}`")]
    UnknownHandler {
        /// The component that is to handle them.
        component: ComponentId,
        /// The receiving group.
        group: Group,
    },
    /// The group has not asked for these messages, or that is still on its way.
    #[error("`{group}`{}`{subject}`", Reason::NotSubscribed)]
    UnknownSubscription {
        /// The receiving group.
        group: Group,
        /// The subject of the messages.
        subject: Subject,
    },
    /// The messages are for the instance of another site.
    #[error("the instance of `{component}` on this node is not that of the messages' site")]
    OtherSite {
        /// The component that is to handle them.
        component: ComponentId,
    },
    /// The node has not taken the version that subscribes, or has rolled it back.
    #[error("the version of `{component}` on this node does not subscribe to `{subject}`")]
    OtherVersion {
        /// The component that is to handle them.
        component: ComponentId,
        /// The subject of the messages.
        subject: Subject,
    },
    /// The subscription was removed before the messages were sent.
    #[error("the subscription no longer exists")]
    Unsubscribed,
}

impl From<Refused> for DeliveryReply {
    fn from(refused: Refused) -> Self {
        let stop = match refused {
            Refused::OtherSite { .. } => DeliveryStop::NotHere,
            refused => DeliveryStop::Busy(refused.to_string()),
        };
        Self { handled: 0, stopped: Some(stop) }
    }
}

impl From<Refused> for SendOutcome {
    fn from(refused: Refused) -> Self {
        Self::Answered(refused.into())
    }
}

/// Checks a delivery that another node has sent in a call of `target`. `first` is the publisher's
/// original id as it is known here, or `None` if the publisher is unknown.
pub fn check_delivery(
    delivery: &Delivery,
    target: &ComponentId,
    first: Option<NodeId>,
    router: MessageRouter<'_>,
) -> Result<(), Refused> {
    let Delivery { publisher, group, subject, .. } = delivery;
    // State about a publisher is kept permanently, so only known nodes may create it.
    let first = first.ok_or(Refused::UnknownPublisher(*publisher))?;
    let claimed = delivery.remembered_as();
    // Otherwise messages that it had sent under another key would count as new.
    if claimed != first {
        return Err(Refused::UnknownKeyRotation { publisher: *publisher, first: claimed });
    }
    if delivery.is_question() {
        check_handler(group, target, router)?;
        return router.check_instance(group.site.as_ref(), target, *publisher);
    }
    check_subscription((group, subject), *publisher, target, router)
}

/// Checks that `target` takes the messages of `publisher` about `subject` for `group`.
pub(super) fn check_subscription(
    (group, subject): (&Group, &Subject),
    publisher: NodeId,
    target: &ComponentId,
    router: MessageRouter<'_>,
) -> Result<(), Refused> {
    check_handler(group, target, router)?;
    router.check_site(group.site.as_ref(), target, subject, publisher)?;
    if router.is_uniform(&group.app) && !router.subscriptions.takes(group, subject) {
        let (group, subject) = (group.clone(), subject.clone());
        return Err(Refused::UnknownSubscription { group, subject });
    }
    Ok(())
}

/// The publisher may know of a declaration that is still on its way here.
fn check_handler(
    group: &Group,
    target: &ComponentId,
    router: MessageRouter<'_>,
) -> Result<(), Refused> {
    if router.handler(group, router.me) == Some(target) {
        return Ok(());
    }
    Err(Refused::UnknownHandler { component: target.clone(), group: group.clone() })
}

/// Whether `delivery` is from the publisher that it names. For a direct delivery, the connection
/// proves that. A relay could claim anything, so a relayed delivery must be signed by its
/// publisher, which `is_signed` checks.
pub fn is_from_publisher(
    delivery: &Delivery,
    from: NodeId,
    header: &CallHeader,
    is_signed: impl FnOnce() -> bool,
) -> bool {
    if is_passed_on(header) { is_signed() } else { delivery.publisher == from }
}

/// Whether a call was relayed by another node.
pub fn is_passed_on(header: &CallHeader) -> bool {
    header.relay.as_ref().is_some_and(|relay| !relay.path.is_empty())
}

#[cfg(test)]
mod tests {
    use wattle_contracts::call::Relay;
    use wattle_contracts::record::{App, SubscriptionSpec};

    use super::*;
    use crate::outbox::{
        CONTRACT, DELIVERY_FUNCTION, DELIVERY_TIMEOUT, SiteDirectory, Subscriptions, call_header,
    };

    const PUBLISHER: NodeId = NodeId::from_bytes([1; 32]);
    const OTHER: NodeId = NodeId::from_bytes([2; 32]);

    fn delivery(subject: &str) -> Delivery {
        Delivery {
            publisher: PUBLISHER,
            first: None,
            group: "shop/ledger".parse().unwrap(),
            floor: 0,
            subject: subject.parse().unwrap(),
            messages: Vec::new(),
            proof: None,
        }
    }

    #[test]
    fn a_delivery_waits_until_its_publisher_and_its_subscription_are_known() {
        let target: ComponentId = "shop/ledger".parse().unwrap();
        let mut app = App::new(target.app.clone());
        app.subscriptions.push(SubscriptionSpec {
            component: target.name.clone(),
            subjects: vec!["orders.>".parse().unwrap()],
            group: target.name.clone(),
            provider: None,
            inbox: None,
            retries: Default::default(),
        });
        let (subscriptions, nothing) = (Subscriptions::new([&app]), Subscriptions::default());
        let other: ComponentId = "shop/web".parse().unwrap();
        let (known, wanted) = (Some(PUBLISHER), delivery("orders.new"));
        let rotated = Delivery { first: Some(OTHER), ..wanted.clone() };
        let sites = &SiteDirectory::default();
        let at = |subscriptions| MessageRouter { me: OTHER, subscriptions, sites };
        assert_eq!(check_delivery(&wanted, &target, known, at(&subscriptions)), Ok(()));
        assert_eq!(check_delivery(&rotated, &target, Some(OTHER), at(&subscriptions)), Ok(()));
        for (delivery, target, first, subscriptions, why) in [
            (&wanted, &target, None, &subscriptions, "is not known here yet"),
            (&rotated, &target, known, &subscriptions, "is not known here yet"),
            (&wanted, &target, Some(OTHER), &subscriptions, "is not known here yet"),
            (&wanted, &target, known, &nothing, "as the handler of `shop/ledger`"),
            (&wanted, &other, known, &subscriptions, "`shop/web` is not known here"),
            (&delivery("a"), &target, known, &subscriptions, "to subscribe to `a`"),
        ] {
            let refused = check_delivery(delivery, target, first, at(subscriptions)).unwrap_err();
            assert!(refused.to_string().contains(why), "{refused}");
        }
    }

    #[test]
    fn only_the_publisher_delivers_unless_it_has_signed() {
        let target = "shop/ledger".parse().unwrap();
        let contract = CONTRACT.parse().unwrap();
        let direct = call_header(contract, &target, DELIVERY_FUNCTION, DELIVERY_TIMEOUT);
        let relay = Relay { to: OTHER, call: 1, path: vec![PUBLISHER], proof: None };
        let passed_on = CallHeader { relay: Some(Box::new(relay)), ..direct.clone() };
        let is_from = |from, header: &CallHeader, is_signed| {
            is_from_publisher(&delivery("a"), from, header, || is_signed)
        };
        assert!(is_from(PUBLISHER, &direct, false) && !is_from(OTHER, &direct, true));
        assert!(is_from(OTHER, &passed_on, true) && !is_from(PUBLISHER, &passed_on, false));
    }
}
