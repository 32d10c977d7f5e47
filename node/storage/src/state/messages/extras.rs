//! The data of a message that the head of version 0.2 has no room for: its provider, its origin, and the queues of sites.
//!
//! Each site has a row of its own, so that settling a message does not rewrite the list of all sites. Earlier versions
//! copy and repair a table of this type without knowing it.

use anyhow::Result;
use redb::{ReadableTable, Table, TableDefinition};
use wattle_contracts::message::Group;
use wattle_contracts::wire;
use wattle_mesh_core::outbox::{Origin, PublishedThrough, StoredMessage};

/// `SEQUENCE` to the provider, `SEQUENCE+` to the origin, and `SEQUENCE/GROUP` to the last failure if the message is parked there.
pub(super) const EXTRAS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("message_extras");

pub(super) type Extras<'a> = Table<'a, &'static str, &'static [u8]>;

fn provider_key(sequence: u64) -> String {
    format!("{sequence:016x}")
}

fn origin_key(sequence: u64) -> String {
    format!("{sequence:016x}+")
}

fn queue_key(sequence: u64, group: &Group) -> String {
    format!("{sequence:016x}/{group}")
}

/// The bounds of the keys of a message's queues. `0` follows `/`.
fn queue_keys(sequence: u64) -> (String, String) {
    (format!("{sequence:016x}/"), format!("{sequence:016x}0"))
}

pub(super) fn set_provider(
    extras: &mut Extras<'_>,
    sequence: u64,
    through: &PublishedThrough,
) -> Result<()> {
    extras.insert(&*provider_key(sequence), wire::encode(through)?.as_slice())?;
    Ok(())
}

pub(super) fn provider(
    extras: &impl ReadableTable<&'static str, &'static [u8]>,
    sequence: u64,
) -> Result<Option<PublishedThrough>> {
    Ok(extras.get(&*provider_key(sequence))?.and_then(|row| wire::decode(row.value()).ok()))
}

pub(super) fn set_origin(extras: &mut Extras<'_>, sequence: u64, origin: Origin) -> Result<()> {
    extras.insert(&*origin_key(sequence), wire::encode(&origin)?.as_slice())?;
    Ok(())
}

pub(super) fn origin(
    extras: &impl ReadableTable<&'static str, &'static [u8]>,
    sequence: u64,
) -> Result<Option<Origin>> {
    Ok(extras.get(&*origin_key(sequence))?.and_then(|row| wire::decode(row.value()).ok()))
}

/// Removes the provider and the origin.
pub(super) fn remove(extras: &mut Extras<'_>, sequence: u64) -> Result<()> {
    extras.remove(&*provider_key(sequence))?;
    extras.remove(&*origin_key(sequence))?;
    Ok(())
}

/// Lists a message in the queue of a site: as waiting, or as `parked` with its last failure.
pub(super) fn set_queue(
    extras: &mut Extras<'_>,
    sequence: u64,
    group: &Group,
    parked: Option<&str>,
) -> Result<()> {
    extras.insert(&*queue_key(sequence, group), wire::encode(&parked)?.as_slice())?;
    Ok(())
}

/// Returns whether the message was in that queue.
pub(super) fn remove_queue(extras: &mut Extras<'_>, sequence: u64, group: &Group) -> Result<bool> {
    Ok(extras.remove(&*queue_key(sequence, group))?.is_some())
}

/// Whether any site has not settled the message.
pub(super) fn is_queued(extras: &Extras<'_>, sequence: u64) -> Result<bool> {
    let (from, to) = queue_keys(sequence);
    Ok(extras.range(&*from..&*to)?.next().transpose()?.is_some())
}

/// Adds its provider, its origin and its sites to a message.
pub(super) fn read(
    extras: &impl ReadableTable<&'static str, &'static [u8]>,
    message: &mut StoredMessage,
) -> Result<()> {
    message.through = provider(extras, message.sequence)?;
    message.origin = origin(extras, message.sequence)?;
    let (from, to) = queue_keys(message.sequence);
    for row in extras.range(&*from..&*to)? {
        let (key, parked) = row?;
        let group = key.value().strip_prefix(&from).and_then(|group| group.parse().ok());
        let parked = wire::decode(parked.value()).unwrap_or_default();
        message.groups.extend(group.map(|group| (group, parked)));
    }
    Ok(())
}
