//! The node's embedded database (redb), with a writer that does group commits.

mod abortable;
mod batch;
mod check;
mod file;
mod lone;
mod losses;
mod pages;
mod rebuild;
mod tail;
mod tail_file;
mod tail_format;
mod verified;
mod walk;
mod writer;

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::JoinHandle;

use anyhow::{Context as _, Result};
use redb::{ReadableDatabase as _, WriteTransaction};
use tokio::sync::oneshot;
use wattle_node_local::data_dir::DataDirLock;

pub use self::abortable::UncertainCommit;
use self::batch::{Queued, Urgency};
use self::file::DatabaseFile;
pub(crate) use self::file::SharedLosses;
use self::lone::LoneWrites;
pub(super) use self::tail::{Routine, Subject, TAIL};
use self::tail::{SharedTail, Tail};
pub(crate) use self::verified::DamagedPage;
pub(crate) use self::verified::catch_damage;
use self::writer::{ChargedJob, Job, job, write_batches};
use super::reserve::Reserve;
use crate::cost::store_of_task;

/// Capacity of the write queue.
const QUEUE: usize = 4096;

const WRITE_ABORTED: &str =
    "the write was aborted, probably by damage on the disk; see: wattle store check";

/// A handle on the node's database; cheap to clone.
///
/// A commit waits for the disk (fsync), which takes the same time for one change as for a
/// hundred: so writes are queued, and one thread commits all that wait together.
#[derive(Clone)]
pub struct Database {
    inner: Arc<Inner>,
}

struct Inner {
    file: Arc<DatabaseFile>,
    reserve: Arc<Reserve>,
    lone: Arc<LoneWrites>,
    tail: SharedTail,
    // Dropped before the thread is joined, which ends it.
    jobs: Option<SyncSender<Queued<ChargedJob>>>,
    writer: Option<JoinHandle<()>>,
}

impl Database {
    /// Opens or creates the database. After a crash, it has the state of the last commit. Any tail in its folder counts as its own.
    pub fn open(path: &Path) -> Result<Self> {
        Self::open_on(path, Reserve::of(path))
    }

