//! The file of one database of a replica. Only committed effects write it; SQLite reads it through [views](super::view).

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use wattle_node_local::data_dir::{make_private_folder, open_private};
use wattle_node_storage::cost::DiskMeter;
use wattle_node_storage::state::{StoreWrite, note_damage};
use xxhash_rust::xxh3::xxh3_64;

use super::cursor::Cursor;
use super::effect::{Change, Effect, Encoder, Page};
use super::fit::OldPages;
use super::overlay::Overlay;
use super::staged::Staged;
use super::step::{Action, Step};
use crate::sql::files::FILE;
use crate::sql::sqlite::checksums::{PAGE_BYTES, PageChecksums};

/// Exists beside a database from before a write until that is durable. After a crash, the database may be torn.
pub(super) const UNFLUSHED: &str = "data.sqlite-unflushed";

/// The folders whose entries lead to a new database: its own, the provider's, the app's, and that of all apps.
const FOLDER_DEPTH: usize = 4;

/// Maximum number of pages in one write.
const MAX_RUN_PAGES: usize = 64;

/// The number of pages after which a large transaction is synced, so that no single sync takes long.
const SYNC_PAGES: usize = 2048;

/// The checksum of a page that lacks a transaction. No replica can mend it, which would hide the other such pages.
const LOST_CHECKSUM: u64 = u64::MAX;

pub(super) struct DatabaseFile {
    pub(super) name: String,
    pub(super) folder: PathBuf,
    pub(super) file: File,
    pub(super) checksums: PageChecksums,
    pub(super) state: RwLock<State>,
    /// It is locked before `state`.
    pub(super) staged: Mutex<Staged>,
    /// Held during a sync, since the kernel reports a failure to only one. It is locked before `state`.
    syncing: Mutex<()>,
}

#[derive(Default)]
pub(super) struct State {
    /// The number of pages.
    pub(super) size: u32,
    /// The file may mix the states of several indexes, until the log is replayed over it.
    pub(super) is_replaying: bool,
    /// An effect has failed halfway, and will be repeated.
    pub(super) is_torn: bool,
    /// The last attempt to commit a staged transaction found it damaged, and wrote nothing.
    pub(super) has_damaged_transaction: bool,
    /// The open views, by id.
    pub(super) overlays: BTreeMap<u64, Overlay>,
    /// The effects of this tenure that are not applied yet, oldest first.
    pub(super) proposed: VecDeque<Effect>,
    /// The number of those that were streamed. They lack their changes.
    pub(super) streamed: usize,
    /// The pages that differ from the samples of a skipped commit, with its index, until a later effect explains that.
    pub(super) unexplained: BTreeMap<u32, u64>,
    /// The pages that are newer than the file's, each with its checksum. They are all sound, and below `size`.
    deferred: BTreeMap<u32, (Box<Page>, u64)>,
    /// The checksum of each page that was written since the last sync.
    unsynced: BTreeMap<u32, u64>,
    /// A sync has failed, and some of those pages may not be on the disk. The kernel counts them as written, so another sync
    /// alone would prove nothing.
    pub(super) has_failed_sync: bool,
    pub(super) is_unflushed: bool,
    /// Nothing will read the file after a crash.
    pub(super) is_temporary: bool,
    /// The folders have been synced.
    is_linked: bool,
}

/// The way in which an effect is applied.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// The data may be newer than the effect.
    Replay,
    Direct,
    /// Its pages stay in memory until [`DatabaseFile::write_deferred`]. A crash loses them like any that were not synced.
    Deferred,
}

/// The position of a page, in bytes.
pub(super) fn offset(number: u32) -> u64 {
    u64::from(number) * PAGE_BYTES as u64
}

