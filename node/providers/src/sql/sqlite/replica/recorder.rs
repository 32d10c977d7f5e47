//! Turns the transactions in the write-ahead log of a leader's view into effects, and proposes them.
//!
//! It runs after each piece of work, so that a reply knows the proposals that it has to wait for, and before each
//! checkpoint, after which SQLite may reuse the log. Any thread records the commits of all threads, in their order.
//!
//! The formats: <https://sqlite.org/walformat.html>.

use std::cmp::Reverse;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use super::effect::{Effect, Encoder, Page};
use super::file::offset;
use super::lead::Lead;
use super::log_start::LogStart;
use super::stream::Stream;
use super::view::{View, closed};
use crate::sql::sqlite::checksums::PAGE_BYTES;
use crate::sql::sqlite::log::{FRAME_BYTES, FRAME_HEADER_BYTES, LOG_HEADER_BYTES};

/// The attempts to read the header of the log's index while a writer is between its copies, and the pause after each.
const INDEX_ATTEMPTS: usize = 100_000;
const INDEX_PAUSE: Duration = Duration::from_micros(50);

/// The further copies of a streamed transaction on the leader's disk: staged, in the view, and in the database.
const COPIES: u64 = 3;

/// The part of a streamed transaction for which the replicated log needs room too, in bytes.
const LOGGED_BYTES: u64 = 128 << 20;

/// The size of the changes from which a transaction may count as a rewrite of its store, in pages.
const MIN_REWRITE_PAGES: usize = (32 << 20) / PAGE_BYTES;

/// A large transaction checks the free space after this many frames.
const FRAMES_PER_CHECK: u64 = 16;

pub(super) struct Recorder {
    lead: Arc<Lead>,
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    /// The first page has been recorded. SQLite writes it without the log when it sets up a database.
    has_begun: bool,
    /// The number of frames that have been recorded since the log started over.
    frames: u32,
    /// SQLite has written to the log, so its index must exist.
    has_log: bool,
}

impl Recorder {
    pub(super) fn new(lead: Arc<Lead>) -> Self {
        Self { lead, progress: Mutex::default() }
    }

    pub(super) fn record(&self, view: &View) -> io::Result<()> {
        let mut progress = self.progress.lock();
        let size = view.size()?;
        if !progress.has_begun {
            let size = (size / offset(1)) as u32;
            self.propose(view, size, vec![(0, 0)], |_, page| view.read(0, page))?;
            progress.has_begun = true;
        }
        let committed = committed_frames(view);
        // SQLite goes on writing deleted files. Finding no commit here would acknowledge one that no replica has.
        view.check_in_place()?;
        let committed = match committed {
            Err(error) if error.kind() == ErrorKind::NotFound && !progress.has_log => 0,
            committed => committed?,
        };
        if committed <= progress.frames {
            return Ok(());
        }
        let has_spilled = !LogStart::has(frame_offset(committed - 1));
        let file = has_spilled.then(|| File::open(view.side_file("-wal"))).transpose()?;
        let read_log = |at, buffer: &mut [u8]| match &file {
            Some(file) if !LogStart::has(at) => file.read_exact_at(buffer, at),
            _ => view.log.read(at, buffer),
        };
        let mut pages = Vec::new();
        for frame in progress.frames..committed {
            let (at, mut header) = (frame_offset(frame), [[0; 4]; 2]);
            read_log(at, header.as_flattened_mut())?;
            let [page, size_after_commit] = header.map(u32::from_be_bytes);
            pages.push((page.wrapping_sub(1), frame));
            if size_after_commit != 0 {
                let read = |frame, page: &mut Page| {
                    read_log(frame_offset(frame) + FRAME_HEADER_BYTES as u64, page)
                };
                self.propose(view, size_after_commit, std::mem::take(&mut pages), read)?;
                progress.frames = frame + 1;
            }
        }
        Ok(())
    }

    /// Observes a write to the log at `at`, and refuses a transaction that could not be proposed or applied.
    pub(super) fn admit(&self, view: &View, at: u64) -> io::Result<()> {
        if at == 0 {
            let mut progress = self.progress.lock();
            progress.frames = 0;
            progress.has_log = true;
        }

        // The previous transaction may not be recorded yet.
        self.check_size(view, at)
            .or_else(|_| view.record().and_then(|()| self.check_size(view, at)))
    }

