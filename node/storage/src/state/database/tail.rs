//! The database's *tail*: the [routine writes](Routine) since its last batch of changes.
//!
//! A commit of redb writes a path of pages in several trees, and a header. A commit of a replicated store needs only its
//! entry, so that is appended to a [file](super::tail_format), at the cost of one block and one sync. The next batch of any
//! other changes moves the tail into the database first. The database alone is therefore a state that the node has had.
//!
//! A [`Mark`] in the database names the file and the generation of records that continue it. If those are gone or damaged,
//! the replicas may have acknowledged entries that they no longer have, and so they lose their votes.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use anyhow::Result;
use parking_lot::Mutex;
use redb::{
    ReadTransaction, ReadableDatabase as _, ReadableTable, TableDefinition, TableError,
    WriteTransaction,
};
use serde::{Deserialize, Serialize};
use wattle_contracts::id::ComponentId;
use wattle_contracts::wire;
use wattle_node_local::data_dir::{DATABASE_TAIL, DataDirLock};

use super::file::DatabaseFile;
use super::tail_file::{self, TailFile};
use super::tail_format::Found;
use super::verified::catch_damage;
use crate::state::notes::NOTES;
use crate::state::reserve::Reserve;
use crate::state::{LogWrite, replica_logs};

/// Its only row is the [`Mark`]. The table has the type that repairs and backups of every release assume.
pub(in crate::state) const TAIL: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("tail");
const MARK: &str = "mark";

/// The room that the disk must have for a tail, in bytes. No other write succeeds until the tail has moved, not even a deletion.
const MIN_ROOM: u64 = 4 * tail_file::MAX_BYTES as u64;

/// A frequent write that may wait in the tail.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::state) enum Routine {
    Log(Box<LogWrite>),
    /// A row of [`NOTES`].
    Note(String, Vec<u8>),
}

impl Routine {
    /// Makes the change in the database.
    pub(in crate::state) fn apply(&self, transaction: &WriteTransaction) -> Result<()> {
        match self {
            Self::Log(write) => write.apply(transaction),
            Self::Note(name, note) => {
                transaction.open_table(NOTES)?.insert(&**name, &**note)?;
                Ok(())
            }
        }
    }

    /// The thing that it changes. A later write of the same replaces or extends it.
    fn subject(&self) -> Subject {
        match self {
            Self::Log(write) => Subject::Log(write.storage().clone()),
            Self::Note(name, _) => Subject::Note(name.clone()),
        }
    }
}

/// See [`Routine::subject`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::state) enum Subject {
    Log(ComponentId),
    Note(String),
}

/// The records that continue the database.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Mark {
    /// The id of the file.
    id: u64,
    /// It grows with each change of the mark.
    generation: u64,
    /// False if the database is complete, and the file may be deleted.
    is_open: bool,
}

/// The writer thread's part.
pub(super) struct Tail {
    path: PathBuf,
    shared: SharedTail,
    lock: Weak<DataDirLock>,
    /// The file, while it takes records.
    file: Option<TailFile>,
    /// A new or emptied file, which takes records once a mark that names it is committed.
    next_file: Option<TailFile>,
    /// The database as it was open when it got the mark. A repair opens it anew, and may have left the mark out.
    marked: Weak<redb::Database>,
}

/// The writes in the tail, for any thread.
#[derive(Clone, Default)]
pub(super) struct SharedTail(Arc<Mutex<Waiting>>);

#[derive(Clone, Default)]
struct Waiting {
    mark: Mark,
    /// Shared, so that a transaction reads them without a copy, and without holding up other threads.
    writes: Arc<BTreeMap<Subject, Routine>>,
}

