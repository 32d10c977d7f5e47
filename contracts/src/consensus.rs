//! The log of a store in `majority` mode, the messages between its replicas, and their status.
//!
//! The leader executes each request, and the log carries its *effect*: bytes that only the kind of store understands.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::id::NodeId;
use crate::store_identity::Epoch;

/// One history of a store. A take-over begins another one, and the greater one fences the other.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// Its [`Epoch`].
    pub generation: u64,
    /// The time at which it began, in milliseconds since the Unix epoch.
    pub began: u64,
    /// A random number that identifies it.
    pub id: u64,
    /// The `id` of the lineage that it was taken over from, and the position of the last entry that it inherited.
    pub parent: Option<(u64, Position)>,
}

impl Lineage {
    /// Its rank among the histories of its store.
    pub fn epoch(&self) -> Epoch {
        Epoch(self.generation)
    }

    /// Whether this lineage fences `other`. Equal epochs are ordered as in Wattle 0.3, which may be in the same group.
    pub fn fences(&self, other: &Self) -> bool {
        (self.generation, other.began, self.id) > (other.generation, self.began, other.id)
    }

    /// The one among `all` that fences the others.
    pub fn greatest(all: impl Iterator<Item = Self>) -> Option<Self> {
        all.reduce(|best, next| if next.fences(&best) { next } else { best })
    }
}

/// The place of an entry in the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    /// The term of the leader that created it.
    pub term: u64,
    /// Its number.
    pub index: u64,
}

/// A replica in a [`Membership`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Its Raft id. A node that has lost its log returns under another one.
    pub id: u64,
    /// Its node, by the first key that the node had.
    pub node: NodeId,
    /// False for a learner, which gets the log and does not count for a majority.
    pub is_voter: bool,
    /// Whether it never serves the store.
    pub is_tiebreaker: bool,
}

/// The replicas of a store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// The index of the entry that made it.
    pub index: u64,
    /// The replicas.
    pub members: Vec<Member>,
}

impl Membership {
    /// The member with the Raft id `id`.
    pub fn get(&self, id: u64) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }

    /// The member on `node`.
    pub fn on(&self, node: NodeId) -> Option<&Member> {
        self.members.iter().find(|member| member.node == node)
    }

    /// The members that count for a majority.
    pub fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.is_voter)
    }
}

/// An entry of the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Its place.
    pub position: Position,
    /// Its meaning.
    pub kind: EntryKind,
    /// An effect, a part of one, or a cursor.
    #[serde(with = "raw_bytes")]
    pub data: Bytes,
}

/// The meaning of an [`Entry`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EntryKind {
    /// Changes nothing. Each leader begins with one.
    Empty,
    /// A part of a large effect. It is void unless more parts and then an `Effect` follow directly.
    Part,
    /// An effect, or its last part.
    Effect,
    /// The next membership, which differs in one member.
    Members(Vec<Member>),
    /// Each replica computes the checksum of the piece of data at the cursor.
    Verify,
}

/// The state of a log without its entries up to `position`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Base {
    /// The last entry that is left out.
    pub position: Position,
    /// The membership at that entry.
    pub membership: Membership,
}

/// A message between two replicas of one store. Any message may be lost, repeated or reordered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// The sender's lineage.
    pub lineage: Lineage,
    /// The sender's Raft id; 0 if it has none.
    pub from: u64,
    /// The receiver's Raft id; 0 if it is unknown.
    pub to: u64,
    /// The content.
    pub body: Body,
}

