//! The statements that record a message in its subscriber's inbox.
//!
//! `wattle_inbox` is the released table: it has the messages from the publisher's floor on, and a node of 0.3 takes every
//! lower one for a duplicate. That can't tell a handled message from one that a restore has taken back. So a trigger also
//! adds each message to `wattle_inbox_position`, which has the handled sequences exactly, as runs. The trigger is a part of the
//! database, and so covers the messages that a node of 0.3 records.
//!
//! The run that begins at -1 covers all sequences that the publisher can't send again.
//!
//! `wattle_inbox_groups` has each group that has recorded a message, with the groups that were declared beside it. A removed
//! group that was never beside a present one is its former name, unless that one's component then had another group that is
//! gone too. A sender can't always tell that, since it may have been restored.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;

use super::OutboxTag;
use crate::call::CallError;
use crate::provider::{SqlStatement, SqlValue};

const IS_INSTALLED: &str = "SELECT 1 FROM sqlite_schema WHERE name = 'wattle_inbox_recorded'";

const INSTALL: [&str; 6] = [
    // The second key finds the highest floor.
    "CREATE TABLE IF NOT EXISTS wattle_inbox (stream text NOT NULL, \
     sequence integer NOT NULL, floor integer NOT NULL, PRIMARY KEY (stream, sequence), \
     UNIQUE (stream, floor, sequence)) WITHOUT ROWID",
    "CREATE TABLE IF NOT EXISTS wattle_inbox_position (stream text NOT NULL, \
     first integer NOT NULL, last integer NOT NULL, PRIMARY KEY (stream, first)) WITHOUT ROWID",
    "CREATE TABLE IF NOT EXISTS wattle_inbox_groups (name text NOT NULL, beside text NOT NULL, \
     component text NOT NULL, PRIMARY KEY (name, beside, component)) WITHOUT ROWID",
    "DELETE FROM wattle_inbox_position",
    "INSERT INTO wattle_inbox_position SELECT stream, -1, max(floor) - 1 FROM wattle_inbox GROUP BY stream \
     UNION ALL SELECT stream, sequence, sequence FROM wattle_inbox",
    // The new run takes the place of the one that ends before it, and swallows the one that begins after it.
    "CREATE TRIGGER wattle_inbox_recorded AFTER INSERT ON wattle_inbox BEGIN \
     INSERT INTO wattle_inbox_position VALUES (new.stream, \
       coalesce((SELECT first FROM (SELECT first, last FROM wattle_inbox_position \
         WHERE stream = new.stream AND first BETWEEN 0 AND new.sequence ORDER BY first DESC LIMIT 1) \
         WHERE last >= new.sequence - 1), new.sequence), \
       coalesce((SELECT last FROM wattle_inbox_position \
         WHERE stream = new.stream AND first = new.sequence + 1), new.sequence)) \
       ON CONFLICT DO UPDATE SET last = max(last, excluded.last); \
     DELETE FROM wattle_inbox_position WHERE stream = new.stream AND first = new.sequence + 1; \
     DELETE FROM wattle_inbox WHERE stream = new.stream AND sequence < new.floor; \
     END",
];

/// Gives each pair of a stream and a sequence in `$1` a digit: 1 if the inbox has that message. A third value says whether the
/// run that begins at -1 counts. If `$4` has the rest of a stream and a sequence, a digit follows for each former name of
/// the group `$2`, while `$3` has the component of each declared group. A stream counts with each of the suffixes in its last value.
const LOOK_UP: &str = "WITH asked (rank, name, sequence, trusts_floor, suffixes) AS (\
       SELECT key, value ->> 0, value ->> 1, value ->> 2, value ->> 3 FROM json_each($1) UNION ALL \
       SELECT json_array_length($1), name || ($4 ->> 0), $4 ->> 1, 1, $4 ->> 2 FROM wattle_inbox_groups AS former \
       WHERE name = beside AND name <> $2 AND name NOT IN (SELECT key FROM json_each($3)) AND $4 <> 'null' \
       AND NOT EXISTS (SELECT 1 FROM wattle_inbox_groups WHERE name = former.name AND beside <> name \
         AND component <> former.component AND component = (SELECT value FROM json_each($3) WHERE key = $2) \
         AND beside NOT IN (SELECT key FROM json_each($3))) \
       AND NOT EXISTS (SELECT 1 FROM wattle_inbox_groups WHERE name = former.name AND beside = $2) \
       AND NOT EXISTS (SELECT 1 FROM wattle_inbox_groups WHERE name = $2 AND beside = former.name)) \
     SELECT coalesce(group_concat(EXISTS (SELECT 1 FROM json_each(suffixes) AS suffix WHERE trusts_floor \
       AND coalesce((SELECT last FROM wattle_inbox_position WHERE stream = name || suffix.value AND first = -1), -1) >= sequence \
       OR coalesce((SELECT last FROM wattle_inbox_position WHERE stream = name || suffix.value \
         AND first BETWEEN 0 AND sequence ORDER BY first DESC LIMIT 1), -1) >= sequence), \
       '' ORDER BY rank), '') FROM asked";

