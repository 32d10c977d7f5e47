//! The messages on disk: those that this node keeps for others, and the ids of those that its components have handled.

mod extras;
mod handled;
mod keeping;
mod logs;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context as _, Result};
use futures::future::BoxFuture;
use rand::rngs::SmallRng;
use redb::{ReadableTable as _, Table, TableDefinition, TableError, WriteTransaction};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use wattle_contracts::id::{NodeId, Subject};
use wattle_contracts::message::Group;
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire;
use wattle_mesh_core::outbox::{
    ClockNote, Epoch, NodeReply, NodeTask, Origin, OutboxTime, Remembered, Settled, StoredGroup,
    StoredMessage, StreamRow,
};
use wattle_mesh_net::{KeptMessage, MessageStore, StoreError, StoredMessages, WallClock};

use self::extras::{EXTRAS, Extras};
use super::{DamagedPage, Database, catch_damage};

/// A message without its body, by its sequence.
pub(super) const HEADS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("messages");
/// Its body.
pub(super) const BODIES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("message_bodies");
/// The state of each group, by name.
const GROUPS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("message_groups");
/// The directory of sites, under the key [`DIRECTORY`].
const SITES: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("message_sites");
const DIRECTORY: &str = "directory";
/// Above every sequence that was given out.
pub(super) const NEXT: TableDefinition<'_, (), u64> = TableDefinition::new("message_next");
/// The last saved reading of the clock by which messages age.
pub(super) const CLOCK: TableDefinition<'_, (), &[u8]> = TableDefinition::new("message_clock");
/// (group, publisher) to the sequence below which all is settled.
pub(super) const FLOORS: TableDefinition<'_, (&str, &[u8; 32]), u64> =
    TableDefinition::new("handled_floors");
/// (group, publisher, sequence) of the messages handled at or above the floor.
pub(super) const HANDLED: TableDefinition<'_, (&str, &[u8; 32], u64), ()> =
    TableDefinition::new("handled");

/// Maximum number of deliveries whose bodies are read concurrently, each on a blocking thread.
const MAX_READERS: usize = 4;
/// Number of messages that are loaded at once.
const PAGE: usize = 256;

/// The messages in the node's database.
#[derive(Clone)]
pub struct MessageTables {
    database: Database,
    /// The value of [`NEXT`].
    set_aside: Arc<AtomicU64>,
    /// Permits for reading bodies.
    readers: Arc<Semaphore>,
}

#[derive(Serialize, Deserialize)]
struct Head {
    subject: Subject,
    taken: OutboxTime,
    size: u64,
    /// The shared groups that have not settled it, with the last failure where it is parked.
    groups: Vec<(Group, Option<String>)>,
}

#[derive(Serialize, Deserialize, Default)]
struct GroupRow {
    node: Option<NodeId>,
    expired: u64,
}

impl MessageTables {
    /// Creates a handle on the message tables in `database`.
    pub fn new(database: Database) -> Self {
        let readers = Arc::new(Semaphore::new(MAX_READERS));
        Self { database, set_aside: Arc::default(), readers }
    }

    /// Continues in a new epoch after a restore: subscribers have seen sequences that were given out after the backup.
    pub fn begin_epoch(&self, wall: UnixMillis, has_older_peers: bool) -> Result<()> {
        self.database.write_blocking(move |write| begin_epoch(write, wall, has_older_peers))
    }

    fn read_all(&self) -> Result<StoredMessages> {
        let read = self.database.read()?;
        let mut all = StoredMessages::default();
        if let Some(table) = table(read.open_table(NEXT))? {
            all.next = table.get(())?.map_or(0, |next| next.value());
        }
        self.set_aside.store(all.next, Ordering::Relaxed);
        if let Some(table) = table(read.open_table(CLOCK))? {
            let note = table.get(())?.map(|note| wire::decode::<ClockNote>(note.value()));
            // Without it messages are kept for longer.
            all.clock = note.and_then(Result::ok);
        }
        if let Some(table) = table(read.open_table(SITES))? {
            all.sites = table.get(DIRECTORY)?.map(|row| row.value().to_vec());
        }
        if let Some(table) = table(read.open_table(GROUPS))? {
            for entry in table.iter()? {
                let (group, row) = entry?;
                let row: GroupRow = wire::decode(row.value()).unwrap_or_default();
                if let Ok(group) = group.value().parse() {
                    let known = StoredGroup { node: row.node, expired: row.expired };
                    all.groups.push((group, known));
                }
            }
        }
        all.streams = keeping::streams(&read)?;
        all.logs = Some(logs::providers(&read)?);
        handled::read(&read, &mut all)?;
        Ok(all)
    }

