//! Control messages between nodes: gossip, records and peer addresses.
//!
//! On the control stream, each message has a `u32` length prefix and is encoded by [`crate::wire::encode`].

use serde::{Deserialize, Serialize};

use crate::id::NodeId;
use crate::record::{Hlc, Record};
use crate::signed_statement::SignedStatement;
use crate::trust::UnixMillis;
use crate::wire;

/// The longest control message, in bytes.
pub const MAX_CONTROL: usize = 1024 * 1024;

/// A message of the control stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Control {
    /// A message of chitchat, in its own encoding.
    Gossip(#[serde(serialize_with = "at_once")] Vec<u8>),
    /// Part of the exchange of records.
    Records(RecordMessage),
    /// Nodes that the sender knows, and where it reached them.
    Peers(Vec<PeerHint>),
    /// The node named in this statement is leaving gracefully, so no node needs to suspect it. Sent
    /// by that node, or forwarded by a node that heard it to those that did not.
    ///
    /// A statement about the receiver itself means something else: the sender holds this statement, and therefore
    /// ignores the receiver's current one, which has a lower sequence number. Nodes before 0.3 ignore it, whereas a
    /// new message kind would close a connection of [`wire::VERSION`].
    Goodbye(Box<SignedStatement>),
    /// A liveness probe.
    Probe(Probe),
    /// Hole punching between two nodes that can't reach each other, coordinated by a node that reaches both.
    HolePunch(HolePunch),
    /// The time by the sender's wall clock. Nodes of version 0.1 can't read it.
    Clock(UnixMillis),
    /// The sender pays for each byte of this connection, so both ends keep it quiet.
    Metered,
    /// New statements of the sender, or of nodes in its cell that don't reach the receiver.
    Statements(Vec<SignedStatement>),
}

impl Control {
    /// The number of message kinds. Higher numbers belong to future versions.
    pub const KINDS: u32 = 9;

    /// Whether a peer that speaks this version of the wire can read messages of this kind.
    pub fn is_known_to(&self, version: u16) -> bool {
        match self {
            Self::Clock(_) => version > wire::VERSION,
            Self::Metered | Self::Statements(_) => version >= wire::RELEASE_0_3,
            Self::Records(RecordMessage::Patches(_)) => version >= wire::RELEASE_0_4,
            _ => true,
        }
    }

    /// Removes the records that a peer of this wire version can't read, and asks it for whole records if it has no patches.
    #[must_use]
    pub fn readable_by(self, version: u16) -> Self {
        let Self::Records(mut message) = self else { return self };
        if let RecordMessage::WantPatches(wanted) = &message
            && version < wire::RELEASE_0_4
        {
            return Self::Records(RecordMessage::Want(wanted.iter().map(|(id, _)| *id).collect()));
        }

        if let RecordMessage::Push { current, lost } | RecordMessage::Differ { current, lost, .. } =
            &mut message
        {
            current.retain(|record| record.needs() <= version);
            lost.retain(|record| record.needs() <= version);
        }
        Self::Records(message)
    }
}

/// Serializes bytes in bulk. The encoding is the same as for a list of numbers.
fn at_once<S: serde::Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
    to.serialize_bytes(bytes)
}

/// The messages that make two nodes behind NATs dial each other simultaneously, so that each one's
/// packets open its own NAT for the other's (UDP hole punching: Ford, Srisuresh, Kegel,
/// "Peer-to-Peer Communication Across Network Address Translators", 2005).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HolePunch {
    /// Asks a common neighbour to introduce the sender to `node` and to pass on the sender's observed address.
    Ask {
        /// The node to connect to.
        node: NodeId,
    },
    /// Sent by the neighbour: `by` wants to connect. The receiver agrees by sending its own `Ask`.
    Wanted {
        /// The requesting node.
        by: NodeId,
    },
    /// Sent by the neighbour to both nodes once both have asked: dial now.
    Meet {
        /// The node to connect to.
        node: NodeId,
        /// The node's addresses as the neighbour observes them, as multiaddresses in text.
        addresses: Vec<String>,
    },
}