impl DatabaseFile {
    /// Opens the database `name` of the provider in `root`. A new one is empty. `InvalidData` if it has lost pages.
    pub(super) fn open(root: &Path, name: &str) -> io::Result<Self> {
        let folder = root.join(name);
        make_private_folder(&folder)?;
        let file = open_private(&folder.join(FILE))?;
        let checksums = PageChecksums::of_replica(&folder.join(FILE))?;
        let size = file.metadata()?.len().div_ceil(PAGE_BYTES as u64);
        let is_unflushed = folder.join(UNFLUSHED).try_exists()?;
        let size = u32::try_from(size).map_err(|_| ErrorKind::InvalidData)?;
        let state = State { size, is_unflushed, is_replaying: is_unflushed, ..State::default() };
        let staged = Mutex::new(Staged::open(&folder)?);
        let opened = Self {
            name: name.into(),
            folder,
            file,
            checksums,
            state: state.into(),
            staged,
            syncing: Mutex::default(),
        };
        opened.check_size(&opened.state.read())?;
        Ok(opened)
    }

    /// `InvalidData` if the file is shorter than its checksums.
    pub(super) fn check_size(&self, state: &State) -> io::Result<()> {
        if !state.is_replaying && self.checksums.count()? > u64::from(state.size.max(1)) {
            return Err(ErrorKind::InvalidData.into());
        }
        Ok(())
    }