/// Records the groups `$2` beside the group `$1`.
const RECORD_GROUPS: &str =
    "INSERT OR IGNORE INTO wattle_inbox_groups SELECT $1, key, value FROM json_each($2)";

const RECORD: &str = "INSERT INTO wattle_inbox (stream, sequence, floor) VALUES ($1, $2, $3) \
     ON CONFLICT DO NOTHING";

/// Extends the run that ends before the bookmark. A node of 0.3 need not know it.
const RECORD_BOOKMARK: &str = "INSERT INTO wattle_inbox_position VALUES ($1, \
     coalesce((SELECT first FROM (SELECT first, last FROM wattle_inbox_position \
       WHERE stream = $1 AND first BETWEEN 0 AND $2 ORDER BY first DESC LIMIT 1) WHERE last >= $2 - 1), $2), $2) \
     ON CONFLICT DO UPDATE SET last = max(last, excluded.last)";

const FORGET: [&str; 2] = [
    "INSERT INTO wattle_inbox_position VALUES ($1, -1, $2 - 1) \
     ON CONFLICT DO UPDATE SET last = excluded.last WHERE excluded.last > last",
    "DELETE FROM wattle_inbox_position WHERE stream = $1 AND first BETWEEN 0 AND $2 AND last < $2",
];

/// Number of a stream's last bookmarks that an inbox knows exactly. No delivery is overtaken by as many.
const EXACT_BOOKMARKS: i64 = 1 << 16;

/// An inbox forgets the older ones with one in this many.
const BOOKMARK_FORGET_INTERVAL: i64 = 61;

/// A message as an inbox names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InboxKey {
    /// The group and the publisher, within which sequences are compared.
    pub stream: String,
    /// The message's sequence.
    pub sequence: i64,
    /// The outboxes whose own entries count, besides those that count for all senders.
    pub outboxes: BTreeSet<OutboxTag>,
}

/// The entry of one message in its subscriber's inbox.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InboxEntry {
    /// The name under which the subscriber opens the database.
    pub database: String,
    /// The message; `None` if the sender only asks for `after`.
    pub key: Option<InboxKey>,
    /// The group, without its site. Each of its streams begins with this name.
    pub group: String,
    /// All groups that its app declares, each with its component.
    pub declared: BTreeMap<String, String>,
    /// Whether the message is a row that has never been handled, as far as its sender knows. The inbox then also looks for it
    /// under the former names that it knows by itself. It can't for any other: a restore may have taken back the evidence that
    /// two groups were declared together.
    pub is_first_try: bool,
    /// The sequence below which the stream is settled; at most the message's.
    pub floor: i64,
    /// The sequence below which the stream is never sent again, if the inbox should note that now.
    pub forget_below: Option<i64>,
    /// The messages that the inbox must have, or it has gone back in time.
    pub after: Vec<InboxKey>,
    /// The same message under the groups for which it has waited before. Without a message, all of `after` under each.
    pub formerly: Vec<InboxKey>,
    /// See [`FromLog::bookmark`](super::FromLog::bookmark).
    pub bookmark: Option<InboxKey>,
    /// The outboxes for which the message is recorded. Without any, it counts for all senders.
    pub confined_to: BTreeSet<OutboxTag>,
    /// Whether its deadline has passed.
    pub is_late: bool,
}

/// What an inbox knows of a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InboxVerdict {
    /// It lacks earlier messages. With a digit for each of [`InboxEntry::after`], 0 if it lacks that one.
    Behind(String),
    /// It has the message.
    Recorded,
    /// A former group has handled the message. It is to be recorded without the handler.
    Inherited,
    /// The message is new.
    New,
}

/// The result of a *batch*: consecutive messages of a delivery that share one transaction of their inbox.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BatchOutcome {
    /// The transaction has ended. The messages after the last one are still to be handled.
    Ended {
        /// Number of messages before the last one. They are handled and committed.
        earlier: usize,
        /// The result of the last message.
        last: Result<(), CallError>,
    },
    /// The transaction was lost, or its commit has failed. It is unknown which of its messages is at fault, if any.
    Undone {
        /// Number of messages before the last one that was begun. Their handlers were quick.
        earlier: usize,
    },
}

/// The outcome of a message that was handled alone.
impl From<Result<(), CallError>> for BatchOutcome {
    fn from(last: Result<(), CallError>) -> Self {
        Self::Ended { earlier: 0, last }
    }
}

