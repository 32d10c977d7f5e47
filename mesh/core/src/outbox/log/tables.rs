//! The tables of a log in an SQLite database, and the statements for them.
//!
//! | table | rows |
//! | --- | --- |
//! | `wattle_outbox` | the unhandled messages, as released. Publishers insert them |
//! | `wattle_outbox_retained` | the others, under the same positions |
//! | `wattle_outbox_progress` | one for each message and queue |
//! | `wattle_outbox_state` | named values: the clock, the store, the subscriptions and each subscriber's position |
//!
//! A node of 0.3 knows only the first. It delivers and deletes those rows as it always has.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};
use wattle_contracts::id::AppName;
use wattle_contracts::message::{Address, Group, MessageId, OutboxTag};
use wattle_contracts::provider::SqlValue::{Blob, Integer, Null, Text};
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlReply, SqlStatement, SqlValue};
use wattle_contracts::trust::UnixMillis;

use super::former_stores::last_ids_query;
use super::store::{
    Changes, Class, ClassUsage, Part, Progress, Reply, Request, Row, RowKey, Scan, State, Usage,
    Writer,
};
use crate::outbox::later;
use crate::outbox::transactional::message_id;

/// Maximum number of rows that one statement inserts.
const INSERT_BATCH: usize = 2000;

const CREATE: [&str; 5] = [
    later::CREATE,
    "CREATE TABLE IF NOT EXISTS wattle_outbox_retained (position integer PRIMARY KEY, \
     writer text NOT NULL, sequence integer NOT NULL, provider text NOT NULL, site text NOT NULL, \
     subject text NOT NULL, completed integer NOT NULL, is_unclaimed integer NOT NULL, body blob NOT NULL)",
    "CREATE INDEX IF NOT EXISTS wattle_outbox_addressed ON wattle_outbox_retained (sequence) \
     WHERE site GLOB 'to *'",
    "CREATE TABLE IF NOT EXISTS wattle_outbox_progress (position integer NOT NULL, queue text NOT NULL, \
     writer text NOT NULL, sequence integer NOT NULL, state text NOT NULL, attempts integer NOT NULL, \
     note text NOT NULL, since integer NOT NULL, seen integer NOT NULL, \
     PRIMARY KEY (position, queue)) WITHOUT ROWID",
    "CREATE TABLE IF NOT EXISTS wattle_outbox_state (name text PRIMARY KEY, value text NOT NULL) WITHOUT ROWID",
];

const LOAD: [&str; 3] = [
    "SELECT name, value FROM wattle_outbox_state",
    // With `min`, SQLite takes `completed` from the same row.
    "SELECT provider, is_unclaimed, count(*), sum(length(body)), completed, min(position) \
     FROM wattle_outbox_retained GROUP BY provider, is_unclaimed",
    // A restore can bring back a scheduled message that was cancelled, so an inbox may forget no id of such a writer.
    "SELECT writer, min(sequence) FROM (SELECT writer, sequence FROM wattle_outbox_retained \
     UNION ALL SELECT writer, sequence FROM wattle_outbox) WHERE writer NOT GLOB 'later-*' GROUP BY writer",
];

/// The floor of the row `message`. Lower sequences of its writer may still be scheduled.
const FLOOR: &str = "min((SELECT min(sequence) FROM wattle_outbox WHERE writer = message.writer), \
     coalesce((SELECT min(sequence) FROM wattle_outbox_later WHERE writer = message.writer), message.sequence))";

/// The progress of the row `message`.
const OWN_PROGRESS: &str = "FROM wattle_outbox_progress WHERE position = message.position \
     AND writer = message.writer AND sequence = message.sequence";

const LISTED: &str = "position IN (SELECT value FROM json_each($1))";
const COLUMNS: &str = "position, writer, sequence, provider, site, subject";

/// Statements for one database.
#[derive(Debug, Clone, PartialEq)]
pub struct Statements {
    /// The statements, in order.
    pub all: Vec<SqlStatement>,
    /// Whether they write, and so must run in one transaction.
    pub is_transaction: bool,
}

