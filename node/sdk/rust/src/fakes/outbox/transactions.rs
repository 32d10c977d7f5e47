//! Makes the outbox follow the transactions and savepoints of its database.

use super::{Draft, Outbox, Tables};
use crate::fakes::State;

impl Outbox {
    /// Returns the id of the new transaction.
    pub(crate) fn begin(&mut self, database: &str) -> u64 {
        let id = self.drafts.last().map_or(0, |newest| newest.id + 1);
        let tables = Some(self.committed.get(database).cloned().unwrap_or_default());
        self.drafts.push(Draft { id, database: database.into(), tables, savepoints: Vec::new() });
        id
    }

    /// Rolls back a transaction that stays open.
    pub(crate) fn fail(&mut self, id: u64) {
        if let Some(draft) = self.draft(id) {
            draft.tables = None;
        }
    }

    pub(crate) fn save(&mut self, id: u64, name: &str) {
        if let Some(Draft { tables: Some(tables), savepoints, .. }) = self.draft(id) {
            savepoints.push((name.into(), tables.clone()));
        }
    }

    pub(crate) fn roll_back_to(&mut self, id: u64, name: &str) {
        if let Some(draft) = self.draft(id)
            && let Some(saved) = draft.remove_savepoint(name)
        {
            draft.tables = Some(saved.clone());
            draft.savepoints.push((name.into(), saved));
        }
    }

    /// Returns whether it was the transaction's first savepoint.
    pub(crate) fn release(&mut self, id: u64, name: &str) -> bool {
        self.draft(id).is_some_and(|draft| {
            draft.remove_savepoint(name).is_some() && draft.savepoints.is_empty()
        })
    }

    fn draft(&mut self, id: u64) -> Option<&mut Draft> {
        self.drafts.iter_mut().find(|draft| draft.id == id)
    }
}

impl Draft {
    /// Removes the newest savepoint of this name and all later ones.
    fn remove_savepoint(&mut self, name: &str) -> Option<Tables> {
        let is_named = |(saved, _): &(String, Tables)| saved.eq_ignore_ascii_case(name);
        let position = self.savepoints.iter().rposition(is_named)?;
        self.savepoints.drain(position..).next().map(|(_, tables)| tables)
    }
}

impl State {
    /// Ends a transaction, which commits unless it has failed.
    pub(crate) fn end_draft(&mut self, id: u64) {
        let ended = self.outbox.drafts.extract_if(.., |draft| draft.id == id).next();
        if let Some(Draft { database, tables: Some(tables), .. }) = ended {
            self.outbox.committed.insert(database, tables);
        }
        self.catch_up();
    }
}
