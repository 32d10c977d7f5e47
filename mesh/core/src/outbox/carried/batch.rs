//! The frames of messages in a bundle, and their signatures.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use wattle_contracts::consensus::raw_bytes;
use wattle_contracts::id::{NodeId, Subject};
use wattle_contracts::key::{Purpose, Signature, SigningKey};
use wattle_contracts::message::{Delivery, Envelope, Group, MAX_BODY, Stamp};
use wattle_contracts::wire::{self, WireError};

use super::{Stream, Withheld};
use crate::outbox::PublishedThrough;
use crate::rights::Rights;

/// Room for the stamp in front of a body, in bytes.
const MAX_STAMP: usize = 128;

/// Consecutive messages of one stream: one frame.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// The node that has signed the frame: the publisher, or a node that passes the stream on.
    pub signer: NodeId,
    /// The stream.
    pub stream: Stream,
    /// The publisher's permission to deliver it.
    pub pass: Pass,
    /// The previous message that the signer still holds. Only a node that has taken it may take these.
    pub after: Option<u64>,
    /// The highest sequence that has left the outbox without a confirmation.
    pub dropped: Option<u64>,
    /// The node that has handled earlier messages.
    pub node: Option<NodeId>,
    /// The messages, in order. Without any, the frame states that no message up to `dropped` will come.
    pub messages: Vec<CarriedMessage>,
    /// The messages that the signer passes over. It follows the released fields, and a node of 0.3 refuses a frame with it.
    #[serde(skip)]
    pub withheld: Option<Withheld>,
}

/// A message in a bundle.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CarriedMessage {
    /// Its sequence on its publisher's node.
    pub sequence: u64,
    /// Its subject.
    pub subject: Subject,
    /// The provider whose limits apply to it.
    pub through: Option<PublishedThrough>,
    /// Its body, with its stamp if it has one.
    #[serde(with = "raw_bytes")]
    pub body: Bytes,
}

/// A publisher's permission to deliver a group's messages under its id, up to a sequence.
///
/// Without it, any member could raise the publisher's floor, and make its later messages look settled.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pass {
    /// The publisher's id at that time.
    signer: NodeId,
    pub(super) last: u64,
    signature: Signature,
}

/// The reason why a frame is not taken.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// It can't be decoded, or exceeds a limit.
    #[error("a frame of messages is malformed")]
    Malformed,
    /// A signature does not match.
    #[error("a frame of messages is not signed by their publisher")]
    Forged,
    /// Its publisher or its signer is unknown, or revoked.
    #[error("the messages of node {} are refused: it is revoked, or not a member", .0.short())]
    NotAMember(NodeId),
    /// It has come from a site that may not pass on the messages of this publisher.
    #[error("the messages of node {} are refused: they come from another site than its own", .0.short())]
    OtherSite(NodeId),
}

impl Pass {
    pub(in crate::outbox) fn issue(key: &SigningKey, group: &Group, last: u64) -> Self {
        let signature = key.sign(Purpose::MessagePass, &Self::statement(group, last));
        Self { signer: NodeId::from_bytes(key.public()), last, signature }
    }

    /// Whether another node may make `delivery` under the id of its publisher.
    pub fn allows(&self, delivery: &Delivery, rights: &Rights) -> bool {
        let sequences = delivery.messages.iter().map(|(sequence, _)| *sequence);
        sequences.chain([delivery.floor]).all(|sequence| sequence <= self.last)
            && rights.is_recorded(self.signer)
            && rights.first(self.signer) == delivery.remembered_as()
            && self.is_signed(&delivery.group)
    }

    fn is_signed(&self, group: &Group) -> bool {
        let statement = Self::statement(group, self.last);
        self.signature.verifies(self.signer.as_bytes(), Purpose::MessagePass, &statement)
    }

    fn statement(group: &Group, last: u64) -> Vec<u8> {
        format!("{group} {last}").into_bytes()
    }
}

impl Batch {
    /// Signs it with the key of its signer, and returns the frame.
    pub fn sign(&self, key: &SigningKey) -> Result<Vec<u8>, WireError> {
        let mut body = wire::encode(self)?;
        if let Some(withheld) = &self.withheld {
            body.extend(wire::encode(withheld)?);
        }
        Ok([&key.sign(Purpose::CarriedMessages, &body).0[..], &body].concat())
    }

    /// Decodes a frame, and checks its signatures. [`Batch::check`] checks the signers.
    pub fn read(frame: &[u8]) -> Result<Self, BatchError> {
        let (signature, body) = frame.split_first_chunk().ok_or(BatchError::Malformed)?;
        let batch = Self::decode(body).map_err(|_| BatchError::Malformed)?;
        let Self { signer, stream, pass, messages, .. } = &batch;
        if !messages.iter().all(|message| fits(&message.body) && !has_envelope(&message.body)) {
            return Err(BatchError::Malformed);
        }
        let is_signed =
            Signature(*signature).verifies(signer.as_bytes(), Purpose::CarriedMessages, body)
                && pass.is_signed(&stream.group)
                && messages.iter().all(|message| message.sequence <= pass.last);
        if is_signed { Ok(batch) } else { Err(BatchError::Forged) }
    }

    fn decode(body: &[u8]) -> Result<Self, WireError> {
        match wire::decode_large(body) {
            Err(WireError::Trailing(_)) => {
                let (batch, withheld) = wire::decode_large(body)?;
                Ok(Self { withheld: Some(withheld), ..batch })
            }
            other => other,
        }
    }

    /// Checks that members have signed it, and the pass is that of the stream's publisher.
    pub fn check(&self, rights: &Rights) -> Result<(), BatchError> {
        for node in [self.pass.signer, self.signer] {
            if !rights.is_recorded(node) || rights.is_revoked(rights.present(node)) {
                return Err(BatchError::NotAMember(node));
            }
        }
        let is_publisher = rights.first(self.pass.signer) == self.stream.publisher;
        if is_publisher { Ok(()) } else { Err(BatchError::Forged) }
    }
}

/// Whether `body` begins like an envelope. Its receiver would take that for the word of the node that has taken the bundle.
fn has_envelope(body: &[u8]) -> bool {
    let rest = Stamp::split_formers(body).1;
    Envelope::split(rest).1.len() < rest.len()
}

/// Whether a frame can carry this stamped body.
pub(super) fn fits(body: &[u8]) -> bool {
    Stamp::split_formers(body).1.len() <= MAX_BODY + MAX_STAMP
}
