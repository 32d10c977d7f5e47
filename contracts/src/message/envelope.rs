//! The envelope, which a node of 0.4 puts around a message for one delivery to another such node.
//!
//! The released format of a delivery has no room for it, and a relayed delivery's signature covers the bodies. So it travels
//! in front of the body, as a [`Stamp`](super::Stamp) does.

use serde::{Deserialize, Serialize};

use super::stamp::{ENVELOPE, MAGIC};
use super::{Group, InheritedIds, MessageId, OutboxTag};
use crate::id::{AppName, CellName, NodeId};
use crate::wire;

/// The origin of a message as its sender claims it, and the sender's knowledge of the receiver's progress.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    /// All messages of the delivery's publisher and group from this sequence up to this message are settled. It lets the
    /// receiver forget them one by one while an older message holds the floor.
    pub settled_from: Option<u64>,
    /// Set for a message from a log.
    pub log: Option<FromLog>,
    /// The app of the provider through which it was published.
    pub app: Option<AppName>,
    /// The node that has published it, if it came in a bundle and was then retried as a message of the sender.
    pub published_by: Option<NodeId>,
}

/// The part of an envelope for a message from a log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FromLog {
    /// The inbox that the sender expects the receiver to have. A receiver with another one refuses, and names its own.
    pub inbox: Option<String>,
    /// Messages that this inbox has acknowledged. If it lacks one, it has gone back in time, and refuses.
    pub after: MessageIds,
    /// The group under which the inbox has recorded `after`, if there is no message and the sender only asks for those.
    pub question: Option<Group>,
    /// The log has no message of this one's publisher with a lower sequence.
    pub retained_from: u64,
    /// Whether a receiver without an inbox can recognize the message by its id. It can't if the message is sent again on purpose.
    pub is_first: bool,
    /// See [`Stamp::is_again`](super::Stamp::is_again). A row on a node's disk keeps its first stamp.
    pub is_again: bool,
    /// The groups for which the message has waited before. One of them may have handled it, or those of a question.
    pub formerly: Vec<Group>,
    /// The cell in which it was published, unless that is the sender's.
    pub site: Option<CellName>,
    /// A new id that the inbox records now, even if it has the message already. A restore to any earlier moment lacks it.
    pub bookmark: Option<MessageId>,
    /// The store of the log, unless that is on a node. The ids that name no owner count within it.
    pub outbox: Option<OutboxTag>,
    /// The former stores under which the inbox may have the message, or those of `after`.
    pub inherited: InheritedIds,
}

/// A list of ids that names each run of one publisher once.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageIds(Vec<(NodeId, Vec<u64>)>);

impl Envelope {
    /// Puts it in front of `body`, unless it is empty.
    pub fn wrap(&self, body: Vec<u8>) -> Vec<u8> {
        match wire::encode(self) {
            Ok(own) if *self != Self::default() => [MAGIC, &[ENVELOPE], &own, &body].concat(),
            _ => body,
        }
    }

    /// Splits a delivered body into its envelope, which may be empty, and the rest.
    pub fn split(body: &[u8]) -> (Self, &[u8]) {
        let Some([ENVELOPE, rest @ ..]) = body.strip_prefix(MAGIC) else {
            return (Self::default(), body);
        };
        wire::decode_first(rest).unwrap_or((Self::default(), body))
    }

    /// Whether it only asks an inbox for its position.
    pub fn is_question(&self) -> bool {
        self.log.as_ref().is_some_and(|log| log.question.is_some())
    }
}

impl MessageIds {
    /// The ids, in their order.
    pub fn iter(&self) -> impl Iterator<Item = MessageId> {
        self.0.iter().flat_map(|(publisher, sequences)| {
            sequences
                .iter()
                .map(|sequence| MessageId { publisher: *publisher, sequence: *sequence })
        })
    }
}

impl FromIterator<MessageId> for MessageIds {
    fn from_iter<I: IntoIterator<Item = MessageId>>(ids: I) -> Self {
        let mut runs: Vec<(NodeId, Vec<u64>)> = Vec::new();
        for MessageId { publisher, sequence } in ids {
            match runs.last_mut().filter(|(last, _)| *last == publisher) {
                Some((_, sequences)) => sequences.push(sequence),
                None => runs.push((publisher, vec![sequence])),
            }
        }
        Self(runs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Stamp;

    #[test]
    fn an_envelope_arrives_with_its_body_and_cannot_be_forged() {
        let id = |byte, sequence| MessageId { publisher: NodeId::from_bytes([byte; 32]), sequence };
        let ids = [id(7, 1), id(7, 300), id(8, 1)];
        let log = FromLog {
            inbox: Some("a/b".into()),
            after: ids.into_iter().collect(),
            retained_from: 2,
            ..FromLog::default()
        };
        assert!(log.after.iter().eq(ids));

        let envelope = Envelope { settled_from: Some(5), log: Some(log), ..Envelope::default() };
        let wrapped = envelope.wrap(b"tea".to_vec());
        let (seven, eight) = ("07".repeat(32), "08".repeat(32));
        let golden =
            format!("020105010103612f6202{seven}0201fb2c01{eight}01010002000000000000000000746561");
        assert_eq!(hex::encode(&wrapped[MAGIC.len()..]), golden);
        assert_eq!(Envelope::split(&wrapped), (envelope, &b"tea"[..]));

        let escaped = Stamp::escape(wrapped);
        assert_eq!(Envelope::split(&escaped), (Envelope::default(), &escaped[..]));
    }
}
