//! Commits that a power cut takes back, because they were not synced yet.
//!
//! Transactions that share a sync are visible in their database before they are durable. The database holds back each reply
//! to the log until its sync has ended. The log on a node instead waits until its driver reports a write.

use rand::RngExt as _;
use wattle_mesh_core::outbox::OutboxWriter;

use crate::database::Database;
use crate::oracles::Oracle;
use crate::{Mutant, Run};

/// The state of the shop's disk while its database has commits that are not synced.
pub(crate) struct Unsynced {
    durable: Database,
    /// The first message that is not in it.
    first: usize,
}

impl Run {
    /// Lets the next commit of the shop wait for a sync.
    pub(crate) fn defer_sync(&mut self) {
        if self.shares_syncs && self.shop.unsynced.is_none() {
            let durable = self.shop.database.copy();
            self.shop.unsynced = Some(Unsynced { durable, first: self.messages.len() });
        }
    }

    /// Waits for the commits that a statement of the log may have seen.
    pub(crate) fn await_sync(&mut self) {
        if !self.is(Mutant::SendsBeforeSync) {
            self.shop.unsynced = None;
        }
    }

    /// Restarts the leader, with only what its disk has synced.
    pub(crate) fn cut_power(&mut self) {
        if let Some(Unsynced { durable, first }) = self.shop.unsynced.take() {
            self.shop.database.return_to(&durable);
            self.shop.writers = [0, 1].map(|_| OutboxWriter::new(self.rng.random()));
            (first..self.messages.len()).for_each(|number| self.lose(number));
            self.observe();
        }
        self.restart_sender(self.leader);
        self.release_unawaited();
    }

    /// Records that a message has never reached the disk.
    pub(crate) fn lose(&mut self, number: usize) {
        self.note(format!("message {number} is lost before its sync"));
        self.messages[number].is_undone = true;
        self.messages[number].was_never_durable = true;
        self.check_durable(number);
    }

    pub(crate) fn check_durable(&mut self, number: usize) {
        let message = &self.messages[number];
        let was_seen = message.fates.iter().any(|fate| fate.handled_by.is_some());
        self.ensure(!(message.was_never_durable && was_seen), Oracle::Durable, || {
            format!("message {number} is handled, and a power cut has taken it back")
        });
    }
}