/// The content of a [`Message`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Body {
    /// A message of Raft.
    Raft(RaftMessage),
    /// The leader's log no longer has what the receiver lacks, which must therefore copy the data.
    Offer {
        /// The leader's term.
        term: u64,
        /// The point from which the log continues a copy that begins now.
        base: Base,
        /// The earliest point from which the log continues a copy.
        floor: Position,
    },
    /// Requests a piece of the data.
    Fetch {
        /// The index whose effect the data must include.
        index: u64,
        /// The start of the piece.
        cursor: Vec<u8>,
        /// Its approximate size, in bytes.
        size: u32,
    },
    /// A piece of the data.
    Piece {
        /// The `index` of the request.
        index: u64,
        /// The `cursor` of the request.
        cursor: Vec<u8>,
        /// The effect that writes the piece.
        #[serde(with = "raw_bytes")]
        effect: Bytes,
        /// The start of the next piece; `None` after the last.
        next: Option<Vec<u8>>,
        /// The index of the last entry whose effect the piece may include.
        newest: u64,
    },
    /// The store is idle, and the leader sends no more heartbeats.
    Sleep {
        /// The leader's term.
        term: u64,
        /// Its last index, which is committed.
        commit: u64,
    },
    /// Has no effect but to compare lineages and memberships.
    Ping,
    /// Asks a node to create a replica.
    Invite {
        /// Whether the replica is a tiebreaker.
        is_tiebreaker: bool,
    },
    /// Accepts an invitation.
    Join,
    /// The replica that a message was for has lost its log for good.
    Lost,
    /// The receiver is not in the membership with this index.
    Removed(u64),
    /// The checksum for the `Verify` entry with this index.
    Checksum(u64, u64),
    /// From the leader: the receiver's data differs from that of the majority. To it: an effect does not fit the sender's data.
    Diverged,
    /// Ends a batch of entries for a tiebreaker, which gets no heartbeats until the next. Needs Wattle 0.4.
    Rest {
        /// The leader's term.
        term: u64,
        /// The last index of the batches that is committed.
        commit: u64,
        /// Whether the other members get no heartbeats either.
        is_idle: bool,
    },
}

/// The fields of Raft's messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftMessage {
    /// The type.
    pub kind: RaftKind,
    /// The sender's term.
    pub term: u64,
    /// The position that the message refers to.
    pub position: Position,
    /// The sender's last committed entry. Only votes have its term.
    pub commit: Position,
    /// For a refusal, the index from which the leader should retry.
    pub rejection: Option<u64>,
    /// Identifies a read, or marks a vote as part of a handover.
    pub context: Vec<u8>,
    /// The entries to append.
    pub entries: Vec<Entry>,
    /// The index up to which all replicas have the log, if the leader sends it.
    pub floor: u64,
}

/// The types of Raft's messages that travel between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names are those of Raft")]
pub enum RaftKind {
    Append,
    AppendResponse,
    PreVote,
    PreVoteResponse,
    Vote,
    VoteResponse,
    Heartbeat,
    HeartbeatResponse,
    TimeoutNow,
}

/// The state of one replica, as its node reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReplicaState {
    /// It serves the store.
    Leader,
    /// It has the data and follows the log, or is about to lead.
    Follower,
    /// It is getting the data.
    Copying,
    /// It was restored from a backup, or is damaged. It has no vote, and waits for a repair or a take-over.
    Detached,
    /// It belongs to a lineage that was taken over, and waits to be replaced.
    Fenced,
}

/// A member, as a replica sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    /// The member.
    pub member: Member,
    /// The number of committed entries that it lacks. Only the leader knows it.
    pub lag: Option<u64>,
}

/// The report of one replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaStatus {
    /// Its state.
    pub state: ReplicaState,
    /// Whether it is a tiebreaker.
    pub is_tiebreaker: bool,
    /// Its lineage.
    pub lineage: Lineage,
    /// The node that leads, as far as it knows.
    pub leader: Option<NodeId>,
    /// The members.
    pub members: Vec<MemberStatus>,
    /// The last entry of its log. The replica with the greatest one loses least in a take-over.
    pub last: Position,
    /// The index of the last entry that it knows to be committed.
    pub commit: u64,
    /// Whether its data is complete and sound, so that it can take over.
    pub has_data: bool,
    /// The number of finished comparisons of checksums that it has led since its node started.
    pub verified: u64,
    /// A problem that needs an operator.
    pub problem: Option<String>,
}

/// Serde adapter that writes [`Bytes`] in one piece.
pub mod raw_bytes {
    use std::fmt;

    use bytes::Bytes;
    use serde::{Deserializer, Serializer, de};

    /// Writes the bytes.
    pub fn serialize<S: Serializer>(bytes: &Bytes, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(bytes)
    }

    /// Reads the bytes.
    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Bytes, D::Error> {
        from.deserialize_byte_buf(Visitor)
    }

    struct Visitor;

    impl de::Visitor<'_> for Visitor {
        type Value = Bytes;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("bytes")
        }

        fn visit_byte_buf<E: de::Error>(self, bytes: Vec<u8>) -> Result<Bytes, E> {
            Ok(bytes.into())
        }

        fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<Bytes, E> {
            Ok(Bytes::copy_from_slice(bytes))
        }
    }
}
