//! The outputs of the record set.

use std::sync::Arc;

use wattle_contracts::control::RecordMessage;
use wattle_contracts::id::NodeId;
use wattle_contracts::record::{Record, RecordError, RecordKey, Version};

use crate::clock::TooFarAhead;
use crate::rights::{Overreach, Unauthorized};

/// An action for the driver.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Output {
    /// Make this durable, together with the batch's other writes, before executing anything else in
    /// the batch.
    Persist(Write),
    /// The current record of a key was replaced, or removed because its writer turned out to be
    /// unauthorized.
    Changed {
        /// The key.
        key: RecordKey,
        /// The record that was current before.
        previous: Option<Arc<Record>>,
    },
    /// A write was superseded by a concurrent one.
    Lost {
        /// The key of the record.
        key: RecordKey,
        /// The version of the superseded write.
        version: Version,
    },
    /// Send a message to a peer. It may get lost.
    Send {
        /// The peer.
        to: NodeId,
        /// The message.
        message: RecordMessage,
    },
    /// A message was ignored, because its sender has sent too many invalid records.
    Ignored {
        /// The sender.
        from: NodeId,
    },
    /// A record or message was refused. The driver should log and count it.
    Refused {
        /// The peer that sent it; `None` for the node's own store.
        from: Option<NodeId>,
        /// The reason.
        reason: RecordRefusal,
    },
}

/// A change to the records on disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Write {
    /// Store this record as current, replacing any other of its key.
    Current(Arc<Record>),
    /// Store this superseded write beside the current record.
    Lost(Arc<Record>),
    /// Delete this superseded write.
    LostGone(RecordKey, Version),
    /// Delete the record of this key, which is no longer valid and has no replacement yet.
    CurrentGone(RecordKey),
}

/// A record as it was on the disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    /// The record.
    pub record: Record,
    /// Whether it is a superseded write.
    pub is_lost: bool,
    /// Whether these are exactly the bytes that this node stored after verifying them. If so, the
    /// signature is not checked again.
    pub is_verified: bool,
}

/// The reason why a record, or a message about records, is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RecordRefusal {
    /// It is not what its writer signed, or breaks a limit of its own.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// It is from the future, and is held back until this node's clock catches up.
    #[error("the record of {key} is held back: {why}")]
    TooFarAhead {
        /// The key of the record.
        key: RecordKey,
        /// Its lead over this node's clock.
        why: TooFarAhead,
    },
    /// A newer one is known already.
    #[error("a newer record of {key} is known already, written at {:?}", known.at)]
    Older {
        /// The key of the record.
        key: RecordKey,
        /// The version known.
        known: Version,
    },
    /// Its writer signed two different records with one version. The same one of the two is kept
    /// everywhere.
    #[error("the writer of {key} signed two different records with one version")]
    Ambiguous {
        /// The key of the records.
        key: RecordKey,
    },
    /// A superseded write is too large for the history.
    #[error(
        "a change of {key} was superseded by a concurrent write, and is too large to be kept in \
         its history: {size} bytes"
    )]
    LostTooLarge {
        /// The key of the record.
        key: RecordKey,
        /// Its size, in bytes.
        size: usize,
    },
    /// This node's record set is full.
    #[error("the record of {key} does not fit: this node holds {records} records of {bytes} bytes")]
    Full {
        /// The key of the record.
        key: RecordKey,
        /// Number of stored records.
        records: usize,
        /// Their total size, in bytes.
        bytes: usize,
    },
    /// Its writer has since written too many other records of a kind that any member may write.
    #[error(
        "the record of {key} is not kept: {writer} has written too many newer records of this \
         kind"
    )]
    TooManyReports {
        /// The key of the record.
        key: RecordKey,
        /// The writer.
        writer: NodeId,
    },
    /// It is about a node that has no membership record here: either a certificate by invitation,
    /// or a key rotation when too many of unknown nodes are held already.
    #[error("the record of {key} is not accepted yet: its node has no membership record here")]
    UnknownNode {
        /// The key of the record.
        key: RecordKey,
    },
    /// Its writer is not authorized, according to the rights known here.
    #[error("the record of {key} is not authorized: {why}")]
    Unauthorized {
        /// The key of the record.
        key: RecordKey,
        /// The reason.
        why: Box<Unauthorized>,
    },
    /// It is kept, but a part of it does not count.
    #[error(
        "the record of {key} does not count for {subject}: its writer speaks only for its own site"
    )]
    Overreach {
        /// The key of the record.
        key: RecordKey,
        /// The subject of that part.
        subject: Overreach,
    },
    /// It would put a member back under an earlier invitation.
    #[error("the record of {key} has an earlier certificate than the known one")]
    EarlierCertificate {
        /// The key of the record.
        key: RecordKey,
    },
    /// A message that no honest peer sends.
    #[error("malformed message about records: {0}")]
    Malformed(&'static str),
}

impl RecordRefusal {
    /// Whether no honest peer sends this.
    pub fn is_fault(&self) -> bool {
        match self {
            RecordRefusal::Record(_) | RecordRefusal::Malformed(_) => true,
            // A peer that lacks a revocation forwards revoked records in good faith, but a forgery
            // was never valid.
            RecordRefusal::Unauthorized { why, .. } => {
                matches!(**why, Unauthorized::NodeCertificate(_) | Unauthorized::Invitation(_))
            }
            _ => false,
        }
    }
}