/// The result of a message for one site, as its sender can learn it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MessageOutcome {
    /// It has not reached all its subscribers, or they have not confirmed that.
    Waiting,
    /// All its subscribers have handled it.
    Handled,
    /// A handler has failed with this error, and the message waits for an operator.
    Parked(String),
    /// Its deadline or its `keep` has passed.
    Expired,
    /// An operator has deleted it.
    Dropped,
    /// The log has no such message, or no longer retains it.
    Unknown,
}

/// Creates the tables that a log reads besides `wattle_outbox`.
pub fn create_log_tables() -> impl Iterator<Item = SqlStatement> {
    CREATE.into_iter().map(|text| SqlStatement::change(text, Vec::new()))
}

/// The query for [`read_outcome`].
pub fn outcome_query(id: MessageId) -> SqlStatement {
    let progress = progress_column();
    let of = |table| {
        format!(
            "SELECT writer, {progress} FROM {table} AS message WHERE sequence = $1 AND site GLOB '{}*'",
            Address::PREFIX
        )
    };
    let text = format!("{} UNION ALL {}", of("wattle_outbox"), of("wattle_outbox_retained"));
    query(text, vec![number(id.sequence)])
}

/// Reads the result of [`outcome_query`] on a database of `app`. With several subscribers, the worst outcome counts.
pub fn read_outcome(
    app: &AppName,
    id: MessageId,
    result: Result<SqlReply, SqlError>,
) -> Result<MessageOutcome, SqlError> {
    let rows = match result.and_then(rows_of) {
        Err(error) if error.kind == SqlErrorKind::NoSuchTable => Vec::new(),
        rows => rows?,
    };
    let progress = rows.iter().find_map(|row| match row.as_slice() {
        [Text(writer), Text(all)] if message_id(app, writer, 0).publisher == id.publisher => {
            read_progress(all)
        }
        _ => None,
    });
    let Some(progress) = progress else { return Ok(MessageOutcome::Unknown) };

    let find = |state| progress.values().find(|one| one.state == state);
    Ok(if let Some(parked) = find(State::Parked) {
        MessageOutcome::Parked(parked.note.clone())
    } else if find(State::Expired).is_some() {
        MessageOutcome::Expired
    } else if find(State::Dropped).is_some() {
        MessageOutcome::Dropped
    } else if !progress.is_empty() && progress.values().all(|one| one.state == State::Handled) {
        MessageOutcome::Handled
    } else {
        MessageOutcome::Waiting
    })
}

/// The statements of `request`. Unless the database `has_tables`, it has at most `wattle_outbox`.
pub(super) fn statements(
    request: &Request,
    has_tables: bool,
    outbox: Option<OutboxTag>,
) -> Statements {
    let all = match request {
        Request::Load => {
            let fixed = LOAD.map(|text| query(text.into(), Vec::new()));
            fixed.into_iter().chain([last_ids_query(outbox)]).collect()
        }
        Request::Scan(scan) => vec![scan_query(scan, has_tables)],
        Request::Write(changes) => {
            create_log_tables().filter(|_| !has_tables).chain(write(changes)).collect()
        }
    };
    Statements { all, is_transaction: matches!(request, Request::Write(_)) }
}