    fn read_page(&self, from: u64) -> Result<Vec<StoredMessage>> {
        let (read, mut page) = (self.database.read()?, Vec::new());
        let Some(heads) = table(read.open_table(HEADS))? else { return Ok(page) };
        let extras = table(read.open_table(EXTRAS))?;
        for entry in heads.range(from..)? {
            let (sequence, head) = entry?;
            match wire::decode::<Head>(head.value()) {
                Ok(head) => page.push(stored(sequence.value(), head)),
                Err(error) => tracing::error!(
                    sequence = sequence.value(), %error,
                    "skipping an unreadable message on disk"
                ),
            }
            if page.len() == PAGE {
                break;
            }
        }
        if let Some(extras) = extras {
            page.iter_mut().try_for_each(|message| extras::read(&extras, message))?;
        }
        Ok(page)
    }

    /// Reads on a blocking thread.
    async fn read<T, F>(&self, read: F) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: Fn(&Database) -> Result<T> + Send + 'static,
    {
        let closed = |_| StoreError("the message store is closed".into());
        let place = Arc::clone(&self.readers).acquire_owned().await.map_err(closed)?;
        let database = self.database.clone();
        let read = move || {
            let _place = place;
            Database::read_again(|| read(&database)).map_err(failed)
        };
        let broke_off = |error| Err(StoreError(format!("reading messages was aborted: {error}")));
        tokio::task::spawn_blocking(read).await.unwrap_or_else(broke_off)
    }

    async fn write<F>(&self, change: F) -> Result<(), StoreError>
    where
        F: FnOnce(&WriteTransaction) -> Result<()> + Send + 'static,
    {
        self.database.write(change).await.map_err(failed)
    }
}

/// Replaces a lost [`NEXT`] by a sequence that the node can't have given out.
pub(super) fn skip_sequences(transaction: &WriteTransaction) -> Result<()> {
    begin_epoch(transaction, WallClock::default().now(), true)
}

fn begin_epoch(
    transaction: &WriteTransaction,
    wall: UnixMillis,
    has_older_peers: bool,
) -> Result<()> {
    let mut table = transaction.open_table(NEXT)?;
    let next = table.get(())?.map_or(0, |next| next.value());
    let newest = transaction.open_table(HEADS)?.last()?.map(|(key, _)| key.value());
    let next = next.max(newest.unwrap_or(0));
    let random = &mut rand::make_rng::<SmallRng>();
    let epoch = Epoch::after_restore(next, wall, has_older_peers, random);
    table.insert((), *epoch.sequences().start())?;
    Ok(())
}

fn failed(error: anyhow::Error) -> StoreError {
    StoreError(format!("{error:#}"))
}

/// Returns `None` for a table that was never written to.
fn table<T>(opened: Result<T, TableError>) -> Result<Option<T>> {
    match opened {
        Ok(table) => Ok(Some(table)),
        Err(TableError::TableDoesNotExist(_)) => Ok(None),
        Err(error) => Err(error).context("can't read the messages"),
    }
}

fn stored(sequence: u64, head: Head) -> StoredMessage {
    StoredMessage {
        sequence,
        subject: head.subject,
        size: usize::try_from(head.size).unwrap_or(usize::MAX),
        taken: head.taken,
        through: None,
        origin: None,
        groups: head.groups,
    }
}

fn change_group(
    transaction: &WriteTransaction,
    group: &str,
    change: impl FnOnce(&mut GroupRow),
) -> Result<()> {
    let mut table = transaction.open_table(GROUPS)?;
    let row = table.get(group)?.map(|row| wire::decode(row.value()));
    let mut row: GroupRow = row.and_then(Result::ok).unwrap_or_default();
    change(&mut row);
    table.insert(group, wire::encode(&row)?.as_slice())?;
    Ok(())
}