impl Tail {
    /// Reads the tail that a crash has left. That needs no room on the disk, unless it is damaged.
    pub(super) fn recover(database: &DatabaseFile) -> Result<Self> {
        let path = database.path().with_file_name(DATABASE_TAIL);
        // A damaged page counts as no mark, and any records then as lost.
        let read = catch_damage(|| mark_in(&database.ensure_open()?.begin_read()?));
        let mark = match read {
            Err(error) if error.is::<super::DamagedPage>() => Mark::default(),
            read => read?,
        };

        let mut found = tail_file::read(&path)?;
        // An operator has put the database back, after a start without it.
        if mark.is_open && found.id() != Some(mark.id) && tail_file::put_back(&path, mark.id)? {
            found = tail_file::read(&path)?;
        }

        let shared = SharedTail(Arc::new(Mutex::new(Waiting { mark, writes: Arc::default() })));
        let mut tail = Self {
            path,
            shared,
            lock: Weak::new(),
            file: None,
            next_file: None,
            marked: Weak::new(),
        };
        match writes_after(mark, &found) {
            Some(writes) => writes.into_iter().for_each(|write| tail.note_appended(write)),
            None => tail.give_up(database, &found)?,
        }
        Ok(tail)
    }

    pub(super) fn shared(&self) -> SharedTail {
        self.shared.clone()
    }

    /// Allows a file whenever `lock` does.
    pub(super) fn allow(&mut self, lock: Weak<DataDirLock>) {
        self.lock = lock;
    }

    /// Takes no more records. Returns whether it needs a transaction in order to end.
    pub(super) fn forbid(&mut self) -> bool {
        self.lock = Weak::new();
        self.file = None;
        self.next_file = None;
        self.shared.0.lock().mark.is_open
    }

    /// Makes `writes` durable, or returns false if they need a transaction. Pass each to [`Self::note_appended`] afterwards.
    pub(super) fn append(
        &mut self,
        writes: &[&Routine],
        database: &DatabaseFile,
        reserve: &Reserve,
    ) -> bool {
        if reserve.left().is_none_or(|left| left < MIN_ROOM) {
            self.file = None;
            return false;
        }
        let mark = self.shared.0.lock().mark;
        let Some(file) = &mut self.file else {
            // The file of an open mark has records that the database lacks.
            if !mark.is_open {
                self.next_file = self.create_file();
            }
            return false;
        };

        let payload = wire::encode(&writes).ok().filter(|payload| file.has_room(payload));
        let Some(payload) = payload.filter(|_| database.is_open_as(&self.marked)) else {
            self.next_file = self.file.take();
            return false;
        };
        let appended = file.append(mark.generation, &payload);
        let is_durable = appended.is_ok() && !file.is_deleted();
        if !is_durable {
            tracing::debug!(?appended, "can't append to the database's tail");
            self.file = None;
        }
        is_durable
    }

    pub(super) fn note_appended(&mut self, write: Routine) {
        let subject = write.subject();
        let mut waiting = self.shared.0.lock();
        let writes = Arc::make_mut(&mut waiting.writes);
        match (writes.get_mut(&subject), write) {
            (Some(Routine::Log(earlier)), Routine::Log(next)) => earlier.merge(*next),
            (_, write) => _ = writes.insert(subject, write),
        }
    }

    /// Begins a transaction with the waiting writes. Pass the result to [`Self::note_committed`] if it succeeds.
    pub(super) fn move_into(
        &mut self,
        database: &DatabaseFile,
        transaction: &WriteTransaction,
    ) -> Result<Option<Moved>> {
        let Waiting { mark, writes } = self.shared.0.lock().clone();
        if writes.is_empty() && self.next_file.is_none() && mark.is_open == self.file.is_some() {
            return Ok(None);
        }
        // A commit that fails may be on the disk all the same, and would make further records of this generation void.
        let file = self.next_file.take().or(self.file.take());
        // For the same reason, no other file may replace this one until a commit has succeeded.
        self.shared.0.lock().mark.is_open |= file.is_some();
        self.marked = Arc::downgrade(&database.ensure_open()?);

        let mut table = transaction.open_table(TAIL)?;
        let saved = saved_mark(&table)?;
        if saved.generation <= mark.generation {
            writes.values().try_for_each(|write| write.apply(transaction))?;
        }
        let next = Mark {
            id: file.as_ref().map_or(mark.id, TailFile::id),
            generation: saved.generation.max(mark.generation) + 1,
            is_open: file.is_some(),
        };
        table.insert(MARK, wire::encode(&next)?.as_slice())?;
        Ok(Some(Moved { mark: next, file }))
    }

