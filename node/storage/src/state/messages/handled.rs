//! The messages that this node's components have handled: a floor per publisher, group and epoch, and the sequences above.
//!
//! The floor of a later epoch has the key `GROUP@FIRST-SEQUENCE`. That is not a valid group, so earlier versions skip it.

use anyhow::Result;
use redb::{ReadTransaction, ReadableTable as _, TableDefinition, WriteTransaction};
use wattle_contracts::id::NodeId;
use wattle_contracts::message::MessageId;
use wattle_mesh_core::outbox::{Epoch, Remembered};
use wattle_mesh_net::StoredMessages;

use super::{FLOORS, HANDLED, table};

/// `GROUP PUBLISHER FIRST` to the last sequence of a run. Earlier versions copy and repair a table of this type without knowing it.
const RUNS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("handled_runs");

pub(super) fn read(read: &ReadTransaction, all: &mut StoredMessages) -> Result<()> {
    if let Some(table) = table(read.open_table(FLOORS))? {
        for entry in table.iter()? {
            let (key, floor) = entry?;
            let (name, publisher) = key.value();
            let publisher = NodeId::from_bytes(*publisher);
            let of_epoch = name.split_once('@').map(|(group, _)| group);
            let Ok(group) = of_epoch.unwrap_or(name).parse() else { continue };
            if of_epoch.is_some() {
                all.epoch_floors.push((group, publisher, floor.value()));
            } else {
                all.handled.entry((group, publisher)).or_default().0 = floor.value();
            }
        }
    }
    if let Some(table) = table(read.open_table(HANDLED))? {
        for entry in table.iter()? {
            let (key, _) = entry?;
            let (group, publisher, sequence) = key.value();
            if let Ok(group) = group.parse() {
                let publisher = NodeId::from_bytes(*publisher);
                all.handled.entry((group, publisher)).or_default().1.insert(sequence);
            }
        }
    }
    if let Some(table) = table(read.open_table(RUNS))? {
        for entry in table.iter()? {
            let (key, last) = entry?;
            let mut parts = key.value().split(' ');
            let stream = parts
                .next()
                .and_then(|it| it.parse().ok())
                .zip(parts.next().and_then(|it| it.parse().ok()));
            let run = stream.zip(read_run(key.value(), last.value()));
            all.handled_runs.extend(
                run.map(|((group, publisher), (first, last))| (group, publisher, first..=last)),
            );
        }
    }
    Ok(())
}

/// Records a handled message, and raises the floor of its epoch.
pub(super) fn write(
    transaction: &WriteTransaction,
    group: &str,
    remembered: Remembered,
) -> Result<()> {
    let Remembered { id: MessageId { publisher, sequence }, floor, run_from, .. } = remembered;
    write_runs(transaction, group, remembered)?;

    let (epoch, publisher) = (Epoch::of(sequence), publisher.as_bytes());
    let (name, first) = (floor_name(group, epoch), *epoch.sequences().start());
    let before = transaction.open_table(FLOORS)?.get((&*name, publisher))?.map(|row| row.value());
    // Version 0.2 keeps the floor of any epoch under the group's plain name.
    let before = before.filter(|before| Epoch::of(*before) == epoch);
    if before.is_none() && epoch != Epoch::INITIAL {
        make_room(transaction, group, publisher)?;
    }
    let mut handled = transaction.open_table(HANDLED)?;
    if run_from.is_none() {
        handled.insert((group, publisher, sequence), ())?;
    }
    let floor = floor.max(first);
    if before.is_none_or(|before| floor > before) {
        transaction.open_table(FLOORS)?.insert((&*name, publisher), floor)?;
        handled.retain_in((group, publisher, first)..(group, publisher, floor), |_, ()| false)?;
    }
    Ok(())
}

/// Adds the run, if there is one, and deletes those below the floor. Writes may come in any order.
fn write_runs(transaction: &WriteTransaction, group: &str, remembered: Remembered) -> Result<()> {
    let Remembered { id, floor, run_from, forgotten } = remembered;
    let Some(mut first) = run_from else { return Ok(()) };
    let mut runs = transaction.open_table(RUNS)?;
    let key = |first: u64| format!("{group} {} {first:016x}", id.publisher);
    let start = key(*Epoch::of(id.sequence).sequences().start());

    let mut last = id.sequence;
    loop {
        let before =
            runs.range(&*start..=&*key(last.saturating_add(1)))?.next_back().transpose()?;
        let before = before.and_then(|(key, last)| read_run(key.value(), last.value()));
        let Some((from, to)) = before.filter(|(_, to)| to.saturating_add(1) >= first) else {
            break;
        };
        runs.remove(&*key(from))?;
        first = first.min(from);
        last = last.max(to);
    }
    runs.insert(&*key(first), &last.to_be_bytes()[..])?;

    if let Some(forgotten) = forgotten {
        runs.remove(&*key(forgotten))?;
    }
    let is_needed =
        |key: &str, last: &[u8]| read_run(key, last).is_some_and(|(_, last)| last >= floor);
    runs.retain_in(&*start..&*key(floor).max(start.clone()), is_needed)?;
    Ok(())
}

fn read_run(key: &str, last: &[u8]) -> Option<(u64, u64)> {
    let first = u64::from_str_radix(key.rsplit(' ').next()?, 16).ok()?;
    Some((first, u64::from_be_bytes(last.try_into().ok()?)))
}

fn floor_name(group: &str, epoch: Epoch) -> String {
    if epoch == Epoch::INITIAL {
        return group.to_owned();
    }
    format!("{group}@{:020}", epoch.sequences().start())
}

/// Evicts the lowest epochs of a publisher and group until there is room for another.
fn make_room(transaction: &WriteTransaction, group: &str, publisher: &[u8; 32]) -> Result<()> {
    let mut floors = transaction.open_table(FLOORS)?;
    // `A` follows `@`.
    let (from, to) = (format!("{group}@"), format!("{group}A"));
    let mut epochs = Vec::new();
    for row in floors.range((&*from, &[0; 32])..(&*to, &[0; 32]))? {
        let (key, floor) = row?;
        if key.value().1 == publisher {
            epochs.push(Epoch::of(floor.value()));
        }
    }
    for epoch in epochs.into_iter().rev().skip(Epoch::MAX_REMEMBERED - 1) {
        floors.remove((&*floor_name(group, epoch), publisher))?;
        let (first, last) = epoch.sequences().into_inner();
        let all = (group, publisher, first)..=(group, publisher, last);
        transaction.open_table(HANDLED)?.retain_in(all, |_, ()| false)?;
    }
    Ok(())
}