/// Reads the results of [`statements`] on a database of `app`.
pub(super) fn reply(
    app: &AppName,
    request: &Request,
    replies: Vec<SqlReply>,
) -> Result<Reply, SqlError> {
    let mut results = replies.into_iter().map(rows_of).collect::<Result<Vec<_>, _>>()?.into_iter();
    Ok(match request {
        Request::Load => {
            let values = results.next().into_iter().flatten().filter_map(|row| match &*row {
                [Text(name), Text(value)] => Some((name.clone(), value.clone())),
                _ => None,
            });
            let values = values.collect();
            let classes = results.next().into_iter().flatten().filter_map(|row| read_class(&row));
            let classes = classes.collect();
            let lowest = results.next().into_iter().flatten().filter_map(|row| read_id(app, &row));
            let lowest = lowest.map(|id| (id.publisher, id.sequence)).collect();
            let last = results.flatten().filter_map(|row| read_id(app, &row));
            Reply::Loaded(values, Usage { classes, lowest }, last.collect())
        }
        Request::Scan(_) => {
            let mut writers = BTreeMap::new();
            let rows = results.flatten().map(|row| {
                let Some(&Integer(position)) = row.first() else {
                    let why = "`wattle_outbox` is not the table that Wattle creates: rename it";
                    return Err(SqlError::new(SqlErrorKind::Other, why));
                };
                Ok(read_row(app, row, &mut writers).ok_or(position))
            });
            Reply::Rows(rows.collect::<Result<_, _>>()?)
        }
        Request::Write(_) => {
            let completed = results.flatten().filter_map(|row| match &*row {
                [Text(provider), Integer(is_unclaimed), Integer(size)] => {
                    Some((class(provider, *is_unclaimed), size.unsigned_abs()))
                }
                _ => None,
            });
            Reply::Written(completed.collect())
        }
    })
}

/// The query for the bodies of unhandled messages.
pub(super) fn bodies_query<'a>(keys: impl Iterator<Item = &'a RowKey>) -> SqlStatement {
    let keys = keys.map(|key| json!([key.position, key.writer.name, key.sequence]));
    let text = "SELECT (SELECT body FROM wattle_outbox WHERE position = value ->> 0 \
         AND writer = value ->> 1 AND sequence = value ->> 2) FROM json_each($1) ORDER BY key";
    query(text.into(), vec![list(keys)])
}

/// Reads the result of [`bodies_query`], up to the first row that is gone.
pub(super) fn read_bodies(reply: SqlReply) -> Result<Vec<Vec<u8>>, SqlError> {
    let bodies = rows_of(reply)?.into_iter().map_while(|mut row| match row.pop() {
        Some(Blob(body)) => Some(body),
        _ => None,
    });
    Ok(bodies.collect())
}

fn progress_column() -> String {
    format!(
        "(SELECT json_group_array(json_array(queue, state, attempts, note, since, seen)) {OWN_PROGRESS})"
    )
}

fn scan_query(Scan { part, after, limit }: &Scan, has_tables: bool) -> SqlStatement {
    let progress = if has_tables { progress_column() } else { "'[]'".into() };
    let select = |table: &str, body_floor_completed: &str| {
        format!(
            "SELECT {COLUMNS}, length(body), {body_floor_completed}, {progress} \
             FROM {table} AS message WHERE position > $1"
        )
    };
    let retained = || select("wattle_outbox_retained", "NULL, 0, completed");
    let mut parameters = vec![Integer(*after), number(*limit as u64)];
    let rows = match part {
        Part::Unhandled => {
            let floor = if has_tables { FLOOR } else { "0" };
            select("wattle_outbox", &format!("body, {floor}, 0"))
        }
        Part::Retained(Class { provider, is_unclaimed }) => {
            parameters.extend([Text(provider.clone()), Integer((*is_unclaimed).into())]);
            format!("{} AND provider = $3 AND is_unclaimed = $4", retained())
        }
        Part::Unclaimed => format!("{} AND is_unclaimed", retained()),
        Part::All if has_tables => {
            format!("{} UNION ALL {}", select("wattle_outbox", "NULL, 0, 0"), retained())
        }
        Part::All => select("wattle_outbox", "NULL, 0, 0"),
    };
    // With a bare parameter as its limit, SQLite compiles a statement again for each run.
    query(format!("{rows} ORDER BY position LIMIT $2 + 0"), parameters)
}