/// A direct or indirect liveness probe, or its acknowledgement (as in SWIM: Das, Gupta, Motivala,
/// "SWIM: Scalable Weakly-consistent Infection-style Process Group Membership Protocol", 2002).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Probe {
    /// A direct probe of the receiver.
    Ping {
        /// A random value chosen by the probing node.
        nonce: u64,
    },
    /// Asks the receiver to probe `target`. It is acknowledged only if `target` responds.
    PingFor {
        /// A random value chosen by the probing node.
        nonce: u64,
        /// The node to probe.
        target: NodeId,
    },
    /// The acknowledgement of a probe.
    Ack {
        /// The nonce of the probe.
        nonce: u64,
    },
}

/// A node and addresses at which it may be reached, as multiaddresses in text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerHint {
    /// The node.
    pub node: NodeId,
    /// Its addresses.
    pub addresses: Vec<String>,
}

/// The protocol that synchronizes two nodes' records. New records are pushed immediately. Missed
/// ones are found by comparing a root hash, then the hashes of the ranges that differ.
///
/// The units of comparison are *elements*: the current record of each key, and the superseded writes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecordMessage {
    /// Records that the sender holds.
    Push {
        /// Current records.
        current: Vec<Record>,
        /// Writes that were superseded by a concurrent one.
        lost: Vec<Record>,
    },
    /// The hash of everything the sender holds.
    Root([u8; 32]),
    /// The hashes of the sender's elements in some ranges, each split into sixteen parts.
    Ranges(Vec<RangeHashes>),
    /// A tag of each element that the sender holds in some ranges.
    Tags {
        /// The salt of the tags. It is new for each message, so that nobody can prepare two
        /// elements with the same tag.
        salt: u64,
        /// The ranges.
        ranges: Vec<RangeTags>,
    },
    /// The response to `Tags`: the differences between the two nodes.
    Differ {
        /// The salt of the `Tags` message.
        salt: u64,
        /// The sender's elements whose tags were not in that message.
        lines: Vec<(ElementId, Hlc)>,
        /// The tags from that message that match none of the sender's elements. The sender requests these.
        unknown: Vec<RangeTags>,
        /// Current records that the other side lacks, if they are small enough to include.
        current: Vec<Record>,
        /// Superseded writes that the other side lacks, under the same condition.
        lost: Vec<Record>,
    },
    /// Requests these elements.
    Want(Vec<ElementId>),
    /// Announces elements with their timestamps, so that a node that lacks them can request them.
    Have(Vec<(ElementId, Hlc)>),
    /// Requests these elements, each with the timestamp of the version that the sender holds. Needs Wattle 0.4.
    WantPatches(Vec<(ElementId, Option<Hlc>)>),
    /// The larger records in the response to `WantPatches`. The others are pushed.
    Patches(Vec<RecordPatch>),
}

/// A current record, compressed against another one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordPatch {
    /// The element of the record.
    pub id: ElementId,
    /// Its timestamp.
    pub at: Hlc,
    /// The element and the timestamp of the other record, if there is one.
    pub base: Option<(ElementId, Hlc)>,
    /// The encoded record as a zstd frame. Its prefix is the encoded base, in Base64 if that is of another element.
    #[serde(serialize_with = "at_once")]
    pub bytes: Vec<u8>,
}

/// The id of an element: a prefix of the SHA-256 of its key and, for a superseded write, its version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ElementId(pub [u8; 16]);

/// All elements whose id starts with the given hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ElementRange {
    /// The number of digits, at most 15.
    pub digits: u8,
    /// The digits, from the highest bits down; the rest is zero.
    pub path: u64,
}

/// The placeholder for the hash of an empty range.
pub const NOTHING: [u8; 16] = [0; 16];

/// The hashes of the sixteen parts of a range.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeHashes {
    /// The range.
    pub range: ElementRange,
    /// A prefix of each part's hash; [`NOTHING`] for an empty part.
    pub parts: [[u8; 16]; 16],
}

/// The tags of all elements in a range.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeTags {
    /// The range.
    pub range: ElementRange,
    /// A tag for each element: the start of the SHA-256 of the salt and the element's hash.
    pub tags: Vec<[u8; 8]>,
}
