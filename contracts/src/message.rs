//! Messages by subject: their identifiers, and the protocol that delivers them between nodes.
//!
//! A [`Delivery`] and its [`Receipt`] are the payloads of a call with
//! [`crate::call::Encoding::Message`].

mod address;
mod envelope;
mod id_owner;
mod inbox;
mod inherited_ids;
mod outbox_call;
mod request;
mod site;
mod stamp;
mod transactional;

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

pub use self::address::Address;
pub use self::envelope::{Envelope, FromLog, MessageIds};
pub use self::id_owner::{IdOwner, OutboxTag, OwnerTag};
pub use self::inbox::{BatchOutcome, InboxEntry, InboxKey, InboxVerdict};
pub use self::inherited_ids::InheritedIds;
pub use self::outbox_call::{
    MessageDestination, MessageTime, OutboxError, OutboxPlan, OutboxRequest, OutboxStep,
    OutcomeReply,
};
pub use self::request::{MessageRequestError, REQUEST_FUNCTION, RequestFailure, RequestOutcome};
pub use self::site::GroupSite;
pub use self::stamp::{Formers, Stamp};
pub use self::transactional::Published;
use crate::id::{AppName, Digest, IdError, LocalName, NodeId, Subject};
use crate::key::{Purpose, Signature, SigningKey};
use crate::wire::{self, WireError};

/// The largest body of a message, in bytes: a delivery fits into one frame.
pub const MAX_BODY: usize = 512 * 1024;

/// A consumer group: the subscribers that share a subscription, so that each message goes to one of
/// them. Written `app/group`, or `app/group:label=value` for the instance at one site.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Group {
    /// The app that subscribes.
    pub app: AppName,
    /// The group's name within the app.
    pub name: LocalName,
    /// The site, if the subscriber has an instance at each. Such apps need Wattle 0.3 on all nodes.
    pub site: Option<GroupSite>,
}

impl Group {
    /// The group `name` of `app`, without a site.
    pub fn new(app: AppName, name: LocalName) -> Self {
        Self { app, name, site: None }
    }

    /// This group's instance at `site`.
    pub fn at(&self, site: GroupSite) -> Self {
        Self { site: Some(site), ..self.clone() }
    }

    /// The group as its app declares it, without a site.
    pub fn declared(&self) -> Self {
        Self::new(self.app.clone(), self.name.clone())
    }

    /// Whether `queue` is this group, or one of its instances.
    pub fn includes(&self, queue: &Self) -> bool {
        (&self.app, &self.name) == (&queue.app, &queue.name)
            && (self.site.is_none() || self.site == queue.site)
    }
}

impl FromStr for Group {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let (text, site) = text.split_once(':').map_or((text, None), |(text, at)| (text, Some(at)));
        let (app, name) = text.split_once('/').unwrap_or((text, text));
        Ok(Self { app: app.parse()?, name: name.parse()?, site: site.map(str::parse).transpose()? })
    }
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.app, self.name)?;
        self.site.as_ref().map_or(Ok(()), |site| write!(f, ":{site}"))
    }
}

impl fmt::Debug for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

crate::id::serde_as_text!(Group);

/// The id of a durable message. It is unique, even across restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MessageId {
    /// The original id of the node that accepted the message from its publisher. For a message from a
    /// database's outbox, it names the process that wrote the row, and is no node's id.
    pub publisher: NodeId,
    /// A number that increases with each message of that node.
    pub sequence: u64,
}

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.publisher, self.sequence)
    }
}

/// Durable messages for one group, all of one subject, in the order in which they were published.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// The node that holds them until they are acknowledged.
    pub publisher: NodeId,
    /// The node's original id, if it has rotated its key. The receiver tracks handled messages under this id.
    pub first: Option<NodeId>,
    /// The receiving group.
    pub group: Group,
    /// All messages from this publisher to this group with a lower sequence number are settled and
    /// are never redelivered.
    pub floor: u64,
    /// The subject of the messages.
    pub subject: Subject,
    /// Their sequences and bodies.
    #[serde(with = "wire::at_once")]
    pub messages: Vec<(u64, Vec<u8>)>,
    /// The publisher's signature, if the delivery is relayed.
    pub proof: Option<Signature>,
}

