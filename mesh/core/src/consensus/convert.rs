//! Converts between Wattle's wire types and Raft's. No protobuf from a peer is ever parsed.

use bytes::Bytes;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};
use wattle_contracts::consensus::{self as wire, EntryKind, Position, RaftKind, RaftMessage};
use wattle_contracts::wire::{decode, encode};

/// The maximum term and index. Raft adds to them without a check.
pub(super) const MAX_NUMBER: u64 = 1 << 62;

/// The maximum number of members, including those that are being replaced.
const MAX_MEMBERS: usize = 64;

/// The kinds of messages that travel.
const KINDS: [(RaftKind, MessageType); 9] = [
    (RaftKind::Append, MessageType::MsgAppend),
    (RaftKind::AppendResponse, MessageType::MsgAppendResponse),
    (RaftKind::Heartbeat, MessageType::MsgHeartbeat),
    (RaftKind::HeartbeatResponse, MessageType::MsgHeartbeatResponse),
    (RaftKind::PreVote, MessageType::MsgRequestPreVote),
    (RaftKind::PreVoteResponse, MessageType::MsgRequestPreVoteResponse),
    (RaftKind::Vote, MessageType::MsgRequestVote),
    (RaftKind::VoteResponse, MessageType::MsgRequestVoteResponse),
    (RaftKind::TimeoutNow, MessageType::MsgTimeoutNow),
];

/// The context of an entry with an effect. Others have their encoded kind, which is never this.
const EFFECT: &[u8] = &[0xff];

pub(super) fn position(entry: &Entry) -> Position {
    Position { term: entry.term, index: entry.index }
}

/// The kind of an entry, which is kept in its context.
pub(super) fn kind(entry: &Entry) -> EntryKind {
    match &*entry.context {
        EFFECT => EntryKind::Effect,
        [] => EntryKind::Empty,
        context => decode(context).unwrap_or(EntryKind::Empty),
    }
}

/// An entry that has no position yet.
pub(super) fn new_entry(kind: &EntryKind, data: Bytes) -> Entry {
    let context = match kind {
        EntryKind::Effect => Bytes::from_static(EFFECT),
        EntryKind::Empty => Bytes::new(),
        kind => encode(kind).unwrap_or_default().into(),
    };
    let entry_type = match kind {
        EntryKind::Members(_) => EntryType::EntryConfChangeV2,
        _ => EntryType::EntryNormal,
    };
    Entry { entry_type, context, data, ..Entry::default() }
}

pub(super) fn entry_to_raft(entry: &wire::Entry) -> Entry {
    let Position { term, index } = entry.position;
    Entry { term, index, ..new_entry(&entry.kind, entry.data.clone()) }
}

pub(super) fn entry_from_raft(entry: &Entry) -> wire::Entry {
    let kind = kind(entry);
    // The data of a change of members is Raft's own description of it.
    let is_raft_data = matches!(kind, EntryKind::Members(_));
    let data = if is_raft_data { Bytes::new() } else { entry.data.clone() };
    wire::Entry { position: position(entry), kind, data }
}

/// Whether `entries` can follow `before` in the log of a replica in `term`.
pub(super) fn is_contiguous(mut before: Position, entries: &[wire::Entry], term: u64) -> bool {
    entries.iter().all(|entry| {
        let previous = std::mem::replace(&mut before, entry.position);
        previous.index.checked_add(1) == Some(before.index)
            && (previous.term..=term).contains(&before.term)
            && !matches!(&entry.kind, EntryKind::Members(members) if !are_valid(members))
    })
}

/// Whether Raft can work with `members`: they are few, have distinct ids, and include a voter.
pub(super) fn are_valid(members: &[wire::Member]) -> bool {
    let is_unique = |id| members.iter().filter(|other| other.id == id).count() == 1;
    members.len() <= MAX_MEMBERS
        && members.iter().any(|member| member.is_voter)
        && members.iter().all(|member| member.id != 0 && is_unique(member.id))
}

/// A message without entries.
pub(super) fn plain(kind: RaftKind, term: u64, index: u64, commit: u64) -> RaftMessage {
    RaftMessage {
        kind,
        term,
        position: Position { term: 0, index },
        commit: Position { term: 0, index: commit },
        rejection: None,
        context: Vec::new(),
        entries: Vec::new(),
        floor: 0,
    }
}

pub(super) fn message_to_raft(message: RaftMessage, from: u64, to: u64) -> Option<Message> {
    let (_, msg_type) = KINDS.into_iter().find(|(kind, _)| *kind == message.kind)?;
    Some(Message {
        msg_type,
        from,
        to,
        term: message.term,
        log_term: message.position.term,
        index: message.position.index,
        commit: message.commit.index,
        commit_term: message.commit.term,
        reject: message.rejection.is_some(),
        reject_hint: message.rejection.unwrap_or(0),
        context: message.context.into(),
        entries: message.entries.iter().map(entry_to_raft).collect(),
        ..Message::default()
    })
}

pub(super) fn message_from_raft(message: &Message, floor: u64) -> Option<RaftMessage> {
    let (kind, _) = KINDS.into_iter().find(|(_, msg_type)| *msg_type == message.msg_type)?;
    Some(RaftMessage {
        kind,
        term: message.term,
        position: Position { term: message.log_term, index: message.index },
        commit: Position { term: message.commit_term, index: message.commit },
        rejection: message.reject.then_some(message.reject_hint),
        context: message.context.to_vec(),
        entries: message.entries.iter().map(entry_from_raft).collect(),
        floor,
    })
}
