//! The statements that record a message in its subscriber's inbox.
//!
//! `wattle_inbox` is the released table: it has the messages from the publisher's floor on, and a node of 0.3 takes every
//! lower one for a duplicate. That can't tell a handled message from one that a restore has taken back. So a trigger also
//! adds each message to `wattle_inbox_position`, which has the handled sequences exactly, as runs. The trigger is a part of the
//! database, and so covers the messages that a node of 0.3 records.
//!
//! The run that begins at -1 covers all sequences that the publisher can't send again.

use serde_json::json;

use crate::call::CallError;
use crate::provider::{SqlStatement, SqlValue};

const IS_INSTALLED: &str = "SELECT 1 FROM sqlite_schema WHERE name = 'wattle_inbox_recorded'";

const INSTALL: [&str; 5] = [
    // The second key finds the highest floor.
    "CREATE TABLE IF NOT EXISTS wattle_inbox (stream text NOT NULL, \
     sequence integer NOT NULL, floor integer NOT NULL, PRIMARY KEY (stream, sequence), \
     UNIQUE (stream, floor, sequence)) WITHOUT ROWID",
    "CREATE TABLE IF NOT EXISTS wattle_inbox_position (stream text NOT NULL, \
     first integer NOT NULL, last integer NOT NULL, PRIMARY KEY (stream, first)) WITHOUT ROWID",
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
/// run that begins at -1 counts.
const LOOK_UP: &str = "SELECT coalesce(group_concat(\
       value ->> 2 \
       AND coalesce((SELECT last FROM wattle_inbox_position WHERE stream = value ->> 0 AND first = -1), -1) >= value ->> 1 \
       OR coalesce((SELECT last FROM wattle_inbox_position WHERE stream = value ->> 0 \
         AND first BETWEEN 0 AND value ->> 1 ORDER BY first DESC LIMIT 1), -1) >= value ->> 1, \
       '' ORDER BY key), '') FROM json_each($1)";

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
}

/// The entry of one message in its subscriber's inbox.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InboxEntry {
    /// The name under which the subscriber opens the database.
    pub database: String,
    /// The message; `None` if the sender only asks for `after`.
    pub key: Option<InboxKey>,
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
            .map(|(key, trusts_floor)| json!([key.stream, key.sequence, trusts_floor]))
            .collect();
        let parameters = vec![SqlValue::Text(pairs.to_string())];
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
        if let Some(key) = key {
            all.push(key.statement(RECORD, &[key.sequence, self.floor]));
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
}

impl InboxKey {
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
