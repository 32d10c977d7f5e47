//! Recovers as much as a replica's own log allows. Everything here blocks.
//!
//! No transaction spans two databases, so each is replayed by itself, and a damaged one does not hold back the others.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use wattle_contracts::provider::SqlRequest;
use wattle_node_storage::state::{IsCancelled, StoreWrite};

use super::effect::Effect;
use super::file::UNFLUSHED;
use super::staged::STAGED;
use super::step::{Action, Step};
use super::{Store, StoreState, malformed};
use crate::sql::files::{CHECKSUMS, FILE};
use crate::sql::sqlite::check;

/// The state of a database after its replay.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Replayed {
    Complete,
    /// It is sound, and lacks a damaged transaction and all later ones.
    Earlier,
    Damaged,
}

impl Store {
    pub(super) fn restage(&self, log: &[(u64, Bytes)]) -> io::Result<()> {
        let write = StoreWrite::begin();
        for step in log.iter().filter_map(|(_, effect)| Step::decode(effect)) {
            let Action::Write { offset, bytes } = &step.action else { continue };
            let database = self.state.lock().databases.get(&step.database).cloned();
            let Some(database) = database else { continue };

            let mut staged = database.staged.lock();
            if staged.transaction() == Some(step.transaction) {
                staged.write(&write, step.transaction, *offset, bytes)?;
            }
        }
        Ok(())
    }

    pub(super) fn salvage(
        self: &Arc<Self>,
        log: Vec<(u64, Bytes)>,
        applied: u64,
        lasting_files: &[String],
    ) -> io::Result<bool> {
        let mut is_complete = true;
        for (name, log) in self.by_database(log)? {
            let folder = self.folder.join(&name);
            let is_behind = log.iter().any(|(index, _)| *index > applied);
            let is_missing = lasting_files.contains(&format!("{name}/{FILE}"))
                && !folder.join(FILE).try_exists()?;
            if is_missing {
                is_complete &= !is_behind;
                continue;
            }
            if !is_behind && !folder.join(UNFLUSHED).try_exists()? {
                continue;
            }

            let original = copy_aside(&folder)?;
            let replayed = match self.replay(&name, log, applied) {
                Err(error) if error.kind() == ErrorKind::InvalidData => Replayed::Damaged,
                replayed => replayed?,
            };
            *self.state.lock() = StoreState::default();

            match replayed {
                Replayed::Complete => fs::remove_dir_all(original)?,
                Replayed::Earlier => {}
                Replayed::Damaged => check::set_aside(&folder)?,
            }
            is_complete &= replayed == Replayed::Complete || !is_behind;
        }
        Ok(is_complete)
    }

    /// Divides `log` among all databases, also those without effects.
    fn by_database(
        &self,
        log: Vec<(u64, Bytes)>,
    ) -> io::Result<BTreeMap<String, Vec<(u64, Bytes)>>> {
        let mut logs = BTreeMap::<String, Vec<_>>::new();
        for entry in fs::read_dir(&self.folder)? {
            let name = entry?.file_name().into_string().unwrap_or_default();
            if SqlRequest::check_name(&name).is_ok() && check::is_database(&self.folder.join(&name))
            {
                logs.insert(name, Vec::new());
            }
        }

        for (index, effect) in log {
            let name = match Step::decode(&effect) {
                Some(step) => step.database,
                None => Effect::decode(effect.clone()).ok_or_else(malformed)?.database,
            };
            SqlRequest::check_name(&name).map_err(|_| malformed())?;
            logs.entry(name).or_default().push((index, effect));
        }
        Ok(logs)
    }

    /// Opens only the database `name`, applies its `log`, and checks it.
    fn replay(
        self: &Arc<Self>,
        name: &str,
        mut log: Vec<(u64, Bytes)>,
        applied: u64,
    ) -> io::Result<Replayed> {
        let mut state = StoreState::new(self.claim()?, true);
        let database = state.database(&self.folder, name)?;
        *self.state.lock() = state;

        self.restage(&log)?;
        log.retain(|(index, _)| *index > applied);
        let mut replayed = Replayed::Complete;
        if let Err(error) = self.apply(log) {
            let is_refused = std::mem::take(&mut database.state.write().has_damaged_transaction);
            if !is_refused {
                return Err(error);
            }
            replayed = Replayed::Earlier;
        }
        // It has a part of a transaction, which no check would notice.
        if database.staged.lock().has_begun_commit()? {
            return Ok(Replayed::Damaged);
        }
        self.caught_up()?;
        database.flush()?;

        let never: IsCancelled = Arc::new(|| false);
        let damage = check::check(name, &database.folder, &never).map_err(io::Error::other)?;
        Ok(if damage.is_empty() { replayed } else { Replayed::Damaged })
    }
}

/// Copies the files of the database in `folder` durably, and returns their place.
fn copy_aside(folder: &Path) -> io::Result<PathBuf> {
    let place = check::place_aside(folder)?;
    let copy = || -> io::Result<()> {
        for from in [FILE, CHECKSUMS, STAGED].map(|file| folder.join(file)) {
            if from.try_exists()? {
                let to = place.join(from.file_name().unwrap_or_default());
                fs::copy(&from, &to)?;
                File::open(to)?.sync_all()?;
            }
        }
        place.ancestors().take(3).try_for_each(|folder| File::open(folder)?.sync_all())
    };

    // An incomplete copy would keep the disk full.
    copy().inspect_err(|_| _ = fs::remove_dir_all(&place))?;
    Ok(place)
}
