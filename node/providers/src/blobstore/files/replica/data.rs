//! Applies effects to the files. Everything here may block.
//!
//! A file is synced before it gets its name, so that a crash leaves no damaged object. The folders are synced by
//! [`Data::flush`]; until then, the log has their changes.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::thread;

use bytes::Bytes;
use tempfile::TempPath;
use wattle_node_local::data_dir::make_private_folder;
use wattle_node_storage::state::{PLAIN_FILES, Reserve, note_damage};

use super::effect::{Change, Part};
use super::staging::{OF_COPY, STAGED, Staging};
use super::syncs::Syncs;
use crate::blobstore::files::container::{self, Container, shards};
use crate::blobstore::files::draft::{Draft, delete_abandoned, publish};
use crate::blobstore::files::{DRAFTS, check_room, names_in};
use crate::error::BackendError;

/// The number of small objects that are synced at the same time, so that the file system commits them together.
const PARALLEL_SYNCS: usize = 16;

/// The files of one replica.
pub(super) struct Data {
    root: PathBuf,
    drafts: PathBuf,
    reserve: Reserve,
    staging: Staging,
    /// The folders that have changed since the last flush.
    unsynced: BTreeSet<PathBuf>,
    /// Whether a copy may have left a staged file, of an object that changed while it was read.
    was_copied: bool,
    /// Whether effects may be older than the files.
    is_replaying: bool,
    /// Whether an object was marked as lost, and no check was requested yet.
    has_loss: bool,
    pub(super) syncs: Syncs,
}

impl Data {
    pub(super) fn new(root: &Path) -> Self {
        Self {
            root: root.to_owned(),
            drafts: root.join(DRAFTS),
            reserve: Reserve::of(root),
            staging: Staging::new(root),
            unsynced: BTreeSet::new(),
            was_copied: true,
            is_replaying: true,
            has_loss: false,
            syncs: Syncs::default(),
        }
    }

    pub(super) fn open(&mut self, is_new: bool) -> Result<(), BackendError> {
        let mut open = || -> io::Result<()> {
            delete_abandoned(&self.drafts, names_in(&self.drafts)?);
            if is_new {
                self.staging.discard(|_| true)?;
                // The embedded backend does not sync deletions.
                for name in names_in(&self.root)? {
                    let folder = self.root.join(name);
                    if folder.is_dir() {
                        self.touch_container(&folder)?;
                    }
                }
            }
            Ok(())
        };
        open().map_err(|error| self.failed("open", &error))?;
        self.flush()
    }

    /// Creates the folder, and returns whether an earlier leader has left transfers unfinished.
    pub(super) fn prepare_to_lead(&self) -> Result<bool, BackendError> {
        let transfers = make_private_folder(&self.root).and_then(|()| self.staging.transfers());
        Ok(!transfers.map_err(|error| self.failed("open", &error))?.is_empty())
    }

    /// Applies `effects`, and calls `applied` with the index of each that is done.
    pub(super) fn apply(
        &mut self,
        effects: &[(u64, Bytes)],
        applied: &mut dyn FnMut(u64),
    ) -> Result<(), BackendError> {
        let mut steps = Vec::new();
        for (index, effect) in effects {
            let changes = Change::decode_all(effect.clone()).map_err(|error| {
                BackendError::Protocol(format!("a change of blobs is invalid: {error}").into())
            })?;
            if *index == 0 {
                // Only a copy can be refused: the log may hold the deletions that make room.
                make_private_folder(&self.root).map_err(|error| self.failed("open", &error))?;
                check_room(&self.reserve, effect.len() as u64)?;
                self.was_copied = true;
            } else if self.was_copied {
                steps.push(Step::EndCopy);
            }
            steps.extend(changes.into_iter().map(Step::Change));
            steps.push(Step::Done(*index));
        }
        for steps in steps.chunks(2 * PARALLEL_SYNCS) {
            let drafts = self.draft_all(steps).map_err(|error| self.failed("write", &error))?;
            for (step, draft) in steps.iter().zip(drafts) {
                match step {
                    Step::Change(change) => self.change(change, draft)?,
                    Step::EndCopy => self.end_copy()?,
                    Step::Done(index) => applied(*index),
                }
            }
        }
        Ok(())
    }

