//! Follows a database from one store into another, as when a backup is restored under another name or at another site.
//!
//! A hardened inbox has an id without an owner under the store that has sent it. So the database names its store, and a log that
//! finds another name than its own *inherits* the ids that the database had there. It writes that before it
//! reads any row.
//!
//! A restore adds what the log can't know: the source, whose log may not have written its name yet, and the last row of the
//! backup, since an app may add more before the log runs.

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::id::ComponentId;
use wattle_contracts::message::{MessageId, OutboxTag};
use wattle_contracts::provider::{SqlStatement, SqlValue};

use super::position::Position;
use super::stored_state::{stored, text};
use super::{Log, create_log_tables, versions};
use crate::desired_state::DesiredState;
use crate::outbox::transactional::create_table;

/// The stored value with the tag of the database's store.
const STORE: &str = "store";

/// The stored value with the tag of the store whose backup was restored. It counts only together with [`RESTORED`].
const SOURCE: &str = "source";

/// The stored value with the position of the last restored row. It is empty once the log has seen it.
const RESTORED: &str = "restored";

/// The stored value with the [`InheritedIds`](wattle_contracts::message::InheritedIds).
const INHERITED: &str = "inherited";

/// The statements for a database with an outbox, before its backup from `source` is restored into another store. They
/// have no parameters.
pub fn mark_restored_outbox(source: OutboxTag) -> Vec<SqlStatement> {
    let source = text(&source);
    let name = format!("INSERT OR IGNORE INTO wattle_outbox_state VALUES ('{STORE}', '{source}')");
    let last_row = format!(
        "INSERT OR REPLACE INTO wattle_outbox_state VALUES ('{SOURCE}', '{source}'), ('{RESTORED}', max(\
           (SELECT coalesce(max(position), 0) FROM wattle_outbox), \
           (SELECT coalesce(max(position), 0) FROM wattle_outbox_retained)))"
    );

    let marks = [name, last_row].map(|it| SqlStatement::change(&it, Vec::new()));
    create_log_tables().chain([create_table()]).chain(marks).collect()
}

/// The query that has a row if the database names its store. It needs the table `wattle_outbox_state`.
pub fn store_name_query() -> String {
    format!("SELECT 1 FROM wattle_outbox_state WHERE name = '{STORE}'")
}

/// The query for the last sequence that each writer had in the former store. It reads no rows if that is the `present` one.
pub(super) fn last_ids_query(present: Option<OutboxTag>) -> SqlStatement {
    let value =
        |name| format!("(SELECT nullif(value, '') FROM wattle_outbox_state WHERE name = '{name}')");
    // As a condition in `WHERE`, SQLite would test this for each row.
    let has_moved = format!("{} <> $1 OR {} NOT NULL", value(STORE), value(RESTORED));
    // A scheduled message gets its position only when it is due.
    let is_old = format!(
        "(position <= coalesce({} + 0, position) OR writer GLOB 'later-*')",
        value(RESTORED)
    );

    SqlStatement {
        text: format!(
            "SELECT writer, max(sequence) FROM (\
               SELECT writer, sequence FROM wattle_outbox WHERE {is_old} UNION ALL \
               SELECT writer, sequence FROM wattle_outbox_retained WHERE {is_old} UNION ALL \
               SELECT writer, sequence FROM wattle_outbox_later) \
             WHERE typeof(sequence) = 'integer' GROUP BY writer LIMIT CASE WHEN {has_moved} THEN -1 ELSE 0 END"
        ),
        parameters: vec![present.map_or(SqlValue::Null, |it| SqlValue::Text(text(&it)))],
        returns_rows: true,
    }
}

/// The tag of this node's instance of `store`.
pub(super) fn outbox_tag(desired: &DesiredState, store: &ComponentId) -> Option<OutboxTag> {
    let spec = versions(desired, &store.app).find_map(|app| app.providers.get(&store.name))?;
    let site = match &spec.per {
        Some(label) => desired.labels().get(label)?.as_str(),
        None => "",
    };
    Some(OutboxTag::new(&store.to_string(), site))
}

impl Log {
    /// Loads the inherited ids. If the database names another store, the `last` ids of its writers become inherited too.
    pub(super) fn inherit(&mut self, values: &BTreeMap<String, String>, mut last: Vec<MessageId>) {
        self.inherited = stored(values, INHERITED).unwrap_or_default();
        let named: Option<OutboxTag> = stored(values, STORE);
        self.is_named = named == self.outbox;
        let is_restored = values.get(RESTORED).is_some_and(|it| !it.is_empty());
        if named.is_none() || self.outbox.is_none() || (self.is_named && !is_restored) {
            return;
        }

        // The log still asks for some messages that it has deleted.
        let queues = values.keys().filter(|name| name.contains('/'));
        for position in queues.filter_map(|name| stored::<Position>(values, name)) {
            last.extend(position.ids());
        }
        let source = stored::<OutboxTag>(values, SOURCE).filter(|_| is_restored);
        for former in named.into_iter().chain(source).filter(|it| Some(*it) != self.outbox) {
            self.inherited.add(former, last.iter().copied());
        }

        self.changes.values.insert(INHERITED.into(), text(&self.inherited));
        self.changes.values.insert(RESTORED.into(), String::new());
        self.write_within(Duration::ZERO);
    }

    /// Adds the tag of its store to the changes, unless the database has it.
    pub(super) fn name_store(&mut self) {
        if let Some(outbox) = self.outbox.filter(|_| !self.is_named) {
            self.changes.values.insert(STORE.into(), text(&outbox));
            self.is_named = true;
        }
    }
}