    /// Reads a page, which consists of zeros beyond the end. Returns whether it matches its checksum.
    pub(super) fn read(&self, state: &State, number: u32, page: &mut Page) -> io::Result<bool> {
        page.fill(0);
        if number >= state.size {
            return Ok(true);
        }
        if let Some(deferred) = state.deferred_page(number) {
            *page = *deferred;
            return Ok(true);
        }
        let is_complete = match self.file.read_exact_at(page, offset(number)) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => false,
            read => read.map(|()| true)?,
        };
        self.checksums.verify(offset(number), page, is_complete && state.is_settled())
    }

    /// Reads a page as it is after all proposed effects. Returns whether it is known to be sound and current.
    pub(super) fn read_proposed(&self, number: u32, page: &mut Page) -> io::Result<bool> {
        let state = self.state.read();
        let is_sound = self.read(&state, number, page)?;
        state.proposed.iter().for_each(|effect| effect.patch(number, page));
        Ok(is_sound && state.streamed == 0)
    }

    /// The piece of a copy at `cursor`, of the size of `count` pages, and the position after it, if there is one.
    pub(super) fn copy(&self, cursor: Cursor, count: u32) -> io::Result<(Bytes, Option<Cursor>)> {
        let pages =
            |first| self.piece(first, count).map(|(effect, next)| (effect, next.map(Cursor::Page)));
        let size = offset(count);
        let staged = self.staged.lock();
        let (transaction, offset) = match (cursor, staged.transaction()) {
            (Cursor::Start, None) => return pages(0),
            (Cursor::Page(first), _) => return pages(first),
            (Cursor::Start, Some(transaction)) => (transaction, 0),
            (Cursor::Staged { transaction, offset }, _) => (transaction, offset),
        };

        let (action, next) = match staged.read(transaction, offset, size)? {
            Some(bytes) if bytes.len() as u64 == size => (
                Action::Write { offset, bytes },
                Cursor::Staged { transaction, offset: offset + size },
            ),
            Some(bytes) => (Action::Write { offset, bytes }, Cursor::Page(0)),
            // It has ended meanwhile. If it was committed, the pages have it.
            None => (Action::Discard, Cursor::Page(0)),
        };
        Ok((Step::encode(&self.name, transaction, &action), Some(next)))
    }

    /// The effect that writes up to `count` pages from `first` on, and the page after them, if there is one.
    pub(super) fn piece(&self, first: u32, count: u32) -> io::Result<(Bytes, Option<u32>)> {
        let state = self.state.read();
        self.check_size(&state)?;
        let (mut effect, mut page) = (Encoder::new(&self.name, state.size), [0; PAGE_BYTES]);
        let end = first.saturating_add(count).min(state.size);
        for number in first..end {
            if !self.read(&state, number, &mut page)? {
                return Err(if state.is_settled() {
                    ErrorKind::InvalidData.into()
                } else {
                    unsettled()
                });
            }
            effect.add(number, None, &page, xxh3_64(&page));
        }
        Ok((effect.finish(), (end < state.size).then_some(end)))
    }

    /// Writes a committed effect. Nothing is written unless it [fits](super::fit).
    pub(super) fn apply(&self, effect: &Effect, mode: Mode) -> io::Result<()> {
        let _meter = self.meter();
        let mut old = self.check_fit(&effect.changes, mode == Mode::Replay)?;

        self.mark_unflushed()?;
        let state = &mut *self.state.write();
        self.change(state, effect, mode, &mut old)?;
        state.is_torn = false;
        state.proposed.pop_front();
        Ok(())
    }

    /// Applies a step of a large transaction. Its commit calls `on_progress` after each bounded piece of work.
    pub(super) fn apply_step(
        &self,
        write: &StoreWrite,
        index: u64,
        step: &Step,
        is_replay: bool,
        on_progress: &dyn Fn(),
    ) -> io::Result<()> {
        let _meter = self.meter();
        self.mark_unflushed()?;
        let mut staged = self.staged.lock();
        let is_staged = staged.transaction() == Some(step.transaction);
        let length = match &step.action {
            Action::Write { offset, bytes } => {
                return staged.write(write, step.transaction, *offset, bytes);
            }
            Action::Discard if is_staged => return staged.discard(write),
            Action::Commit { length, .. } if is_staged || !is_replay => *length,
            // The data should be from after the end of this transaction.
            Action::Commit { samples, .. } => return self.compare_samples(index, samples),
            Action::Discard => return Ok(()),
        };

        // A part that is damaged or does not fit must be found while the database is still whole.
        let verified = staged.each_part(step.transaction, length, |part| {
            self.check_fit(&part.changes, is_replay)?;
            on_progress();
            Ok(())
        });
        self.state.write().has_damaged_transaction =
            verified.as_ref().is_err_and(|error| error.kind() == ErrorKind::InvalidData);
        verified?;

        self.write_deferred()?;
        staged.begin_commit()?;
        let mode = if is_replay { Mode::Replay } else { Mode::Direct };
        let mut unsynced = 0;
        staged.each_part(step.transaction, length, |part| {
            // Views read between the parts, and keep seeing the pages from before.
            self.change(&mut self.state.write(), part, mode, &mut OldPages::default())?;
            unsynced += part.changes.len();
            if unsynced >= SYNC_PAGES {
                self.sync()?;
                unsynced = 0;
            }
            on_progress();
            Ok(())
        })?;

        // The log may have dropped the parts, so only the staged file could complete a torn database.
        self.sync()?;
        staged.discard(write)?;

        let mut state = self.state.write();
        state.is_torn = false;
        state.proposed.pop_front();
        state.streamed = state.streamed.saturating_sub(1);
        Ok(())
    }

    /// Ends a replay. Returns whether the database has all transactions; otherwise, checks find it damaged from now on.
    pub(super) fn finish_replay(&self) -> io::Result<bool> {
        let mut state = self.state.write();
        for number in state.unexplained.clone().into_keys() {
            self.checksums.set(offset(number), std::iter::once(LOST_CHECKSUM))?;
            if number < state.size {
                state.note_written(number, LOST_CHECKSUM);
            }
        }
        let is_complete = state.unexplained.is_empty();
        let was_replaying = std::mem::take(&mut state.is_replaying);
        drop(state);

        if was_replaying {
            self.flush()?;
        }
        Ok(is_complete)
    }

    fn compare_samples(&self, index: u64, samples: &[(u32, u64)]) -> io::Result<()> {
        let mut state = self.state.write();
        state.is_replaying = true;

        let mut page = [0; PAGE_BYTES];
        for &(number, checksum) in samples {
            self.read(&state, number, &mut page)?;
            if xxh3_64(&page) != checksum {
                state.unexplained.insert(number, index);
            }
        }
        Ok(())
    }

    /// Writes a transaction or a part of one, and leaves the file marked as torn.
    fn change(
        &self,
        state: &mut State,
        effect: &Effect,
        mode: Mode,
        old: &mut OldPages,
    ) -> io::Result<()> {
        state.is_replaying |= mode == Mode::Replay;
        state.is_torn = true;
        state.unexplained.retain(|number, _| {
            *number < effect.size
                && effect.changes.binary_search_by_key(number, |change| change.number).is_err()
        });

        self.resize(state, effect.size)?;
        let runs = effect.changes.chunk_by(|one, next| one.number + 1 == next.number);
        runs.flat_map(|run| run.chunks(MAX_RUN_PAGES))
            .try_for_each(|run| self.write(state, run, mode, old))
    }

    pub(super) fn deferred_pages(&self) -> usize {
        self.state.read().deferred.len()
    }

    /// Writes the deferred pages, without a sync. After a failure, readers still get the rest from memory.
    pub(super) fn write_deferred(&self) -> io::Result<()> {
        let _meter = self.meter();
        let mut state = self.state.write();
        while let Some(entry) = state.deferred.first_entry() {
            let at = offset(*entry.key());
            let (page, checksum) = entry.get();
            self.file.write_all_at(page.as_slice(), at)?;
            self.checksums.set(at, std::iter::once(*checksum))?;
            let (number, (_, checksum)) = entry.remove_entry();
            state.note_written(number, checksum);
        }
        Ok(())
    }

    /// Makes the applied effects durable, unless it is [in doubt](Self::is_in_doubt) afterwards.
    pub(super) fn flush(&self) -> io::Result<()> {
        let _meter = self.meter();
        self.staged.lock().flush()?;
        if !self.state.read().is_unflushed && !self.is_in_doubt() {
            return Ok(());
        }
        self.write_deferred()?;
        self.sync()?;
        let mut state = self.state.write();
        if state.is_unflushed && state.is_settled() && !state.has_failed_sync {
            fs::remove_file(self.folder.join(UNFLUSHED))?;
            state.is_unflushed = false;
        }
        Ok(())
    }

    /// Whether a failed sync may have lost writes that only the log can repeat.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.staged.lock().has_failed_sync || self.state.read().has_failed_sync
    }

    /// Charges the writes of this thread to the store.
    fn meter(&self) -> DiskMeter {
        DiskMeter::of_folder(self.folder.parent().unwrap_or(&self.folder))
    }

    /// Makes the written pages and their checksums durable.
    ///
    /// Pages that an earlier failure has lost are no error: they can only be mended while effects go on being applied.
    fn sync(&self) -> io::Result<()> {
        if self.state.read().is_temporary {
            return Ok(());
        }
        let _syncing = self.syncing.lock();
        let lost = self.repeat_writes()?;
        self.note_sync(self.file.sync_data().and_then(|()| self.checksums.sync()))?;

        let mut state = self.state.write();
        state.has_failed_sync = !lost.is_empty();
        state.unsynced = lost;
        if state.has_failed_sync && state.is_settled() {
            note_damage();
        }
        Ok(())
    }

    /// Makes a mended page durable, while effects may be applied.
    pub(super) fn sync_mended(&self) -> io::Result<()> {
        let _syncing = self.syncing.lock();
        self.note_sync(self.file.sync_data())
    }

    fn note_sync(&self, synced: io::Result<()>) -> io::Result<()> {
        synced.inspect_err(|_| self.state.write().has_failed_sync = true)
    }

    /// Writes the pages of a failed sync again. Returns those that differ from their checksums: the kernel has dropped them,
    /// or a replay has yet to reach their state.
    fn repeat_writes(&self) -> io::Result<BTreeMap<u32, u64>> {
        let state = self.state.read();
        let mut lost = BTreeMap::new();
        if !state.has_failed_sync {
            return Ok(lost);
        }

        let mut page = [0; PAGE_BYTES];
        for (&number, &checksum) in &state.unsynced {
            self.file.read_exact_at(&mut page, offset(number))?;
            self.file.write_all_at(&page, offset(number))?;
            self.checksums.set(offset(number), std::iter::once(checksum))?;
            if xxh3_64(&page) != checksum {
                lost.insert(number, checksum);
            }
        }
        Ok(lost)
    }

    /// Creates [`UNFLUSHED`] durably. Readers do not wait for that.
    fn mark_unflushed(&self) -> io::Result<()> {
        let state = self.state.read();
        if state.is_temporary || state.is_unflushed && state.is_linked {
            return Ok(());
        }
        let depth = if state.is_linked { 1 } else { FOLDER_DEPTH };
        drop(state);
        open_private(&self.folder.join(UNFLUSHED))?;
        self.folder
            .ancestors()
            .take(depth)
            .try_for_each(|folder| File::open(folder)?.sync_all())?;
        let mut state = self.state.write();
        (state.is_unflushed, state.is_linked) = (true, true);
        Ok(())
    }

    /// Writes the changes of consecutive pages.
    fn write(
        &self,
        state: &mut State,
        run: &[Change],
        mode: Mode,
        old: &mut OldPages,
    ) -> io::Result<()> {
        let mut pages = vec![[0; PAGE_BYTES]; run.len()];
        for (change, page) in run.iter().zip(&mut pages) {
            if old.take(change.number, page) {
                state.hand_to_views(change.number, page, true);
            } else if !change.is_whole()
                || state.overlays.values().any(|view| view.shares(change.number))
            {
                self.preserve(state, change.number, page)?;
            }
            change.patch(page);
        }

        // A page that stays damaged belongs in the file, where it is found and mended.
        let is_sound = |(change, page): (&Change, &Page)| xxh3_64(page) == change.checksum;
        if mode == Mode::Deferred && run.iter().zip(&pages).all(is_sound) {
            for (change, page) in run.iter().zip(pages) {
                state.deferred.insert(change.number, (Box::new(page), change.checksum));
            }
        } else {
            let at = run.first().map_or(0, |first| offset(first.number));
            self.file.write_all_at(pages.as_flattened(), at)?;
            self.checksums.set(at, run.iter().map(|change| change.checksum))?;
            for change in run {
                state.deferred.remove(&change.number);
                state.note_written(change.number, change.checksum);
            }
        }

        state.overlays.retain(|_, view| {
            run.iter().all(|change| view.share_if_equal(change.number, change.checksum).is_ok())
        });
        Ok(())
    }

    fn resize(&self, state: &mut State, size: u32) -> io::Result<()> {
        if size == state.size && !state.is_replaying {
            return Ok(());
        }
        let shared = state.overlays.values().map(Overlay::size).max().unwrap_or(0);
        let mut page = [0; PAGE_BYTES];
        for number in size..state.size.min(shared) {
            self.preserve(state, number, &mut page)?;
        }
        // A crash may have left checksums beyond the old end.
        self.checksums.truncate(offset(size.min(state.size)))?;
        self.file.set_len(offset(size))?;
        state.deferred.split_off(&size);
        state.unsynced.split_off(&size);
        state.size = size;
        Ok(())
    }

    /// Reads a page that is about to change, and gives it to the views that share it.
    fn preserve(&self, state: &mut State, number: u32, page: &mut Page) -> io::Result<()> {
        let is_sound = self.read(state, number, page)?;
        state.hand_to_views(number, page, is_sound);
        Ok(())
    }
}

impl State {
    /// Whether the file is a database as it was after some transaction.
    pub(super) fn is_settled(&self) -> bool {
        !self.is_replaying && !self.is_torn
    }

    /// The page `number`, if the file lacks its newest content.
    pub(super) fn deferred_page(&self, number: u32) -> Option<&Page> {
        self.deferred.get(&number).map(|(page, _)| &**page)
    }

    fn note_written(&mut self, number: u32, checksum: u64) {
        if !self.is_temporary {
            self.unsynced.insert(number, checksum);
        }
    }

    /// Gives a page that is about to change to the views that share it. One that can't keep it is closed.
    fn hand_to_views(&mut self, number: u32, page: &Page, is_sound: bool) {
        self.overlays
            .retain(|_, view| !view.shares(number) || view.insert(number, page, is_sound).is_ok());
    }
}

/// The error of a reader that can't tell damage from an incomplete replay.
pub(super) fn unsettled() -> io::Error {
    io::Error::other(
        "the replica has not caught up with its log yet: start its node if it is stopped, and try again once its store has a leader",
    )
}