    pub(super) fn caught_up(&mut self) {
        self.is_replaying = false;
        self.report_loss();
    }

    pub(super) fn flush(&mut self) -> Result<(), BackendError> {
        let mut sync = || -> io::Result<()> {
            self.staging.sync(&mut self.syncs)?;
            for folder in &self.unsynced {
                match File::open(folder) {
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    opened => self.syncs.check(folder, opened?.sync_all())?,
                }
            }
            Ok(())
        };
        sync().map_err(|error| self.failed("sync", &error))?;
        self.unsynced.clear();
        Ok(())
    }

    pub(super) fn clear(&mut self) -> Result<(), BackendError> {
        self.staging = Staging::new(&self.root);
        self.is_replaying = true;
        self.syncs = Syncs::default();
        for name in names_in(&self.root).map_err(|error| self.failed("delete", &error))? {
            if name != DRAFTS {
                Container::at(&self.root, &name.to_string_lossy()).remove()?;
            }
        }
        // These stay while a backup keeps files there.
        _ = fs::remove_dir(&self.drafts).and_then(|()| fs::remove_dir(&self.root));
        self.touch(&self.drafts.clone());
        self.flush()
    }

    /// Writes and syncs a draft for each of `steps` that has a whole file.
    fn draft_all(&self, steps: &[Step]) -> io::Result<Vec<Option<TempPath>>> {
        let mut files = Vec::new();
        let mut write = |step: &Step| -> io::Result<Option<TempPath>> {
            let (header, data) = match step {
                Step::Change(Change::Create(_, header)) => (header, [].as_slice()),
                Step::Change(Change::Write(Part {
                    header,
                    data,
                    offset: 0,
                    container: Some(_),
                    ..
                })) => (header, data.as_ref()),
                _ => return Ok(None),
            };
            let (mut file, mut draft) = Draft::new(&self.drafts, header, PathBuf::new())?;
            file.write_all(data)?;
            draft.hash(data);
            let path = draft.finish(&file)?;
            files.push(file);
            Ok(Some(path))
        };
        let drafts = steps.iter().map(&mut write).collect::<io::Result<Vec<_>>>()?;
        let Some((first, others)) = files.split_first() else { return Ok(drafts) };
        thread::scope(|scope| {
            let mut syncs = Vec::new();
            for file in others {
                syncs.push(thread::Builder::new().spawn_scoped(scope, move || file.sync_all())?);
            }
            first.sync_all()?;
            syncs
                .into_iter()
                .try_for_each(|sync| sync.join().unwrap_or_else(|_| Err(ErrorKind::Other.into())))
        })?;
        Ok(drafts)
    }

    /// Makes one change. In a replay, its container may be missing: a later change deletes it then.
    fn change(&mut self, change: &Change, draft: Option<TempPath>) -> Result<(), BackendError> {
        let done = match change {
            Change::Create(container, _) => {
                let folder = self.root.join(container);
                let target = folder.join(PLAIN_FILES);
                self.touch(&target);
                make_private_folder(&folder).and_then(|()| {
                    draft.map_or(Ok(()), |draft| publish(&draft, &target, &self.drafts))
                })
            }
            Change::Remove(container) => {
                self.touch(&self.root.join(container));
                return Container::at(&self.root, container).remove();
            }
            Change::Clear(container) => match Container::at(&self.root, container).clear() {
                Ok(()) | Err(BackendError::NotFound(_)) => {
                    self.touch_container(&self.root.join(container))
                }
                Err(error) => return Err(error),
            },
            Change::Delete(container, object) => {
                let path = Container::at(&self.root, container).path(object);
                self.touch(&path);
                container::delete(&path, &self.drafts)
            }
            Change::Write(part) => self.write(part, draft),
            Change::Discard(only) => {
                self.touch_staged();
                self.staging.discard(|transfer| only.is_none_or(|only| only == transfer))
            }
        };
        done.map_err(|error| self.failed("write", &error))
    }