    pub(super) fn note_committed(&mut self, moved: Option<Moved>) {
        let Some(Moved { mark, file }) = moved else { return };
        *self.shared.0.lock() = Waiting { mark, writes: Arc::default() };
        self.file = file;
        match &mut self.file {
            Some(file) => file.rewind(),
            None => _ = fs::remove_file(&self.path),
        }
    }

    fn create_file(&self) -> Option<TailFile> {
        self.lock.upgrade()?.require_for_tail().ok()?;
        let created = TailFile::create(&self.path, rand::random());
        created
            .inspect_err(|error| tracing::debug!(%error, "can't create the database's tail"))
            .ok()
    }

    /// Records that the tail is lost, and sets its file aside. That may be sound, and belong to a database that is missing.
    fn give_up(&mut self, database: &DatabaseFile, found: &Found) -> Result<()> {
        let file = self.path.display();
        tracing::error!(%file, "the file is missing, damaged, or belongs to another state of the database");
        let generation = self.shared.0.lock().mark.generation.max(found.generation().unwrap_or(0));
        let mark = Mark { id: found.id().unwrap_or(0), generation: generation + 1, is_open: false };

        let writing = database.lock_writes();
        let write = || {
            let transaction = database.begin_write()?;
            replica_logs::lose_tail(&transaction)?;
            transaction.open_table(TAIL)?.insert(MARK, wire::encode(&mark)?.as_slice())?;
            Ok(transaction.commit()?)
        };
        catch_damage(write).or_else(|error| {
            super::writer::recover(database, &writing, &error);
            catch_damage(write)
        })?;
        tail_file::set_aside(&self.path)?;
        self.note_committed(Some(Moved { mark, file: None }));
        Ok(())
    }
}

/// The state of the tail after a transaction.
pub(super) struct Moved {
    mark: Mark,
    file: Option<TailFile>,
}

impl SharedTail {
    /// The transaction that `begin` returns, and the later writes that are `wanted`.
    pub(super) fn read_with(
        &self,
        wanted: impl Fn(&Subject) -> bool,
        begin: impl FnOnce() -> Result<ReadTransaction>,
    ) -> Result<(ReadTransaction, Vec<Routine>)> {
        // In this order, a write that moves in between is found twice, instead of never.
        let (mark, mut writes) = self.copy(wanted);
        let read = begin()?;
        if !writes.is_empty() && mark_in(&read)?.generation > mark.generation {
            writes.clear();
        }
        Ok((read, writes))
    }

    fn copy(&self, wanted: impl Fn(&Subject) -> bool) -> (Mark, Vec<Routine>) {
        let waiting = self.0.lock();
        let writes = waiting.writes.iter().filter(|(subject, _)| wanted(subject));
        (waiting.mark, writes.map(|(_, write)| write.clone()).collect())
    }
}

/// The writes in the file that continue a database with `mark`; `None` if some may be lost.
fn writes_after(mark: Mark, found: &Found) -> Option<Vec<Routine>> {
    let is_own = found.id() == Some(mark.id);
    // Such a record continues a later state of the database, which an older copy has replaced.
    let is_later = |own| !is_own || own > mark.generation;
    if found.generation().is_some_and(is_later) || mark.is_open && !is_own {
        return None;
    }
    if !mark.is_open {
        return Some(Vec::new());
    }

    let payloads = found.payloads(mark.generation)?.into_iter();
    let batches = payloads.map(|payload| wire::decode_large::<Vec<Routine>>(payload).ok());
    Some(batches.collect::<Option<Vec<_>>>()?.into_iter().flatten().collect())
}

fn mark_in(read: &ReadTransaction) -> Result<Mark> {
    match read.open_table(TAIL) {
        Err(TableError::TableDoesNotExist(_)) => Ok(Mark::default()),
        table => saved_mark(&table?),
    }
}

fn saved_mark(table: &impl ReadableTable<&'static str, &'static [u8]>) -> Result<Mark> {
    Ok(table.get(MARK)?.map(|row| wire::decode(row.value())).transpose()?.unwrap_or_default())
}