    /// The same, with `reserve` as the source of the disk's free space.
    pub(super) fn open_on(path: &Path, reserve: Reserve) -> Result<Self> {
        let file = DatabaseFile::open(path).with_context(|| {
            format!(
                "can't open the database {}; if it was copied while its node ran, copy again with \
                 `wattle node backup`, which is safe on a running node; if the disk is damaged, \
                 restore a backup (`wattle node restore`), or move the file away and start again: \
                 records come back from other nodes, key-value data does not",
                path.display()
            )
        })?;
        let (file, reserve, lone) = (Arc::new(file), Arc::new(reserve), Arc::default());
        let mut tail = Tail::recover(&file)
            .with_context(|| format!("can't read the newest writes to {}", path.display()))?;
        let shared_tail = tail.shared();
        let (jobs, queue) = sync_channel(QUEUE);
        let writer = std::thread::Builder::new()
            .name("wattle-db-writer".into())
            .spawn({
                let (file, reserve, lone) =
                    (Arc::clone(&file), Arc::clone(&reserve), Arc::clone(&lone));
                move || write_batches(&file, &mut tail, &reserve, &lone, &queue)
            })
            .context("can't start the database's writer thread")?;
        let inner = Inner {
            file,
            reserve,
            lone,
            tail: shared_tail,
            jobs: Some(jobs),
            writer: Some(writer),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// The folder of its file.
    pub(crate) fn folder(&self) -> &Path {
        self.inner.file.path().parent().unwrap_or(Path::new("."))
    }

    /// The stores that have lost data.
    pub(crate) fn losses(&self) -> &SharedLosses {
        self.inner.file.losses()
    }

    /// Reads at a consistent point. Use the transaction inside [`Database::read_again`] or [`catch_damage`].
    pub(crate) fn read(&self) -> Result<redb::ReadTransaction> {
        self.inner.file.ensure_open()?.begin_read().context("can't read the database")
    }

    /// Like [`Database::read`], with those routine writes that it lacks, and that are `wanted`.
    pub(super) fn read_with_tail(
        &self,
        wanted: impl Fn(&Subject) -> bool,
    ) -> Result<(redb::ReadTransaction, Vec<Routine>)> {
        self.inner.tail.read_with(wanted, || self.read())
    }

    /// Lets routine writes wait in a file that earlier versions can't read, whenever `lock` allows that.
    pub fn allow_tail(&self, lock: &Arc<DataDirLock>) {
        _ = self.send(Urgency::Now, Job::AllowTail(Arc::downgrade(lock)));
    }

    /// Moves all writes into the database itself from now on, so that earlier versions can open it.
    pub async fn close_tail(&self) -> Result<()> {
        let (done, told) = oneshot::channel();
        self.send(Urgency::Now, Job::CloseTail(done))?;
        told.await.context(WRITE_ABORTED)?
    }

    /// Makes a routine write durable. `room` is that of [`Database::write_with_room`].
    pub(super) async fn write_to_tail(&self, write: Routine, room: Option<u64>) -> Result<()> {
        let (done, told) = oneshot::channel();
        self.send(Urgency::Now, Job::Routine(write, room, done))?;
        told.await.context(WRITE_ABORTED)?
    }

    /// Runs `read`, which uses [`Database::read`]. Retries once if the database was closed meanwhile, as happens after
    /// a failed write.
    pub(crate) fn read_again<T>(read: impl Fn() -> Result<T>) -> Result<T> {
        match catch_damage(&read) {
            Err(error) if file::is_closed(&error) => catch_damage(&read),
            outcome => outcome,
        }
    }

    /// Changes the database, and returns the result of `change` once it is on disk. An error from `change` does not
    /// abort its batch, so it must leave no partial write: check first, then write.
    pub(crate) async fn write<T, F>(&self, change: F) -> Result<T>
    where
        T: Send + 'static,
        F: FnOnce(&WriteTransaction) -> Result<T> + Send + 'static,
    {
        self.write_with(Urgency::Now, change).await
    }

    /// The same for a change that no caller waits for. It is committed with the next write, if that comes soon, so
    /// that write does not wait behind an extra sync.
    pub(crate) async fn write_soon<T, F>(&self, change: F) -> Result<T>
    where
        T: Send + 'static,
        F: FnOnce(&WriteTransaction) -> Result<T> + Send + 'static,
    {
        self.write_with(Urgency::Soon, change).await
    }

    /// The same for a change that a component waits for. If it is alone and the disk is fast, neither thread sleeps.
    pub(crate) async fn write_polled<T, F>(&self, change: F) -> Result<T>
    where
        T: Send + 'static,
        F: FnOnce(&WriteTransaction) -> Result<T> + Send + 'static,
    {
        self.write_with(Urgency::Polled, change).await
    }

    async fn write_with<T, F>(&self, urgency: Urgency, change: F) -> Result<T>
    where
        T: Send + 'static,
        F: FnOnce(&WriteTransaction) -> Result<T> + Send + 'static,
    {
        let (done, told) = oneshot::channel();
        self.submit(urgency, change, move |outcome| drop(done.send(outcome)))?;
        if urgency == Urgency::Polled {
            self.inner.lone.poll_for_commit(&told).await;
        }
        told.await.context(WRITE_ABORTED)?
    }

    /// The same for about `bytes` of component data. Refused if the disk only has the space that is reserved for the
    /// node's own writes.
    pub(crate) async fn write_with_room<T, F>(&self, bytes: u64, change: F) -> Result<T>
    where
        T: Send + 'static,
        F: FnOnce(&WriteTransaction) -> Result<T> + Send + 'static,
    {
        self.write(self.with_room(bytes, change)).await
    }

    /// Makes `change` fail unless there is room for `bytes`. The writer thread checks that, since it may wait for the disk.
    pub(crate) fn with_room<T, F: FnOnce(&WriteTransaction) -> Result<T>>(
        &self,
        bytes: u64,
        change: F,
    ) -> impl FnOnce(&WriteTransaction) -> Result<T> + use<T, F> {
        let reserve = Arc::clone(&self.inner.reserve);
        move |transaction| reserve.check(bytes).and_then(|()| change(transaction))
    }

    /// Fails unless the disk has room for `bytes` of component data.
    pub(crate) fn check_room(&self, bytes: u64) -> Result<()> {
        self.inner.reserve.check(bytes)
    }

    /// The bytes of component data that may still be stored; `None` if the free space is unknown.
    pub(crate) fn room(&self) -> Option<u64> {
        self.inner.reserve.left()
    }

    /// Reports that `bytes` of component data were deleted, which frees space for as many.
    pub(crate) fn deleted(&self, bytes: u64) {
        self.inner.reserve.deleted(bytes);
    }

    /// The blocking form of [`Database::write`].
    pub(crate) fn write_blocking<T, F>(&self, change: F) -> Result<T>
    where
        T: Send + 'static,
        F: FnOnce(&WriteTransaction) -> Result<T> + Send + 'static,
    {
        let (done, told) = sync_channel(1);
        self.submit(Urgency::Now, change, move |outcome| drop(done.send(outcome)))?;
        told.recv().context(WRITE_ABORTED)?
    }

    fn submit<T, F, D>(&self, urgency: Urgency, change: F, done: D) -> Result<()>
    where
        T: Send + 'static,
        F: FnOnce(&WriteTransaction) -> Result<T> + Send + 'static,
        D: FnOnce(Result<T>) + Send + 'static,
    {
        self.send(urgency, Job::Change(job(change, done)))
    }

    fn send(&self, urgency: Urgency, job: Job) -> Result<()> {
        let jobs = self.inner.jobs.as_ref().context("the database is closed")?;
        // A full queue means that the disk can't keep up. Fail at once instead of blocking the caller.
        jobs.try_send((urgency, ChargedJob { job, store: store_of_task() })).map_err(|_| {
            anyhow::anyhow!("overloaded: {QUEUE} writes are already waiting for the disk")
        })
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        drop(self.jobs.take());
        if let Some(writer) = self.writer.take()
            && writer.join().is_err()
        {
            tracing::error!("the database's writer thread panicked");
        }
    }
}

/// A simulated disk that hangs until it is released or times out.
#[cfg(test)]
pub(super) struct Hanging {
    go_on: SyncSender<()>,
    holder: JoinHandle<()>,
}

#[cfg(test)]
impl Hanging {
    pub(super) fn go_on(self) {
        let _ = self.go_on.send(());
        let _ = self.holder.join();
    }
}

#[cfg(test)]
impl Database {
    /// Makes reads and writes hang for at most `longest`.
    pub(super) fn hang(&self, longest: std::time::Duration) -> Hanging {
        let ((go_on, told), (held, is_held)) = (sync_channel(1), sync_channel(1));
        let file = Arc::clone(&self.inner.file);
        let holder = std::thread::spawn(move || {
            file.hold(|| {
                let _ = held.send(());
                let _ = told.recv_timeout(longest);
            });
        });
        let _ = is_held.recv();
        Hanging { go_on, holder }
    }
}

#[cfg(test)]
mod damage_tests;

#[cfg(test)]
mod tests {
    use redb::ReadableTable as _;

    use super::*;

    const TABLE: redb::TableDefinition<'_, u32, u32> = redb::TableDefinition::new("test");

    #[tokio::test]
    async fn concurrent_writes_all_survive_reopening() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("db");
        let database = Database::open(&path).unwrap();
        let writes = (0..200u32).map(|key| {
            database.write(move |transaction| {
                transaction.open_table(TABLE)?.insert(key, key)?;
                Ok(())
            })
        });
        for outcome in futures::future::join_all(writes).await {
            outcome.unwrap();
        }
        drop(database);
        let database = Database::open(&path).unwrap();
        let table = database.read().unwrap().open_table(TABLE).unwrap();
        assert_eq!(redb::ReadableTableMetadata::len(&table).unwrap(), 200);
    }

    /// A plain copy of a file that is being written has pages of several moments, and can't be opened.
    #[test]
    fn a_file_copied_from_a_running_node_gives_an_error_that_explains_how_to_copy_it() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("db");
        std::fs::write(&path, [7; 8_192]).unwrap();
        let why = Database::open(&path).err().unwrap().to_string();
        assert!(
            why.contains("`wattle node backup`") && why.contains("move the file away"),
            "{why}"
        );
    }