fn bodies(database: &Database, sequences: &[u64]) -> Result<Vec<Option<Vec<u8>>>> {
    // A damaged body counts as a missing one: its delivery fails, and those before it go on. Opening a table reads its root.
    let read = database.read()?;
    let Some(bodies) = unless_damaged(|| table(read.open_table(BODIES)))? else {
        return Ok(vec![None; sequences.len()]);
    };
    let one =
        |sequence| unless_damaged(|| Ok(bodies.get(sequence)?.map(|body| body.value().to_vec())));
    sequences.iter().map(one).collect()
}

fn unless_damaged<T>(read: impl FnOnce() -> Result<Option<T>>) -> Result<Option<T>> {
    match catch_damage(read) {
        Err(error) if error.is::<DamagedPage>() => Ok(None),
        found => found,
    }
}

type Heads<'a> = Table<'a, u64, &'static [u8]>;

fn head(heads: &Heads<'_>, sequence: u64) -> Result<Option<Head>> {
    let row = heads.get(sequence)?;
    Ok(row.map(|row| wire::decode(row.value())).transpose()?)
}

fn settle_one(
    transaction: &WriteTransaction,
    (heads, extras): (&mut Heads<'_>, &mut Extras<'_>),
    (group, sequence, how): &(Group, u64, Settled),
) -> Result<()> {
    if *how == Settled::Expired {
        change_group(transaction, &group.to_string(), |row| row.expired += 1)?;
    }
    let Some(mut found) = head(heads, *sequence)? else { return Ok(()) };
    match how {
        _ if group.site.is_some() => {
            if let (true, Settled::Parked(why)) =
                (extras::remove_queue(extras, *sequence, group)?, how)
            {
                extras::set_queue(extras, *sequence, group, Some(why))?;
            }
        }
        Settled::Parked(why) => {
            let own = found.groups.iter_mut().filter(|(other, _)| other == group);
            own.for_each(|(_, parked)| *parked = Some(why.clone()));
        }
        Settled::Handled | Settled::Expired => found.groups.retain(|(other, _)| other != group),
    }
    if found.groups.is_empty() && !extras::is_queued(extras, *sequence)? {
        heads.remove(*sequence)?;
        let through = extras::provider(extras, *sequence)?;
        extras::remove(extras, *sequence)?;
        if !through
            .map_or(Ok(false), |through| logs::needs_body(transaction, &through, *sequence))?
        {
            transaction.open_table(BODIES)?.remove(*sequence)?;
        }
    } else if group.site.is_none() {
        heads.insert(*sequence, wire::encode(&found)?.as_slice())?;
    }
    Ok(())
}

impl MessageStore for MessageTables {
    fn load(&self) -> Result<StoredMessages, StoreError> {
        self.read_all().map_err(failed)
    }

    fn messages(&self, from: u64) -> Result<Vec<StoredMessage>, StoreError> {
        self.read_page(from).map_err(failed)
    }