fn write(changes: &Changes) -> Vec<SqlStatement> {
    // Pruning comes first, so that the other statements can use its pages on a full disk.
    let mut all = prune(&changes.pruned);

    let (mut set, mut unset) = (Vec::new(), Vec::new());
    for (RowKey { position, writer, sequence }, queues) in changes.progress.values() {
        for (queue, progress) in queues {
            match progress {
                Some(Progress { state, attempts, note, since, seen }) => set.push(json!([
                    position,
                    queue,
                    writer.name,
                    sequence,
                    state,
                    attempts,
                    note,
                    since,
                    seen
                ])),
                None => unset.push(json!([position, queue])),
            }
        }
    }
    let set_progress = "INSERT OR REPLACE INTO wattle_outbox_progress SELECT value ->> 0, value ->> 1, \
         value ->> 2, value ->> 3, value ->> 4, value ->> 5, value ->> 6, value ->> 7, value ->> 8 FROM json_each($1)";
    let unset_progress = "DELETE FROM wattle_outbox_progress WHERE (position, queue) IN \
         (SELECT value ->> 0, value ->> 1 FROM json_each($1))";
    let set_values = "INSERT OR REPLACE INTO wattle_outbox_state \
         SELECT value ->> 0, value ->> 1 FROM json_each($1)";
    let values: Vec<Value> = changes.values.iter().map(|pair| json!(pair)).collect();
    for (text, rows) in [(set_progress, set), (unset_progress, unset), (set_values, values)] {
        let insert = |rows: &[Value]| SqlStatement::change(text, vec![list(rows.iter().cloned())]);
        all.extend(rows.chunks(INSERT_BATCH).map(insert));
    }

    let has_any = |is_open: bool| {
        let rows = changes.progress.iter().filter(move |(_, (_, queues))| {
            queues.values().any(|one| one.as_ref().is_some_and(|it| it.state.is_open()) == is_open)
        });
        rows.map(|(position, _)| json!(position)).collect::<Vec<_>>()
    };
    all.extend(reopen(has_any(true)));
    all.extend(complete(has_any(false), changes.time));
    all
}

fn prune(positions: &[i64]) -> Vec<SqlStatement> {
    if positions.is_empty() {
        return Vec::new();
    }
    let listed = |text: String| {
        SqlStatement::change(&text, vec![list(positions.iter().map(|position| json!(position)))])
    };
    vec![
        listed(format!("DELETE FROM wattle_outbox_retained WHERE {LISTED}")),
        listed(format!(
            "DELETE FROM wattle_outbox_progress WHERE {LISTED} \
             AND position NOT IN (SELECT position FROM wattle_outbox)"
        )),
        // An app, or a node of 0.3, deletes a row without its progress.
        SqlStatement::change(
            "DELETE FROM wattle_outbox_progress \
             WHERE position < coalesce((SELECT min(position) FROM wattle_outbox_retained), 9223372036854775807) \
             AND position NOT IN (SELECT position FROM wattle_outbox)",
            Vec::new(),
        ),
    ]
}

fn is_open() -> String {
    format!("EXISTS (SELECT 1 {OWN_PROGRESS} AND state IN ('waiting', 'again', 'parked'))")
}

/// Moves those of the retained messages at `positions` that have an open queue back to the unhandled ones.
fn reopen(positions: Vec<Value>) -> Vec<SqlStatement> {
    if positions.is_empty() {
        return Vec::new();
    }
    let open = format!("wattle_outbox_retained AS message WHERE {LISTED} AND {}", is_open());
    // An app may have inserted the same message again, which then waits already.
    let copy = format!("INSERT OR IGNORE INTO wattle_outbox SELECT {COLUMNS}, body FROM {open}");
    let positions = vec![list(positions.into_iter())];
    [copy, format!("DELETE FROM {open}")]
        .map(|it| SqlStatement::change(&it, positions.clone()))
        .into()
}

