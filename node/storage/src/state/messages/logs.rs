//! The table of the logs on this node. [`LogEntries`] describes its keys.

use anyhow::Result;
use redb::{ReadTransaction, ReadableTable, TableDefinition, WriteTransaction};
use wattle_contracts::id::ComponentId;
use wattle_mesh_core::outbox::{
    LogEntries, NodeReply, NodeTask, NodeWrite, PublishedThrough, has_row, logged_providers,
};

use super::extras::EXTRAS;
use super::{BODIES, HEADS, settle_one, table, unless_damaged};

/// Earlier versions copy and repair a table of this type without knowing it.
const ENTRIES: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("message_logs");

/// The entries, and the bodies if a task reads them. A table that was never written to is `None`.
struct Tables<'a, T> {
    entries: Option<T>,
    bodies: Option<&'a ReadTransaction>,
}

impl<T: ReadableTable<&'static str, &'static [u8]>> LogEntries for Tables<'_, T> {
    type Error = anyhow::Error;

    fn walk(&self, from: &str, to: &str, visit: &mut dyn FnMut(&str, &[u8]) -> bool) -> Result<()> {
        let Some(entries) = &self.entries else { return Ok(()) };
        for entry in entries.range(from..to)? {
            let (key, value) = entry?;
            if !visit(key.value(), value.value()) {
                break;
            }
        }
        Ok(())
    }

    fn body(&self, sequence: u64) -> Result<Option<Vec<u8>>> {
        let Some(read) = self.bodies else { return Ok(None) };
        unless_damaged(|| {
            let Some(bodies) = table(read.open_table(BODIES))? else { return Ok(None) };
            Ok(bodies.get(sequence)?.map(|body| body.value().to_vec()))
        })
    }
}

fn for_reading(read: &ReadTransaction) -> Result<impl LogEntries<Error = anyhow::Error>> {
    Ok(Tables { entries: table(read.open_table(ENTRIES))?, bodies: Some(read) })
}

fn for_writing(write: &WriteTransaction) -> Result<impl LogEntries<Error = anyhow::Error>> {
    Ok(Tables { entries: Some(write.open_table(ENTRIES)?), bodies: None })
}

pub(super) fn providers(read: &ReadTransaction) -> Result<Vec<ComponentId>> {
    logged_providers(&for_reading(read)?)
}

pub(super) fn insert(write: &WriteTransaction, (key, value): &(String, Vec<u8>)) -> Result<()> {
    write.open_table(ENTRIES)?.insert(key.as_str(), value.as_slice())?;
    Ok(())
}

/// Whether a row needs the body of the message `sequence`, which was published `through` this provider.
pub(super) fn needs_body(
    write: &WriteTransaction,
    through: &PublishedThrough,
    sequence: u64,
) -> Result<bool> {
    let may_have_row = through.relayed.is_some_and(|id| id.sequence == sequence);
    Ok(may_have_row && has_row(&for_writing(write)?, &through.provider, sequence)?)
}

/// Runs a task that changes nothing.
pub(super) fn read(read: &ReadTransaction, task: NodeTask) -> Result<NodeReply> {
    Ok(task.run(&for_reading(read)?)?.0)
}

/// Runs a task and makes its changes. Also returns the size of the bodies that it has deleted, in bytes.
pub(super) fn write(write: &WriteTransaction, task: NodeTask) -> Result<(NodeReply, u64)> {
    let (reply, NodeWrite { entries, settled, pruned }) = task.run(&for_writing(write)?)?;

    let mut table = write.open_table(ENTRIES)?;
    for (key, value) in entries {
        match value {
            Some(value) => table.insert(key.as_str(), value.as_slice())?,
            None => table.remove(key.as_str())?,
        };
    }
    // Settling a message reopens it.
    drop(table);

    let (mut heads, mut extras) = (write.open_table(HEADS)?, write.open_table(EXTRAS)?);
    settled.iter().try_for_each(|one| settle_one(write, (&mut heads, &mut extras), one))?;

    let (mut bodies, mut freed) = (write.open_table(BODIES)?, 0);
    for sequence in pruned {
        if heads.get(sequence)?.is_none() {
            freed += bodies.remove(sequence)?.map_or(0, |body| body.value().len() as u64);
        }
    }
    Ok((reply, freed))
}
