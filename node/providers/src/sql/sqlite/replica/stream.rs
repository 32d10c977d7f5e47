//! Proposes a large transaction in parts, which the replicas [stage](super::staged) until its commit.

use std::io;

use bytes::Bytes;

use super::effect::Effect;
use super::lead::Lead;
use super::staged::Staged;
use super::step::{Action, Step};
use super::view::{View, closed};

/// The commit has the checksum of one in this many changed pages.
const PAGES_PER_SAMPLE: usize = 64;

/// A transaction that is being proposed. Dropping it before its commit discards its parts.
pub(super) struct Stream<'a> {
    lead: &'a Lead,
    view: &'a View,
    transaction: u64,
    /// The number of bytes that wait for the commit.
    length: u64,
    samples: Vec<(u32, u64)>,
}

impl<'a> Stream<'a> {
    pub(super) fn new(lead: &'a Lead, view: &'a View) -> Self {
        Self { lead, view, transaction: rand::random(), length: 0, samples: Vec::new() }
    }

    /// Proposes `effect` as the next part. Blocks while too many earlier ones are not applied.
    pub(super) fn add(&mut self, effect: &Bytes) -> io::Result<()> {
        let part = Effect::decode(effect.clone()).ok_or(io::ErrorKind::InvalidInput)?;
        let sampled = part.changes.iter().step_by(PAGES_PER_SAMPLE);
        self.samples.extend(sampled.map(|change| (change.number, change.checksum)));

        self.lead.wait_for_window(self.view)?;
        let bytes = Staged::encode_part(effect);
        let end = self.length + bytes.len() as u64;

        // Locked, so that no part follows a proposal of the view that replaces this one.
        let state = self.view.database.state.read();
        if !state.overlays.contains_key(&self.view.id) {
            return Err(closed());
        }
        self.lead.note_part_proposed();
        self.propose(&Action::Write { offset: self.length, bytes });
        self.length = end;
        Ok(())
    }

    /// Proposes the commit, after which the database has `size` pages.
    pub(super) fn commit(mut self, size: u32) -> io::Result<()> {
        let view = self.view;
        let mut state = view.database.state.write();
        if !state.overlays.contains_key(&view.id) {
            return Err(closed());
        }

        let database = view.database.name.clone();
        state.proposed.push_back(Effect { database, size, changes: Vec::new() });
        state.streamed += 1;
        let length = std::mem::take(&mut self.length);
        let samples = std::mem::take(&mut self.samples);
        self.propose(&Action::Commit { length, samples });
        Ok(())
    }

    fn propose(&self, action: &Action) {
        self.lead.propose(Step::encode(&self.view.database.name, self.transaction, action));
    }
}

impl Drop for Stream<'_> {
    fn drop(&mut self) {
        if self.length > 0 {
            self.propose(&Action::Discard);
        }
    }
}