impl Delivery {
    /// Whether it has no message, and only asks an inbox for its position.
    pub fn is_question(&self) -> bool {
        matches!(self.messages.as_slice(), [(_, body)] if Envelope::split(body).0.is_question())
    }

    /// The id under which the receiver tracks the publisher.
    pub fn remembered_as(&self) -> NodeId {
        self.first.unwrap_or(self.publisher)
    }

    /// Signs the delivery for the node `to` with the publisher's key, so that a relay can neither
    /// modify nor redirect it.
    pub fn sign(&mut self, key: &SigningKey, to: NodeId) -> Result<(), WireError> {
        self.proof = Some(key.sign(Purpose::Delivery, &self.statement(to)?));
        Ok(())
    }

    /// Whether its publisher has signed it for the node `to`.
    pub fn is_signed_for(&self, to: NodeId) -> bool {
        let (Some(proof), Ok(statement)) = (&self.proof, self.statement(to)) else { return false };
        proof.verifies(self.publisher.as_bytes(), Purpose::Delivery, &statement)
    }

    /// The signed bytes: all fields, with each body replaced by its digest.
    fn statement(&self, to: NodeId) -> Result<Vec<u8>, WireError> {
        let Self { publisher, first, group, floor, subject, messages, proof: _ } = self;
        let one = |(sequence, body): &(u64, Vec<u8>)| (*sequence, Digest::of(body));
        let messages: Vec<(u64, Digest)> = messages.iter().map(one).collect();
        wire::encode(&(to, publisher, first, group, floor, subject, messages))
    }
}

/// The progress of a delivery.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryReply {
    /// The number of messages, from the first, that were handled and are remembered as handled.
    pub handled: u32,
    /// The reason that the delivery stopped. `None` means that it only ran out of time and the
    /// sender should continue.
    pub stopped: Option<DeliveryStop>,
}

/// A delivery reply as it is sent back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The reply.
    pub reply: DeliveryReply,
    /// The replying node's signature, if the receipt is relayed. Without it, a relay could
    /// acknowledge messages that it never forwarded.
    pub proof: Option<Signature>,
}

impl Receipt {
    /// Signs the reply to `delivery`, which was signed by its publisher.
    pub fn signed(
        reply: DeliveryReply,
        key: &SigningKey,
        delivery: &Signature,
    ) -> Result<Self, WireError> {
        let proof = key.sign(Purpose::Receipt, &wire::encode(&(delivery, &reply))?);
        Ok(Self { reply, proof: Some(proof) })
    }

    /// Whether `node` has signed this as its reply to `delivery`.
    pub fn is_signed_by(&self, node: NodeId, delivery: &Signature) -> bool {
        let (Some(proof), Ok(statement)) = (&self.proof, wire::encode(&(delivery, &self.reply)))
        else {
            return false;
        };
        proof.verifies(node.as_bytes(), Purpose::Receipt, &statement)
    }
}

/// The reason that a node did not handle the next message of a delivery.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeliveryStop {
    /// The component received the message and failed.
    Failed(String),
    /// The component did not receive the message. Retry later.
    Busy(String),
    /// The component does not run on this node.
    NotHere,
}