    fn write(&mut self, part: &Part, draft: Option<TempPath>) -> io::Result<()> {
        let mut complete = match &draft {
            Some(draft) => Some(draft.to_path_buf()),
            None => {
                self.touch_staged();
                self.staging.write(part, &mut self.syncs)?
            }
        };
        let Some(container) = &part.container else { return Ok(()) };
        let container = Container::at(&self.root, container);
        let target = container.path(&part.header.name);
        self.touch(&target);
        if complete.is_none() && lacks(&target, part)? {
            complete = Some(self.staging.write_lost(part)?);
            self.has_loss = true;
        }
        if let (Some(file), Some(shard), Ok(())) =
            (complete, target.parent(), container.check_exists())
        {
            fs::create_dir_all(shard)?;
            publish(&file, &target, &self.drafts)?;
        }
        if draft.is_some() {
            return Ok(());
        }
        // The log may no longer have the first parts, so the new name must not get lost.
        self.sync_path(&target)?;
        self.report_loss();
        self.staging.delete(part.transfer)
    }

    /// Requests a check, which names and repairs lost objects. A replay may still replace them.
    fn report_loss(&mut self) {
        if !self.is_replaying && std::mem::take(&mut self.has_loss) {
            note_damage();
        }
    }

    /// Syncs the folders from the root to `file`.
    fn sync_path(&mut self, file: &Path) -> io::Result<()> {
        let folders = file.ancestors().skip(1).take_while(|folder| folder.starts_with(&self.root));
        folders
            .filter(|folder| folder.exists())
            .try_for_each(|folder| self.syncs.check(folder, File::open(folder)?.sync_all()))
    }

    fn end_copy(&mut self) -> Result<(), BackendError> {
        if self.was_copied {
            let discarded = self.staging.discard(|transfer| transfer & OF_COPY != 0);
            discarded.map_err(|error| self.failed("write", &error))?;
            self.was_copied = false;
        }
        Ok(())
    }

    /// Has the next flush sync the folders on the way to `path`, from that of all providers.
    fn touch(&mut self, path: &Path) {
        let top = self.root.ancestors().nth(2).unwrap_or(&self.root);
        for folder in path.ancestors().skip(1).take_while(|folder| folder.starts_with(top)) {
            if !self.unsynced.insert(folder.to_owned()) {
                break;
            }
        }
    }

    fn touch_staged(&mut self) {
        self.touch(&self.root.join(STAGED).join(PLAIN_FILES));
    }

    fn touch_container(&mut self, folder: &Path) -> io::Result<()> {
        self.touch(&folder.join(PLAIN_FILES));
        self.unsynced.extend(shards(folder)?.iter().map(|shard| folder.join(shard)));
        Ok(())
    }

    fn failed(&self, what: &str, error: &io::Error) -> BackendError {
        container::failed(what, &self.root.to_string_lossy(), error)
    }
}

/// A step of applying effects.
enum Step {
    /// The log continues, so any copy is complete.
    EndCopy,
    Change(Change),
    /// The effect with this index is applied.
    Done(u64),
}

/// Whether the object at `path` is missing, or is not the one that ends with `last`. A damaged one may yet be mended.
fn lacks(path: &Path, last: &Part) -> io::Result<bool> {
    let differs = container::open_object(path).and_then(|mut object| {
        let end = last.offset.saturating_add(last.data.len() as u64);
        Ok(object.header != last.header
            || object.size != end
            || object.read(last.offset, end)? != last.data)
    });
    match differs {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(true),
        Err(error) if error.kind() == ErrorKind::InvalidData => Ok(false),
        differs => differs,
    }
}