    /// Checks the frames up to `at` that are not recorded.
    fn check_size(&self, view: &View, at: u64) -> io::Result<()> {
        let limits = self.lead.limits;
        let bytes = at.saturating_sub(frame_offset(self.progress.lock().frames));
        let streams = || self.lead.tenure.all_read_0_4();
        if bytes >= u64::from(limits.max_pages) * FRAME_BYTES as u64 && !streams() {
            return Err(ErrorKind::FileTooLarge.into());
        }

        // After its commit, a transaction that does not fit would block the log, and with it every deletion.
        let needed = COPIES * bytes + bytes.min(LOGGED_BYTES);
        if bytes >= limits.first_part_bytes as u64
            && bytes.is_multiple_of(FRAMES_PER_CHECK * FRAME_BYTES as u64)
            && (limits.room)(&view.database.folder).is_some_and(|room| room < needed)
            && streams()
        {
            return Err(ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    /// Proposes a transaction. `read` gets each of its `pages` from the last frame that is given for it.
    fn propose(
        &self,
        view: &View,
        size: u32,
        mut pages: Vec<(u32, u32)>,
        read: impl Fn(u32, &mut Page) -> io::Result<()>,
    ) -> io::Result<()> {
        pages.sort_unstable_by_key(|&(number, frame)| (number, Reverse(frame)));
        pages.dedup_by_key(|(number, _)| *number);
        pages.retain(|(number, _)| *number < size);

        let limits = self.lead.limits;
        let may_stream =
            pages.len() > limits.first_part_bytes / PAGE_BYTES && self.lead.tenure.all_read_0_4();
        if !may_stream && pages.len() > limits.max_pages as usize {
            return Err(io::Error::other(
                "the transaction is too large for a replica that is not known to run Wattle 0.4",
            ));
        }

        let mut stream: Option<Stream<'_>> = None;
        let mut streamed_bytes = 0;
        let mut part_bytes = if pages.len() < MIN_REWRITE_PAGES {
            limits.first_part_bytes
        } else {
            limits.part_bytes
        };
        let database = &view.database;
        let mut encoder = Encoder::new(&database.name, size);
        let (mut old, mut new) = ([0; PAGE_BYTES], [0; PAGE_BYTES]);
        for (done, &(number, frame)) in pages.iter().enumerate() {
            if may_stream && encoder.bytes() >= part_bytes {
                streamed_bytes += encoder.bytes();
                // Written pages may be nearly unchanged, so the rest is estimated from those so far.
                let changed_pages = streamed_bytes / done.max(1) * pages.len() / PAGE_BYTES;
                if changed_pages >= MIN_REWRITE_PAGES
                    && changed_pages >= self.lead.stored_pages() / 2
                {
                    self.lead.tenure.note_rewrite();
                }

                let part = std::mem::replace(&mut encoder, Encoder::new(&database.name, size));
                stream.get_or_insert_with(|| Stream::new(&self.lead, view)).add(&part.finish())?;
                part_bytes = limits.part_bytes;
            }

            read(frame, &mut new)?;
            let is_sound = database.read_proposed(number, &mut old)?;
            encoder.add(number, is_sound.then_some(&old), &new, xxh3_64(&new));
        }
        let bytes = encoder.finish();
        if let Some(mut stream) = stream {
            stream.add(&bytes)?;
            return stream.commit(size);
        }

        let effect = Effect::decode(bytes.clone()).ok_or(ErrorKind::InvalidInput)?;
        let mut state = database.state.write();
        if !state.overlays.contains_key(&view.id) {
            return Err(closed());
        }
        if !effect.changes.is_empty()
            || size != state.proposed.back().map_or(state.size, |last| last.size)
        {
            state.proposed.push_back(effect);
            self.lead.propose(bytes);
        }
        Ok(())
    }
}

fn frame_offset(frame: u32) -> u64 {
    LOG_HEADER_BYTES as u64 + u64::from(frame) * FRAME_BYTES as u64
}

/// The number of frames that readers see, from the header of the log's index.
fn committed_frames(view: &View) -> io::Result<u32> {
    for _ in 0..INDEX_ATTEMPTS {
        // Under the lock, so that no new connection gets an index that only this keeps alive.
        let frames = view.index.lock().upgrade().ok_or(ErrorKind::NotFound)?.committed_frames();
        if let Some(frames) = frames {
            return Ok(frames);
        }
        std::thread::sleep(INDEX_PAUSE);
    }
    Err(ErrorKind::TimedOut.into())
}