    #[tokio::test]
    async fn a_write_error_is_returned_only_to_that_write() {
        let folder = tempfile::tempdir().unwrap();
        let database = Database::open(&folder.path().join("db")).unwrap();
        let bad = database.write(|_| -> Result<()> { anyhow::bail!("no") });
        let good = database.write(|transaction| {
            transaction.open_table(TABLE)?.insert(1, 1)?;
            Ok(())
        });
        let (bad, good) = tokio::join!(bad, good);
        assert_eq!(bad.unwrap_err().to_string(), "no");
        good.unwrap();
    }

    #[test]
    fn a_read_while_the_database_is_closed_is_retried() {
        let folder = tempfile::tempdir().unwrap();
        let database = Database::open(&folder.path().join("db")).unwrap();
        let one = |transaction: &WriteTransaction| {
            transaction.open_table(TABLE)?.insert(1, 1)?;
            Ok(())
        };
        database.write_blocking(one).unwrap();
        let is_open = std::cell::Cell::new(true);
        let read = || {
            let table = database.read()?.open_table(TABLE)?;
            if is_open.take() {
                database.inner.file.close();
            }
            Ok(table.get(1)?.map(|value| value.value()))
        };
        assert_eq!(Database::read_again(read).unwrap(), Some(1));
        assert!(!is_open.get());
    }