    fn save_sites(&self, sites: Vec<u8>) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(self.write(move |transaction| {
            transaction.open_table(SITES)?.insert(DIRECTORY, sites.as_slice())?;
            Ok(())
        }))
    }

    fn reserve(&self, below: u64) -> BoxFuture<'_, Result<(), StoreError>> {
        let set_aside = Arc::clone(&self.set_aside);
        Box::pin(self.write(move |transaction| keeping::reserve(transaction, &set_aside, below)))
    }

    fn keep_all(
        &self,
        messages: Vec<(u64, KeptMessage)>,
        row: Option<(String, Vec<u8>)>,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let set_aside = Arc::clone(&self.set_aside);
            let room = messages.iter().map(|(_, message)| keeping::room(message)).sum();
            let keep = move |transaction: &WriteTransaction| {
                let messages = messages.into_iter().map(|(at, one)| (at, None, one));
                keeping::insert(transaction, &set_aside, messages)?;
                row.iter().try_for_each(|row| logs::insert(transaction, row))
            };
            self.database.write_with_room(room, keep).await.map_err(failed)
        })
    }

    fn run_in_log(&self, task: NodeTask) -> BoxFuture<'_, Result<NodeReply, StoreError>> {
        Box::pin(async move {
            if !task.is_write() {
                return self
                    .read(move |database| logs::read(&database.read()?, task.clone()))
                    .await;
            }
            let written =
                self.database.write_soon(move |transaction| logs::write(transaction, task));
            let (reply, freed) = written.await.map_err(failed)?;
            self.database.deleted(freed);
            Ok(reply)
        })
    }

    fn is_full(&self) -> bool {
        self.database.check_room(0).is_err()
    }

    fn keep_carried(
        &self,
        messages: Vec<(u64, Origin, KeptMessage)>,
        row: StreamRow,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let set_aside = Arc::clone(&self.set_aside);
            let room = messages.iter().map(|(.., message)| keeping::room(message)).sum();
            let keep = move |transaction: &WriteTransaction| {
                let messages = messages.into_iter().map(|(at, from, one)| (at, Some(from), one));
                keeping::insert(transaction, &set_aside, messages)?;
                keeping::save_stream(transaction, &row)
            };
            match room {
                0 => self.write(keep).await,
                room => self.database.write_with_room(room, keep).await.map_err(failed),
            }
        })
    }

    fn bodies<'a>(
        &'a self,
        sequences: &'a [u64],
    ) -> BoxFuture<'a, Result<Vec<Option<Vec<u8>>>, StoreError>> {
        let sequences = sequences.to_vec();
        Box::pin(self.read(move |database| bodies(database, &sequences)))
    }

    fn note_clock(&self, note: ClockNote) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let note = wire::encode(&note).map_err(|error| StoreError(error.to_string()))?;
            self.write(move |transaction| {
                transaction.open_table(CLOCK)?.insert((), note.as_slice())?;
                Ok(())
            })
            .await
        })
    }

    fn settle(&self, settled: Vec<(Group, u64, Settled)>) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            // Neither publisher nor handler waits for this. If a crash loses it, the receiver still knows the message
            // as handled.
            let written = self.database.write_soon(move |transaction| {
                let mut heads = transaction.open_table(HEADS)?;
                let mut extras = transaction.open_table(EXTRAS)?;
                settled
                    .iter()
                    .try_for_each(|one| settle_one(transaction, (&mut heads, &mut extras), one))
            });
            written.await.map_err(failed)
        })
    }

    fn assign<'a>(
        &'a self,
        group: &'a Group,
        node: NodeId,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let group = group.to_string();
            self.write(move |transaction| {
                change_group(transaction, &group, |row| row.node = Some(node))
            })
            .await
        })
    }

    fn unpark<'a>(
        &'a self,
        group: &'a Group,
        moved: Vec<(u64, u64)>,
        taken: OutboxTime,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let group = group.clone();
            self.write(move |transaction| {
                let mut heads = transaction.open_table(HEADS)?;
                let mut extras = transaction.open_table(EXTRAS)?;
                for (old, new) in moved {
                    let Some(found) = head(&heads, old)? else { continue };
                    let mut bodies = transaction.open_table(BODIES)?;
                    let copy = bodies.get(old)?.map(|body| body.value().to_vec());
                    // A message without its body must not turn into one with an empty body.
                    let Some(copy) = copy else { continue };
                    bodies.insert(new, copy.as_slice())?;
                    // Settling the old message reopens this table.
                    drop(bodies);
                    if let Some(through) = extras::provider(&extras, old)? {
                        extras::set_provider(&mut extras, new, &through)?;
                    }
                    if let Some(origin) = extras::origin(&extras, old)? {
                        extras::set_origin(
                            &mut extras,
                            new,
                            Origin { is_retried: true, ..origin },
                        )?;
                    }
                    let mut groups = Vec::new();
                    match group.site {
                        Some(_) => extras::set_queue(&mut extras, new, &group, None)?,
                        None => groups.push((group.clone(), None)),
                    }
                    let renewed = Head { taken, groups, ..found };
                    heads.insert(new, wire::encode(&renewed)?.as_slice())?;
                    // Settle it as handled: only the other groups still need the old message.
                    settle_one(
                        transaction,
                        (&mut heads, &mut extras),
                        &(group.clone(), old, Settled::Handled),
                    )?;
                }
                Ok(())
            })
            .await
        })
    }

    fn drop_parked<'a>(
        &'a self,
        group: &'a Group,
        sequences: Vec<u64>,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let one = |sequence| (group.clone(), sequence, Settled::Handled);
            self.settle(sequences.into_iter().map(one).collect()).await
        })
    }

    fn handled<'a>(
        &'a self,
        group: &'a Group,
        remembered: Remembered,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        let group = group.to_string();
        Box::pin(self.write(move |transaction| handled::write(transaction, &group, remembered)))
    }
}

#[cfg(test)]
mod tests;