/// A live message for one group: handled at most once, and not acknowledged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LiveMessage {
    /// The subject.
    pub subject: Subject,
    /// The body.
    #[serde(with = "wire::at_once")]
    pub body: Vec<u8>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delivery(publisher: NodeId) -> Delivery {
        Delivery {
            publisher,
            first: None,
            group: "shop/ledger".parse().unwrap(),
            floor: 3,
            subject: "orders.placed".parse().unwrap(),
            messages: vec![(300, b"one".to_vec())],
            proof: None,
        }
    }

    #[test]
    fn a_relay_cannot_alter_or_redirect_a_delivery() {
        let key = SigningKey::from_seed([2; 32]).unwrap();
        let to = NodeId::from_bytes([9; 32]);
        let mut signed = delivery(NodeId::from_bytes(key.public()));
        assert!(!signed.is_signed_for(to));
        signed.sign(&key, to).unwrap();
        assert!(signed.is_signed_for(to) && !signed.is_signed_for(signed.publisher));
        for change in [
            |delivery: &mut Delivery| delivery.publisher = NodeId::from_bytes([8; 32]),
            |delivery: &mut Delivery| delivery.first = Some(NodeId::from_bytes([8; 32])),
            |delivery: &mut Delivery| delivery.group = "shop/other".parse().unwrap(),
            |delivery: &mut Delivery| delivery.floor += 1,
            |delivery: &mut Delivery| delivery.subject = "orders.sent".parse().unwrap(),
            |delivery: &mut Delivery| delivery.messages[0].0 += 1,
            |delivery: &mut Delivery| delivery.messages[0].1.push(0),
            |delivery: &mut Delivery| delivery.messages.clear(),
            |delivery: &mut Delivery| delivery.proof = None,
        ] {
            let mut changed = signed.clone();
            change(&mut changed);
            assert!(!changed.is_signed_for(to), "{changed:?}");
        }
    }

    #[test]
    fn a_relay_cannot_alter_or_replay_a_receipt() {
        let key = SigningKey::from_seed([2; 32]).unwrap();
        let node = NodeId::from_bytes(key.public());
        let signatures = [3, 4].map(|floor| {
            let mut delivery = Delivery { floor, ..delivery(node) };
            delivery.sign(&key, node).unwrap();
            delivery.proof.unwrap()
        });
        let [of, other] = signatures;
        let reply = DeliveryReply { handled: 1, stopped: None };
        let signed = Receipt::signed(reply, &key, &of).unwrap();
        assert!(signed.is_signed_by(node, &of) && !signed.is_signed_by(node, &other));
        assert!(!signed.is_signed_by(NodeId::from_bytes([9; 32]), &of));
        let mut changed = signed.clone();
        changed.reply.handled = 2;
        assert!(!changed.is_signed_by(node, &of));
        assert!(!Receipt { proof: None, ..signed }.is_signed_by(node, &of));
    }

    /// The format on the wire: when this changes, `wire::VERSION` must.
    #[test]
    fn the_bytes_of_a_delivery_are_those_of_version_1() {
        let delivery = delivery(NodeId::from_bytes([7; 32]));
        let bytes = wire::encode(&delivery).unwrap();
        assert_eq!(hex::encode(&bytes), GOLDEN);
        assert_eq!(wire::decode::<Delivery>(&bytes).unwrap(), delivery);
        let reply = DeliveryReply { handled: 2, stopped: Some(DeliveryStop::Failed("no".into())) };
        let receipt = Receipt { reply, proof: None };
        let bytes = wire::encode(&receipt).unwrap();
        assert_eq!(hex::encode(&bytes), "020100026e6f00");
        assert_eq!(wire::decode::<Receipt>(&bytes).unwrap(), receipt);
    }
    const GOLDEN: &str = "0707070707070707070707070707070707070707070707070707070707070707000b\
        73686f702f6c6564676572030d6f72646572732e706c6163656401fb2c01036f6e6500";

    #[test]
    fn a_group_is_named_with_its_app_or_by_it() {
        let group: Group = "shop".parse().unwrap();
        assert_eq!(group.to_string(), "shop/shop");
        assert!("shop/".parse::<Group>().is_err() && "a/b/c".parse::<Group>().is_err());
    }
}
