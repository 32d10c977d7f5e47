//! The stamp that carries the id of a message from a log to its subscribers.
//!
//! A delivery numbers its messages by the node that holds them, which changes in a failover. The stable id therefore
//! travels in front of the body.

use super::id_owner::ON_NODE;
use serde::{Deserialize, Serialize};

use super::{Group, IdOwner, InheritedIds, MessageId, OutboxTag, OwnerTag};
use crate::id::{ComponentId, Digest, NodeId};
use crate::trust::UnixMillis;
use crate::wire;

/// The prefix of a stamped or escaped body. Its bytes are random.
pub(super) const MAGIC: &[u8] = b"\xf7\x9c\x1e\xa4\x03\xd8\x6b\x52\xe1\x90\x3f\xbc\x47\x0a\x85\xce";
const ESCAPED: u8 = 0;
const STAMPED: u8 = 1;
pub(super) const ENVELOPE: u8 = 2;
/// Only messages for one site have a deadline, and those need 0.4 on all nodes.
const WITH_DEADLINE: u8 = 3;
/// Precedes a stamp. It is written only if all nodes run 0.4.
const FORMER_GROUPS: u8 = 4;

/// The bit of a floor that carries [`Stamp::is_again`]. No sequence has it, and a node of 0.3 ignores a floor above the sequence.
const AGAIN: u64 = 1 << 63;

/// The identity of a durable message, as its handler and its inbox see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    /// Its id.
    pub id: MessageId,
    /// The publisher's messages with a lower sequence are settled, and any copy of them is a duplicate.
    pub floor: u64,
    /// The time after which no handler gets it.
    pub deadline: Option<UnixMillis>,
    /// Whether it is to be handled even if a removed group has recorded it. It may be sent again on purpose, or have been
    /// for both groups.
    pub is_again: bool,
}

/// The other names under which an inbox may have a row.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Formers {
    /// See [`FromLog::formerly`](super::FromLog::formerly).
    pub groups: Vec<Group>,
    /// See [`FromLog::outbox`](super::FromLog::outbox).
    pub outbox: Option<OutboxTag>,
    /// See [`FromLog::inherited`](super::FromLog::inherited).
    pub inherited: InheritedIds,
}

impl Stamp {
    /// The publisher of the rows that `provider` has on `node`. An inbox follows them apart from the node's other messages.
    pub fn publisher_on_node(node: NodeId, provider: &ComponentId) -> NodeId {
        let unique = *Digest::of(format!("{node} {provider}").as_bytes()).as_bytes();
        IdOwner::NodeLog(OwnerTag::of_node(node)).publisher(unique)
    }

    /// The id that publishers and handlers see, if `node` has sent the message. It names that node, unless it is from a database.
    pub fn shown_id(&self, node: NodeId) -> MessageId {
        let is_on_node = self.id.publisher.as_bytes().starts_with(ON_NODE);
        if is_on_node { MessageId { publisher: node, ..self.id } } else { self.id }
    }

    /// Puts the stamp in front of `body`.
    pub fn wrap(&self, body: &[u8]) -> Vec<u8> {
        let floor = if self.is_again { self.floor | AGAIN } else { self.floor };
        let (sequence, floor) = (self.id.sequence.to_be_bytes(), floor.to_be_bytes());
        let head = match self.deadline {
            Some(deadline) => [&[WITH_DEADLINE], &deadline.0.to_be_bytes()[..]].concat(),
            None => vec![STAMPED],
        };
        [MAGIC, &head, self.id.publisher.as_bytes(), &sequence, &floor, body].concat()
    }

    /// Puts `formers` in front of a stamped body, for a bundle, which has no envelopes.
    pub fn wrap_formers(formers: &Formers, stamped: Vec<u8>) -> Vec<u8> {
        match wire::encode(formers) {
            Ok(own) if *formers != Formers::default() => {
                [MAGIC, &[FORMER_GROUPS], &own, &stamped].concat()
            }
            _ => stamped,
        }
    }

    /// Splits a body into the names of [`Stamp::wrap_formers`], if it has any, and the rest.
    pub fn split_formers(body: &[u8]) -> (Formers, &[u8]) {
        let Some([FORMER_GROUPS, rest @ ..]) = body.strip_prefix(MAGIC) else {
            return (Formers::default(), body);
        };
        wire::decode_first(rest).unwrap_or((Formers::default(), body))
    }

    /// Undoes [`Stamp::wrap_formers`]. A node of 0.3 would pass the groups and the stamp to its handler.
    pub fn remove_formers(body: &mut Vec<u8>) {
        let own = body.len() - Self::split_formers(body).1.len();
        body.drain(..own);
    }

    /// Prepares a body without a stamp, so that its publisher can't forge one.
    pub fn escape(body: Vec<u8>) -> Vec<u8> {
        if body.starts_with(MAGIC) { [MAGIC, &[ESCAPED], &body].concat() } else { body }
    }

    /// Splits a delivered body into its stamp, if it has one, and the body that was published.
    pub fn split(body: &[u8]) -> (Option<Self>, &[u8]) {
        let parts = match Self::split_formers(body).1.strip_prefix(MAGIC) {
            Some([ESCAPED, rest @ ..]) => Some((None, rest)),
            Some([STAMPED, rest @ ..]) => Self::read(rest, None),
            Some([WITH_DEADLINE, rest @ ..]) => {
                rest.split_first_chunk().and_then(|(millis, rest)| {
                    Self::read(rest, Some(UnixMillis(u64::from_be_bytes(*millis))))
                })
            }
            _ => None,
        };
        parts.unwrap_or((None, body))
    }

    fn read(bytes: &[u8], deadline: Option<UnixMillis>) -> Option<(Option<Self>, &[u8])> {
        let (publisher, rest) = bytes.split_first_chunk()?;
        let (sequence, rest) = rest.split_first_chunk()?;
        let (floor, rest) = rest.split_first_chunk()?;
        let (publisher, sequence) = (NodeId::from_bytes(*publisher), u64::from_be_bytes(*sequence));
        let id = MessageId { publisher, sequence };
        let floor = u64::from_be_bytes(*floor);
        Some((Some(Self { id, floor: floor & !AGAIN, deadline, is_again: floor >= AGAIN }), rest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stamp_arrives_with_its_body_and_cannot_be_forged() {
        let id = MessageId { publisher: NodeId::from_bytes([7; 32]), sequence: 300 };
        let stamp = Stamp { id, floor: 2, deadline: None, is_again: false };
        let stamped = stamp.wrap(b"tea");
        let golden = format!(
            "f79c1ea403d86b52e1903fbc470a85ce01{}000000000000012c0000000000000002746561",
            "07".repeat(32)
        );
        assert_eq!(hex::encode(&stamped), golden);
        let formers = Formers {
            groups: vec!["chain/books".parse().unwrap()],
            outbox: Some(OutboxTag::new("chain/shop", "north")),
            inherited: InheritedIds::default(),
        };
        let stamped = Stamp::wrap_formers(&formers, stamped);
        assert_eq!(Stamp::split_formers(&stamped).0, formers);
        assert_eq!(Stamp::split(&stamped), (Some(stamp), &b"tea"[..]));

        for length in 0..=stamped.len() {
            let body = &stamped[..length];
            let late = Stamp { deadline: Some(UnixMillis(9)), ..stamp };
            for stamp in [stamp, late, Stamp { is_again: true, ..stamp }] {
                assert_eq!(Stamp::split(&stamp.wrap(body)), (Some(stamp), body));
            }
            assert_eq!(Stamp::split(&Stamp::escape(body.to_vec())), (None, body));
        }
    }
}
