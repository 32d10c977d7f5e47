//! The storage of the logs on a node: entries in one ordered table of the node's database.
//!
//! | key | value |
//! | --- | --- |
//! | `PROVIDER u POSITION` | an unhandled message. Its body is that of the node's message with this sequence |
//! | `PROVIDER r POSITION` | a retained one |
//! | `PROVIDER p POSITION QUEUE` | its progress in one queue |
//! | `PROVIDER v NAME` | a named value |
//!
//! An entry that can't be decoded counts as missing, as a damaged message does.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use wattle_contracts::id::{ComponentId, NodeId, Subject};
use wattle_contracts::message::{Group, GroupSite, Stamp};
use wattle_contracts::provider::{SqlError, SqlErrorKind};
use wattle_contracts::record::QueueLimits;
use wattle_contracts::wire;

use super::store::{
    Changes, Class, Part, Progress, Reply, Request, Row, RowKey, Scan, State, Usage, Writer,
};
use crate::outbox::{MessageOrigin, PublishedFrom, Settled};

const UNHANDLED: char = 'u';
const RETAINED: char = 'r';
const PROGRESS: char = 'p';
const VALUE: char = 'v';

/// Sorts after every character of a key.
const LAST: char = char::MAX;

/// Maximum size of the bodies in a page of several rows, in bytes.
const MAX_PAGE_BYTES: u64 = 32 << 20;

/// Read access to the table, and to the bodies of the node's messages.
pub trait LogEntries {
    /// A failure of the disk.
    type Error;

    /// Passes the entries from the key `from` to before `to` in order, until `visit` returns false.
    fn walk(
        &self,
        from: &str,
        to: &str,
        visit: &mut dyn FnMut(&str, &[u8]) -> bool,
    ) -> Result<(), Self::Error>;

    /// The body of a message, unless it is missing.
    fn body(&self, sequence: u64) -> Result<Option<Vec<u8>>, Self::Error>;
}

/// A task of a log on the node.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeTask {
    pub(super) provider: ComponentId,
    pub(super) request: Request,
    /// The position before which it stops reading.
    pub(super) below: u64,
}

/// The result of a [`NodeTask`].
#[derive(Debug)]
pub struct NodeReply(pub(super) Result<Reply, SqlError>);

/// The changes that the driver makes in one transaction, in the order of the fields.
#[derive(Debug, Clone, Default)]
pub struct NodeWrite {
    /// The new values of entries. `None` deletes one.
    pub entries: BTreeMap<String, Option<Vec<u8>>>,
    /// The results of copies, which are stored as for any message. Its body stays while it [`has_row`].
    pub settled: Vec<(Group, u64, Settled)>,
    /// The rows that are deleted. Their bodies go too, unless a queue still has a message under that sequence.
    pub pruned: Vec<u64>,
}

/// How a message was published. Only its node has written this, so no manifest needs to confirm it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Published {
    pub(super) origin: MessageOrigin,
    pub(super) site: Option<GroupSite>,
    pub(super) subject: Subject,
    /// The provider's limits at that time.
    pub(super) limits: QueueLimits,
}

#[derive(Serialize, Deserialize)]
struct StoredRow {
    publisher: NodeId,
    published: Published,
    size: u64,
    /// The time at which it was retained, by the log's clock.
    completed: u64,
    is_unclaimed: bool,
}

/// The entries of one log.
struct View<'a, T> {
    entries: &'a T,
    provider: &'a ComponentId,
}

impl Published {
    pub(super) fn of(from: &PublishedFrom, subject: &Subject) -> Self {
        let limits = from.through.as_ref().map(|through| through.limits).unwrap_or_default();
        Self {
            origin: from.origin.clone(),
            site: from.site.clone(),
            subject: subject.clone(),
            limits,
        }
    }
}

/// The providers that have a log among `entries`.
pub fn logged_providers<T: LogEntries>(entries: &T) -> Result<Vec<ComponentId>, T::Error> {
    let (mut providers, mut from) = (Vec::new(), String::new());
    loop {
        let mut first = None;
        entries.walk(&from, &LAST.to_string(), &mut |key, _| {
            first = key.split(' ').next().map(str::to_owned);
            false
        })?;
        let Some(name) = first else { return Ok(providers) };
        providers.extend(name.parse::<ComponentId>());
        from = format!("{name} {LAST}");
    }
}

/// Whether the body of the message `sequence` belongs to a row in the log of `provider`.
pub fn has_row<T: LogEntries>(
    entries: &T,
    provider: &ComponentId,
    sequence: u64,
) -> Result<bool, T::Error> {
    Ok(View { entries, provider }.find(sequence.cast_signed())?.is_some())
}