    #[test]
    fn a_change_that_panics_leaves_nothing_and_the_next_records_are_written() {
        let folder = tempfile::tempdir().unwrap();
        let database = Database::open(&folder.path().join("db")).unwrap();
        let bad = database.write_blocking(|transaction| -> Result<()> {
            transaction.open_table(TABLE)?.insert(1, 1)?;
            panic!("as redb does on some damage");
        });
        bad.unwrap_err();
        database
            .write_blocking(|transaction| {
                transaction.open_table(TABLE)?.insert(2, 2)?;
                Ok(())
            })
            .unwrap();
        let table = database.read().unwrap().open_table(TABLE).unwrap();
        assert!(table.get(1).unwrap().is_none() && table.get(2).unwrap().is_some());
    }

    #[test]
    fn deleted_space_is_returned_to_the_disk_and_the_rest_stays() {
        const VALUES: redb::TableDefinition<'_, u32, &[u8]> = redb::TableDefinition::new("values");
        let folder = tempfile::tempdir().unwrap();
        let database = Database::open(&folder.path().join("db")).unwrap();
        let change = |change: fn(&mut redb::Table<'_, u32, &'static [u8]>, u32)| {
            database
                .write_blocking(move |transaction| {
                    let mut table = transaction.open_table(VALUES)?;
                    (0..10_000).for_each(|key| change(&mut table, key));
                    Ok(())
                })
                .unwrap();
        };
        change(|table, key| _ = table.insert(key, [7; 1000].as_slice()).unwrap());
        change(|table, key| _ = (key % 10 != 0).then(|| table.remove(key).unwrap().is_some()));
        let reading = database.read().unwrap();
        let busy = database.inner.file.compact().unwrap_err();
        assert!(format!("{busy:#}").contains("transaction"), "{busy:#}");
        drop(reading);
        let (before, after) = database.inner.file.compact().unwrap();
        assert!(after < before / 3, "{before} {after}");
        let table = database.read().unwrap().open_table(VALUES).unwrap();
        assert_eq!(redb::ReadableTableMetadata::len(&table).unwrap(), 1000);
        assert_eq!(table.get(9990).unwrap().unwrap().value(), [7; 1000]);
    }

    #[test]
    fn a_damaged_file_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("db");
        std::fs::write(&path, vec![1; 10_000]).unwrap();
        let error = Database::open(&path).err().unwrap();
        assert!(error.to_string().contains("db"), "{error}");
    }
}
