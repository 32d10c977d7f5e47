//! Writes new messages, and the state of the streams that cross an air gap.

use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Result;
use redb::{ReadTransaction, ReadableTable as _, TableDefinition, WriteTransaction};
use wattle_contracts::wire;
use wattle_mesh_core::outbox::{Origin, StreamRow};
use wattle_mesh_net::KeptMessage;

use super::extras::{self, EXTRAS};
use super::{BODIES, HEADS, Head, NEXT, table};

/// The rows of the outbox about streams. Earlier versions copy and repair a table of this type without knowing it.
const STREAMS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("message_streams");

/// Estimated size of one group in a head or in a row of its own, in bytes.
const BYTES_PER_GROUP: usize = 64;
/// Number of sequences that one write reserves.
const SEQUENCES_PER_RESERVATION: u64 = 1_000_000;

/// The estimated size of a message on disk, in bytes.
pub(super) fn room(message: &KeptMessage) -> u64 {
    let KeptMessage { subject, body, groups, .. } = message;
    (subject.as_str().len() + body.len() + groups.len() * BYTES_PER_GROUP) as u64
}

/// Inserts messages. `set_aside` is the value of [`NEXT`].
pub(super) fn insert(
    transaction: &WriteTransaction,
    set_aside: &AtomicU64,
    messages: impl IntoIterator<Item = (u64, Option<Origin>, KeptMessage)>,
) -> Result<()> {
    let (mut heads, mut bodies) = (transaction.open_table(HEADS)?, transaction.open_table(BODIES)?);
    let extras = &mut transaction.open_table(EXTRAS)?;
    for (sequence, origin, KeptMessage { subject, body, taken, through, groups }) in messages {
        if sequence >= set_aside.load(Ordering::Relaxed) {
            reserve(transaction, set_aside, sequence.saturating_add(SEQUENCES_PER_RESERVATION))?;
        }
        bodies.insert(sequence, body.as_slice())?;
        if groups.is_empty() {
            continue;
        }

        let (sites, groups): (Vec<_>, Vec<_>) =
            groups.into_iter().partition(|group| group.site.is_some());
        let groups = groups.into_iter().map(|group| (group, None)).collect();
        let head = Head { subject, taken, size: body.len() as u64, groups };
        heads.insert(sequence, wire::encode(&head)?.as_slice())?;
        through.iter().try_for_each(|through| extras::set_provider(extras, sequence, through))?;
        origin.iter().try_for_each(|origin| extras::set_origin(extras, sequence, *origin))?;
        sites.iter().try_for_each(|group| extras::set_queue(extras, sequence, group, None))?;
    }
    Ok(())
}

/// Raises [`NEXT`] to `below`.
pub(super) fn reserve(
    transaction: &WriteTransaction,
    set_aside: &AtomicU64,
    below: u64,
) -> Result<()> {
    let mut table = transaction.open_table(NEXT)?;
    let next = table.get(())?.map_or(below, |next| next.value().max(below));
    table.insert((), next)?;
    set_aside.store(next, Ordering::Relaxed);
    Ok(())
}

pub(super) fn save_stream(transaction: &WriteTransaction, row: &StreamRow) -> Result<()> {
    let mut streams = transaction.open_table(STREAMS)?;
    match &row.value {
        Some(value) => streams.insert(&*row.key, value.as_slice())?,
        None => streams.remove(&*row.key)?,
    };
    Ok(())
}

pub(super) fn streams(read: &ReadTransaction) -> Result<Vec<Vec<u8>>> {
    let Some(streams) = table(read.open_table(STREAMS))? else { return Ok(Vec::new()) };
    streams.iter()?.map(|row| Ok(row?.1.value().to_vec())).collect()
}