/// Retains those of the unhandled messages at `positions` whose queues are all settled.
fn complete(positions: Vec<Value>, time: u64) -> Vec<SqlStatement> {
    if positions.is_empty() {
        return Vec::new();
    }
    let settled = format!(
        "wattle_outbox AS message WHERE {LISTED} AND EXISTS (SELECT 1 {OWN_PROGRESS}) AND NOT {}",
        is_open()
    );
    let copy = format!(
        "INSERT OR REPLACE INTO wattle_outbox_retained SELECT {COLUMNS}, $2, \
         EXISTS (SELECT 1 {OWN_PROGRESS} AND state = 'unclaimed'), body FROM {settled} \
         RETURNING provider, is_unclaimed, length(body)"
    );
    let positions = list(positions.into_iter());
    vec![
        query(copy, vec![positions.clone(), number(time)]),
        SqlStatement::change(&format!("DELETE FROM {settled}"), vec![positions]),
    ]
}

fn read_row(
    app: &AppName,
    row: Vec<SqlValue>,
    writers: &mut BTreeMap<String, Arc<Writer>>,
) -> Option<Row> {
    let [
        Integer(position),
        Text(writer),
        Integer(sequence @ 0..),
        Text(provider),
        Text(site),
        Text(subject),
        Integer(size),
        body,
        Integer(floor),
        Integer(completed),
        Text(progress),
    ] = <[SqlValue; 11]>::try_from(row).ok()?
    else {
        return None;
    };
    let body = match body {
        Blob(body) => body,
        Null => Vec::new(),
        _ => return None,
    };
    let writer = writers.entry(writer).or_insert_with_key(|name| {
        Arc::new(Writer { name: name.clone(), publisher: message_id(app, name, 0).publisher })
    });
    Some(Row {
        key: RowKey { position, writer: Arc::clone(writer), sequence: sequence.unsigned_abs() },
        provider,
        site,
        subject,
        published: None,
        body,
        size: size.unsigned_abs(),
        floor: u64::try_from(floor).unwrap_or_default(),
        completed: completed.unsigned_abs(),
        progress: read_progress(&progress)?,
    })
}

fn read_id(app: &AppName, row: &[SqlValue]) -> Option<MessageId> {
    let [Text(writer), Integer(sequence @ 0..)] = row else { return None };
    Some(message_id(app, writer, *sequence))
}

fn read_progress(text: &str) -> Option<BTreeMap<Group, Progress>> {
    let all: Vec<(Group, State, u32, String, u64, UnixMillis)> = serde_json::from_str(text).ok()?;
    let one = |(queue, state, attempts, note, since, seen)| {
        (queue, Progress { state, attempts, note, since, seen })
    };
    Some(all.into_iter().map(one).collect())
}

fn read_class(row: &[SqlValue]) -> Option<(Class, ClassUsage)> {
    let [Text(provider), Integer(is_unclaimed), Integer(count), Integer(bytes), Integer(first), _] =
        row
    else {
        return None;
    };
    let usage = ClassUsage {
        messages: count.unsigned_abs(),
        bytes: bytes.unsigned_abs(),
        first_completed: first.unsigned_abs(),
    };
    Some((class(provider, *is_unclaimed), usage))
}

fn class(provider: &str, is_unclaimed: i64) -> Class {
    Class { provider: provider.into(), is_unclaimed: is_unclaimed != 0 }
}

fn rows_of(reply: SqlReply) -> Result<Vec<Vec<SqlValue>>, SqlError> {
    match reply {
        SqlReply::Rows(found) | SqlReply::CountedRows(found, _) => Ok(found.rows),
        SqlReply::Failed(error) => Err(error),
        _ => Ok(Vec::new()),
    }
}

fn query(text: String, parameters: Vec<SqlValue>) -> SqlStatement {
    SqlStatement { text, parameters, returns_rows: true }
}

fn list(values: impl Iterator<Item = Value>) -> SqlValue {
    Text(values.collect::<Value>().to_string())
}

fn number(number: u64) -> SqlValue {
    Integer(i64::try_from(number).unwrap_or(i64::MAX))
}
