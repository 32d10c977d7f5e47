//! Saves the times of the last contacts, so that they survive a restart.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::membership::contacts::Contacts;
use wattle_mesh_core::time::Time;

use super::Driver;
use crate::BackgroundFile;

/// Minimum interval between two writes.
const WRITE_INTERVAL: Duration = Duration::from_secs(5);

/// `contacts` in the node's data folder.
#[derive(Debug)]
pub(super) struct ContactsFile {
    file: Option<BackgroundFile>,
    /// The value of [`Contacts::changes`] at the last write.
    changes: u64,
    next_write: Time,
}

impl ContactsFile {
    pub(super) fn new(data: Option<&Path>) -> Self {
        let file = data.map(|data| BackgroundFile::new(data.join("contacts")));
        Self { file, changes: 0, next_write: Time::ZERO }
    }

    /// Blocks until the saved times are written.
    pub(super) fn flush(&self) {
        self.file.iter().for_each(BackgroundFile::flush);
    }

    /// Loads the saved times. Without them, the summaries of the cells give estimates.
    pub(super) fn read(&self) -> Contacts {
        match self.file.as_ref().map(|file| fs::read_to_string(file.path())) {
            Some(Ok(text)) => Contacts::from_text(&text),
            Some(Err(error)) if error.kind() != ErrorKind::NotFound => {
                tracing::warn!(%error, "failed to load the times of the last contacts");
                Contacts::default()
            }
            _ => Contacts::default(),
        }
    }
}

impl Driver {
    /// Saves the contacts if they have changed.
    pub(super) fn update_contacts(&mut self, now: Time) {
        let (file, changes) = (&mut self.contacts_file, self.machine.contacts().changes());
        if file.changes != changes && now >= file.next_write {
            (file.changes, file.next_write) = (changes, now.plus(WRITE_INTERVAL));
            self.save_contacts(None);
        }
    }

    /// Saves the contacts. If this node is stopping, those with live nodes end at `stopped`.
    pub(super) fn save_contacts(&self, stopped: Option<UnixMillis>) {
        let Some(file) = &self.contacts_file.file else { return };
        let keep = |node| node != self.node && !self.registry.is_revoked(node);
        file.save(self.machine.contacts().to_text(stopped, keep));
    }
}