impl InboxEntry {
    /// Returns a row if [`Self::install`] has run.
    pub fn is_installed() -> SqlStatement {
        SqlStatement { text: IS_INSTALLED.into(), parameters: Vec::new(), returns_rows: true }
    }

    /// Creates the tables, and takes over what a node of 0.3 has recorded.
    pub fn install() -> impl Iterator<Item = SqlStatement> {
        INSTALL.into_iter().map(|text| SqlStatement::change(text, Vec::new()))
    }

    /// Returns the text for [`Self::verdict`].
    pub fn look_up(&self) -> SqlStatement {
        // Another group may have forgotten, since a restore, what this one has lost in it.
        let own = self.after.iter().chain(&self.key).map(|key| (key, true));
        let keys = own.chain(self.formerly.iter().map(|key| (key, self.key.is_some())));
        let pairs: serde_json::Value = keys
            .map(|(key, trusts_floor)| {
                json!([key.stream, key.sequence, trusts_floor, key.suffixes()])
            })
            .collect();
        let renamed = self.key.as_ref().filter(|_| self.is_first_try).and_then(|key| {
            Some(json!([key.stream.strip_prefix(&self.group)?, key.sequence, key.suffixes()]))
        });
        let [group, declared] = self.groups();
        let [pairs, renamed] = [pairs, renamed.into()].map(|it| SqlValue::Text(it.to_string()));
        let parameters = vec![pairs, group, declared, renamed];
        SqlStatement { text: LOOK_UP.into(), parameters, returns_rows: true }
    }

    /// Reads the result of [`Self::look_up`].
    pub fn verdict(&self, digits: &str) -> InboxVerdict {
        let (after, own) = digits.split_at_checked(self.after.len()).unwrap_or((digits, ""));
        let mut after = after.to_owned();
        if self.key.is_none() {
            let is_inherited = |at| own.bytes().skip(at).step_by(after.len()).any(|it| it == b'1');
            let digit = |(at, digit)| if is_inherited(at) { '1' } else { digit };
            after = after.chars().enumerate().map(digit).collect();
        }

        if after.contains('0') {
            InboxVerdict::Behind(after)
        } else if self.key.is_none() || own.starts_with('1') {
            InboxVerdict::Recorded
        } else if own.contains('1') {
            InboxVerdict::Inherited
        } else {
            InboxVerdict::New
        }
    }

    /// Records the message unless the inbox has it, and the bookmark. An inbox that is behind records nothing, or it would
    /// forget what it lacks.
    pub fn record(&self, verdict: &InboxVerdict) -> Vec<SqlStatement> {
        let key = match verdict {
            InboxVerdict::Behind(_) => return Vec::new(),
            InboxVerdict::Recorded => None,
            InboxVerdict::Inherited | InboxVerdict::New => self.key.as_ref(),
        };

        let mut all = Vec::new();
        for key in key.into_iter().flat_map(|key| self.recorded_as(key)) {
            all.push(key.statement(RECORD, &[key.sequence, self.floor]));
            all.push(SqlStatement::change(RECORD_GROUPS, self.groups().into()));
            all.extend(self.forget_below.into_iter().flat_map(|below| key.forget(below)));
        }
        if let Some(bookmark @ InboxKey { sequence, .. }) = &self.bookmark {
            all.push(bookmark.statement(RECORD_BOOKMARK, &[*sequence]));
            if *sequence > EXACT_BOOKMARKS && sequence % BOOKMARK_FORGET_INTERVAL == 0 {
                all.extend(bookmark.forget(sequence - EXACT_BOOKMARKS));
            }
        }
        all
    }

    fn recorded_as(&self, key: &InboxKey) -> Vec<InboxKey> {
        if self.confined_to.is_empty() {
            return vec![key.clone()];
        }

        let streams = self.confined_to.iter().map(|outbox| format!("{}{outbox}", key.stream));
        streams.map(|stream| InboxKey { stream, ..key.clone() }).collect()
    }

    fn groups(&self) -> [SqlValue; 2] {
        [self.group.clone(), json!(self.declared).to_string()].map(SqlValue::Text)
    }
}

impl InboxKey {
    fn suffixes(&self) -> Vec<String> {
        [String::new()].into_iter().chain(self.outboxes.iter().map(ToString::to_string)).collect()
    }

    fn forget(&self, below: i64) -> [SqlStatement; 2] {
        FORGET.map(|text| self.statement(text, &[below]))
    }

    /// A statement whose parameters are the stream and `numbers`.
    fn statement(&self, text: &str, numbers: &[i64]) -> SqlStatement {
        let numbers = numbers.iter().copied().map(SqlValue::Integer);
        let stream = SqlValue::Text(self.stream.clone());
        SqlStatement::change(text, [stream].into_iter().chain(numbers).collect())
    }
}