/// The entry of a new message.
pub(super) fn new_row(
    provider: &ComponentId,
    key: &RowKey,
    published: Published,
    size: usize,
) -> Option<(String, Vec<u8>)> {
    let publisher = key.writer.publisher;
    let row =
        StoredRow { publisher, published, size: size as u64, completed: 0, is_unclaimed: false };
    Some((row_key(provider, UNHANDLED, key.position), wire::encode(&row).ok()?))
}

impl NodeTask {
    /// Whether it changes anything.
    pub fn is_write(&self) -> bool {
        matches!(self.request, Request::Write(_))
    }

    /// Runs it. The reply counts once the changes are on disk.
    pub fn run<T: LogEntries>(self, entries: &T) -> Result<(NodeReply, NodeWrite), T::Error> {
        let (view, mut write) = (View { entries, provider: &self.provider }, NodeWrite::default());
        let reply = match self.request {
            Request::Load => Ok(view.load()?),
            Request::Scan(scan) => view.scan(&scan, self.below.cast_signed())?,
            Request::Write(changes) => Ok(view.write(changes, &mut write)?),
        };
        Ok((NodeReply(reply), write))
    }
}

impl<T: LogEntries> View<'_, T> {
    fn load(&self) -> Result<Reply, T::Error> {
        let mut values = BTreeMap::new();
        self.below(&format!("{} {VALUE} ", self.provider), |name, value| {
            values.insert(name.to_owned(), String::from_utf8_lossy(value).into_owned());
        })?;

        let mut usage = Usage::default();
        for part in [UNHANDLED, RETAINED] {
            self.rows(part, (0, i64::MAX), |position, row| {
                let lowest = usage.lowest.entry(row.publisher).or_insert(u64::MAX);
                *lowest = position.unsigned_abs().min(*lowest);
                if part == RETAINED {
                    usage.add([(self.class(&row), row.size)], row.completed);
                }
                true
            })?;
        }
        Ok(Reply::Loaded(values, usage, Vec::new()))
    }

    fn scan(&self, scan: &Scan, below: i64) -> Result<Result<Reply, SqlError>, T::Error> {
        let (parts, is_unclaimed) = match &scan.part {
            Part::Unhandled => (&[UNHANDLED][..], None),
            Part::Retained(class) => (&[RETAINED][..], Some(class.is_unclaimed)),
            Part::Unclaimed => (&[RETAINED][..], Some(true)),
            Part::All => (&[UNHANDLED, RETAINED][..], None),
        };
        let mut found = BTreeMap::new();
        for part in parts {
            let full = found.len() + scan.limit;
            self.rows(*part, (scan.after.saturating_add(1), below), |position, row| {
                if is_unclaimed.is_none_or(|wanted| wanted == row.is_unclaimed) {
                    found.insert(position, row);
                }
                found.len() < full
            })?;
        }

        let has_bodies = scan.part == Part::Unhandled;
        let bytes: u64 = found.values().map(|row| row.size).sum();
        if has_bodies && found.len() > 1 && bytes > MAX_PAGE_BYTES {
            return Ok(Err(SqlError::new(SqlErrorKind::TooLarge, "the page is too large")));
        }
        let mut writers = BTreeMap::new();
        let rows = found.into_iter().take(scan.limit).map(|(position, stored)| {
            let writer = writers.entry(stored.publisher).or_insert_with(|| {
                Arc::new(Writer { name: String::new(), publisher: stored.publisher })
            });
            let key =
                RowKey { position, writer: Arc::clone(writer), sequence: position.unsigned_abs() };
            self.row(key, stored, has_bodies).map(Ok)
        });
        Ok(Ok(Reply::Rows(rows.collect::<Result<_, _>>()?)))
    }

    fn row(&self, key: RowKey, stored: StoredRow, has_body: bool) -> Result<Row, T::Error> {
        let stamped = if has_body { self.entries.body(key.sequence)? } else { None };
        let (stamp, body) = Stamp::split(stamped.as_deref().unwrap_or_default());
        Ok(Row {
            provider: self.provider.name.to_string(),
            site: String::new(),
            subject: stored.published.subject.to_string(),
            published: Some(stored.published),
            body: body.to_vec(),
            size: stored.size,
            floor: stamp.map_or(0, |stamp| stamp.floor),
            completed: stored.completed,
            progress: self.progress(key.position)?,
            key,
        })
    }

    fn write(&self, changes: Changes, write: &mut NodeWrite) -> Result<Reply, T::Error> {
        let (provider, entries) = (self.provider, &mut write.entries);
        for position in changes.pruned {
            if self.get(RETAINED, position)?.is_some() {
                entries.insert(row_key(provider, RETAINED, position), None);
                let queues = self.progress(position)?.into_keys();
                entries.extend(queues.map(|queue| (self.progress_key(position, &queue), None)));
                write.pruned.push(position.unsigned_abs());
            }
        }

        let mut completed = Vec::new();
        for (position, (_, queues)) in changes.progress {
            let found = self.find(position)?;
            let is_there =
                |(part, _): &(char, _)| !entries.contains_key(&row_key(provider, *part, position));
            let Some((part, mut row)) = found.filter(is_there) else { continue };
            let state = self.state_after(position, &queues)?;
            for (queue, progress) in &queues {
                let value = progress.as_ref().and_then(|progress| wire::encode(progress).ok());
                entries.insert(self.progress_key(position, queue), value);
            }

            let wanted = if state.is_none_or(State::is_open) { UNHANDLED } else { RETAINED };
            if wanted != part {
                row.completed = changes.time;
                row.is_unclaimed = state == Some(State::Unclaimed);
                completed.extend((wanted == RETAINED).then(|| (self.class(&row), row.size)));
                entries.insert(row_key(provider, part, position), None);
                entries.insert(row_key(provider, wanted, position), wire::encode(&row).ok());
            }
        }

        for (name, value) in changes.values {
            entries.insert(format!("{provider} {VALUE} {name}"), Some(value.into_bytes()));
        }
        write.settled = changes.settled;
        Ok(Reply::Written(completed))
    }

    /// The state that decides where a row belongs once it has the `changed` progress: an open one before any other.
    fn state_after(
        &self,
        position: i64,
        changed: &BTreeMap<Group, Option<Progress>>,
    ) -> Result<Option<State>, T::Error> {
        let rank = |state: &State| (state.is_open(), *state == State::Unclaimed);
        let mut deciding = changed.values().flatten().map(|one| one.state).max_by_key(rank);
        let prefix = format!("{} ", row_key(self.provider, PROGRESS, position));
        self.entries.walk(&prefix, &format!("{prefix}{LAST}"), &mut |key, value| {
            let queue = key.strip_prefix(&prefix).and_then(|queue| queue.parse::<Group>().ok());
            if queue.is_some_and(|queue| !changed.contains_key(&queue)) {
                let stored = decode::<Progress>(value).map(|progress| progress.state);
                deciding = deciding.into_iter().chain(stored).max_by_key(rank);
            }
            !deciding.is_some_and(State::is_open)
        })?;
        Ok(deciding)
    }

    fn progress(&self, position: i64) -> Result<BTreeMap<Group, Progress>, T::Error> {
        let mut all = BTreeMap::new();
        self.below(&format!("{} ", row_key(self.provider, PROGRESS, position)), |queue, value| {
            all.extend(queue.parse().ok().zip(decode(value)));
        })?;
        Ok(all)
    }

    fn find(&self, position: i64) -> Result<Option<(char, StoredRow)>, T::Error> {
        for part in [UNHANDLED, RETAINED] {
            if let Some(row) = self.get(part, position)? {
                return Ok(Some((part, row)));
            }
        }
        Ok(None)
    }

    fn get(&self, part: char, position: i64) -> Result<Option<StoredRow>, T::Error> {
        let mut found = None;
        self.rows(part, (position, position.saturating_add(1)), |_, row| {
            found = Some(row);
            false
        })?;
        Ok(found)
    }

    /// Passes the rows of `part` from one position to before another, until `visit` returns false.
    fn rows(
        &self,
        part: char,
        (from, to): (i64, i64),
        mut visit: impl FnMut(i64, StoredRow) -> bool,
    ) -> Result<(), T::Error> {
        let [from, to] =
            [from, to.max(from)].map(|position| row_key(self.provider, part, position));
        self.entries.walk(&from, &to, &mut |key, value| {
            let position = key.rsplit(' ').next().and_then(|hex| i64::from_str_radix(hex, 16).ok());
            position.zip(decode(value)).is_none_or(|(position, row)| visit(position, row))
        })
    }

    /// Passes the entries whose keys begin with `prefix`, each with the rest of its key.
    fn below(&self, prefix: &str, mut visit: impl FnMut(&str, &[u8])) -> Result<(), T::Error> {
        self.entries.walk(prefix, &format!("{prefix}{LAST}"), &mut |key, value| {
            visit(key.strip_prefix(prefix).unwrap_or(key), value);
            true
        })
    }

    fn class(&self, row: &StoredRow) -> Class {
        Class { provider: self.provider.name.to_string(), is_unclaimed: row.is_unclaimed }
    }

    fn progress_key(&self, position: i64, queue: &Group) -> String {
        format!("{} {queue}", row_key(self.provider, PROGRESS, position))
    }
}

fn row_key(provider: &ComponentId, part: char, position: i64) -> String {
    format!("{provider} {part} {position:016x}")
}

fn decode<T: DeserializeOwned>(value: &[u8]) -> Option<T> {
    wire::decode(value).ok()
}
