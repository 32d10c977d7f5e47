//! Messages that are due later. They wait in the table `wattle_outbox_later`, until the node that serves the database
//! moves them into `wattle_outbox`.
//!
//! That node keeps only a lower bound of the earliest due time, and runs no statement before it. It reads the bound once,
//! and lowers it for each statement that may add a row ([`LaterQueue::due_of`]). Such a statement may be rolled back, or
//! not be committed yet. Both are harmless, because a transaction holds the write lock from its start: the move begins
//! after the statement's transaction has ended, and takes what is due then.
//!
//! One transaction deletes the rows and inserts the messages. So a message is published once, whichever node leads, and a
//! cancellation either precedes that or finds nothing.
//!
//! A message gets its id when it is scheduled, so an inbox recognizes it if a restore publishes it again. The log keeps its
//! writer's floor at or below the rows that still wait here. Otherwise an inbox would take them for duplicates.

use std::collections::VecDeque;
use std::time::Duration;

use wattle_contracts::id::{ComponentId, LocalName, Subject};
use wattle_contracts::message::MessageTime;
use wattle_contracts::provider::{
    SqlError, SqlErrorKind, SqlOperation, SqlReply, SqlStatement, SqlValue,
};
use wattle_contracts::trust::UnixMillis;

use super::PublishedFrom;
use super::transactional::{self, site_column};

/// Maximum number of messages in one move.
const MAX_MOVED: usize = 1000;

/// A move takes no further message once the bodies have this size, in bytes.
const MAX_MOVED_BYTES: i64 = 4 << 20;

const TABLE: &str = "wattle_outbox_later";

/// `position` orders the messages that are due at the same time.
pub(super) const CREATE: &str = "CREATE TABLE IF NOT EXISTS wattle_outbox_later (\
     position integer PRIMARY KEY, provider text NOT NULL, key text NOT NULL, \
     due integer NOT NULL CHECK (typeof(due) = 'integer'), site text NOT NULL, \
     subject text NOT NULL, body blob NOT NULL, writer text NOT NULL, sequence integer NOT NULL, \
     UNIQUE (key, provider), UNIQUE (writer, sequence))";
const CREATE_INDEX: &str =
    "CREATE INDEX IF NOT EXISTS wattle_outbox_later_due ON wattle_outbox_later (due)";

/// A delay (`$2`) counts from the clock of the serving node, which also decides when the message is due.
pub(super) const SCHEDULE: &str = "INSERT INTO wattle_outbox_later \
     (due, provider, key, site, subject, body, writer, sequence) VALUES \
     (coalesce($1, CAST(round(unixepoch('subsec') * 1000) AS integer) + $2), $3, $4, $5, $6, $7, $8, $9)";
pub(super) const CANCEL: &str =
    "DELETE FROM wattle_outbox_later WHERE key = $1 AND provider NOT IN";

const EARLIEST: &str = "SELECT min(due) FROM wattle_outbox_later";
const LIST_DUE: &str =
    "SELECT length(body) FROM wattle_outbox_later WHERE due <= $1 ORDER BY due, position LIMIT $2";
const COPY_FIRST: &str = "INSERT INTO wattle_outbox \
     (writer, sequence, provider, site, subject, body) \
     SELECT writer, sequence, provider, site, subject, body FROM wattle_outbox_later \
     ORDER BY due, position LIMIT $1 ON CONFLICT DO NOTHING";
const DELETE_FIRST: &str = "DELETE FROM wattle_outbox_later WHERE position IN \
     (SELECT position FROM wattle_outbox_later ORDER BY due, position LIMIT $1)";

/// The scheduled messages of one database, on the node that serves it.
///
/// The driver performs the step of [`LaterQueue::start`], and then those of [`LaterQueue::handle`], until there is none.
/// It rolls back a transaction that is still open then.
#[derive(Debug)]
pub struct LaterQueue {
    /// No message is due before this time. `None` if there is no message.
    due: Option<UnixMillis>,
    /// Whether the table may have rows that `due` does not cover.
    is_stale: bool,
    phase: Phase,
}

/// An operation on the database.
#[derive(Debug, Clone, PartialEq)]
pub enum LaterStep {
    /// Run the statement: in the open transaction, if there is one.
    Run(SqlStatement),
    /// Begin a transaction.
    Begin,
    /// Commit it, and wake the database's relay.
    Commit,
}

/// The step whose result is awaited.
#[derive(Debug)]
enum Phase {
    Idle,
    /// The earliest due time, outside a transaction.
    Loading,
    Beginning,
    Listing,
    /// A statement of the move, which these follow.
    Moving(VecDeque<SqlStatement>),
    /// The earliest due time of the rows that are left.
    Reloading,
    Committing,
}

impl Default for LaterQueue {
    /// A queue that first reads the table.
    fn default() -> Self {
        Self { due: None, is_stale: true, phase: Phase::Idle }
    }
}

impl LaterQueue {
    /// The delay before the next start, after a step has failed.
    pub const RETRY_DELAY: Duration = Duration::from_secs(1);

    /// The earliest time at which a row that a component's `operation` writes can be due; `None` if it writes none.
    /// `wall` returns the time before its execution. Few operations need it.
    pub fn due_of(operation: &SqlOperation, wall: impl Fn() -> UnixMillis) -> Option<UnixMillis> {
        operation.statements().iter().filter_map(|it| Self::due_of_statement(it, &wall)).min()
    }

    fn due_of_statement(
        statement: &SqlStatement,
        wall: impl Fn() -> UnixMillis,
    ) -> Option<UnixMillis> {
        // Marks for the serving node precede the text.
        let text = &statement.text;
        if !text.contains(TABLE)
            || text.ends_with(CREATE)
            || text.ends_with(CREATE_INDEX)
            || text.contains(CANCEL)
        {
            return None;
        }
        Some(match (text.ends_with(SCHEDULE), statement.parameters.as_slice()) {
            (true, [SqlValue::Integer(time), ..]) => time_of(*time),
            (true, [_, SqlValue::Integer(delay), ..]) => {
                UnixMillis(wall().0.saturating_add_signed(*delay))
            }
            // The app has written the statement.
            _ => wall(),
        })
    }

    /// The query whose result [`LaterQueue::earliest`] reads.
    pub fn earliest_query() -> SqlStatement {
        query(EARLIEST, Vec::new())
    }

    /// The earliest due time in a database; `None` if it has no scheduled message.
    pub fn earliest(result: Result<SqlReply, SqlError>) -> Result<Option<UnixMillis>, SqlError> {
        Ok(integers(result)?.unwrap_or_default().first().copied().map(time_of))
    }

    /// Reports a statement for which [`LaterQueue::due_of`] has returned `due`, once it has run.
    pub fn note(&mut self, due: UnixMillis) {
        self.due = Some(self.due.map_or(due, |known| known.min(due)));
    }

    /// Reads the table again, after another node has served it or it was restored.
    pub fn reload(&mut self) {
        self.is_stale = true;
    }

    /// The time until the next start, if the wall clock is not set meanwhile; `None` if nothing is scheduled.
    pub fn wait(&self, wall: UnixMillis) -> Option<Duration> {
        if self.is_stale {
            return Some(Duration::ZERO);
        }
        self.due.map(|due| Duration::from_millis(due.0.saturating_sub(wall.0)))
    }

    /// The first step of the work that is due.
    pub fn start(&mut self, wall: UnixMillis) -> Option<LaterStep> {
        if std::mem::take(&mut self.is_stale) {
            self.phase = Phase::Loading;
            return Some(LaterStep::Run(Self::earliest_query()));
        }
        // The transaction sees the outcome of all statements that were noted until now, but not of later ones.
        self.due.take_if(|due| *due <= wall)?;
        self.phase = Phase::Beginning;
        Some(LaterStep::Begin)
    }

    /// Handles the result of the last step, and returns the next. After an error, the same work is due again.
    pub fn handle(
        &mut self,
        wall: UnixMillis,
        result: Result<SqlReply, SqlError>,
    ) -> Result<Option<LaterStep>, SqlError> {
        let phase = std::mem::replace(&mut self.phase, Phase::Idle);
        let was_loading = matches!(phase, Phase::Loading);
        let next = self.advance(phase, wall, result);
        match next {
            Err(_) if was_loading => self.reload(),
            Err(_) => self.note(UnixMillis(0)),
            Ok(_) => {}
        }
        next
    }

    fn advance(
        &mut self,
        phase: Phase,
        wall: UnixMillis,
        result: Result<SqlReply, SqlError>,
    ) -> Result<Option<LaterStep>, SqlError> {
        let (phase, step) = match phase {
            Phase::Idle | Phase::Committing => return succeeded(result).map(|_| None),
            Phase::Loading => {
                Self::earliest(result)?.into_iter().for_each(|due| self.note(due));
                return Ok(None);
            }
            Phase::Beginning => {
                succeeded(result)?;
                let list = query(LIST_DUE, vec![integer(wall.0), integer(MAX_MOVED)]);
                (Phase::Listing, LaterStep::Run(list))
            }
            Phase::Listing => {
                let Some(sizes) = integers(result)? else { return Ok(None) };
                next_of(moving(&sizes))
            }
            Phase::Moving(rest) => succeeded(result).map(|_| next_of(rest))?,
            Phase::Reloading => {
                Self::earliest(result)?.into_iter().for_each(|due| self.note(due));
                (Phase::Committing, LaterStep::Commit)
            }
        };
        self.phase = phase;
        Ok(Some(step))
    }
}

/// The statements that move the first of the due messages, whose bodies have these `sizes`.
fn moving(sizes: &[i64]) -> VecDeque<SqlStatement> {
    let mut room = MAX_MOVED_BYTES;
    let fits = |size: &&i64| {
        let had_room = room > 0;
        room -= **size;
        had_room
    };
    let count = sizes.iter().take_while(fits).count();
    if count == 0 {
        return VecDeque::new();
    }

    VecDeque::from([
        transactional::create_table(),
        SqlStatement::change(COPY_FIRST, vec![integer(count)]),
        SqlStatement::change(DELETE_FIRST, vec![integer(count)]),
    ])
}

/// The statements that add a message of `provider`. It replaces those with this `key`, except the ones of the `other` providers.
pub(super) fn schedule(
    (provider, other): (&ComponentId, &[LocalName]),
    (key, due): (&str, MessageTime),
    (writer, sequence): (String, i64),
    from: &PublishedFrom,
    subject: &Subject,
    body: &[u8],
) -> Vec<SqlStatement> {
    let (time, delay) = match due {
        MessageTime::At(time) => (integer(time.0), SqlValue::Null),
        MessageTime::After(delay) => (SqlValue::Null, integer(delay.as_millis())),
    };
    let row = vec![
        time,
        delay,
        SqlValue::Text(provider.name.to_string()),
        SqlValue::Text(key.into()),
        site_column(from),
        SqlValue::Text(subject.to_string()),
        SqlValue::Blob(body.to_vec()),
        SqlValue::Text(writer),
        SqlValue::Integer(sequence),
    ];
    let mut statements = cancel(other, key);
    statements.push(SqlStatement::change(SCHEDULE, row));
    statements
}

/// The statements that delete the messages with this `key`, except those of the `other` providers. So the messages of a
/// provider that was renamed can still be cancelled.
pub(super) fn cancel(other: &[LocalName], key: &str) -> Vec<SqlStatement> {
    let names = other.iter().map(|name| SqlValue::Text(name.to_string()));
    let parameters: Vec<_> = [SqlValue::Text(key.into())].into_iter().chain(names).collect();
    let list: Vec<_> = (2..=parameters.len()).map(|number| format!("${number}")).collect();
    let delete = SqlStatement::change(&format!("{CANCEL} ({})", list.join(", ")), parameters);

    // A missing table would end the caller's transaction.
    let create = |text| SqlStatement::change(text, Vec::new());
    vec![create(CREATE), create(CREATE_INDEX), delete]
}

/// The first of the move's remaining `statements`, or else the query that follows them.
fn next_of(mut statements: VecDeque<SqlStatement>) -> (Phase, LaterStep) {
    match statements.pop_front() {
        Some(first) => (Phase::Moving(statements), LaterStep::Run(first)),
        None => (Phase::Reloading, LaterStep::Run(LaterQueue::earliest_query())),
    }
}

fn query(text: &str, parameters: Vec<SqlValue>) -> SqlStatement {
    SqlStatement { text: text.into(), parameters, returns_rows: true }
}

fn integer(number: impl TryInto<i64>) -> SqlValue {
    SqlValue::Integer(number.try_into().unwrap_or(i64::MAX))
}

fn time_of(millis: i64) -> UnixMillis {
    UnixMillis(u64::try_from(millis).unwrap_or_default())
}

fn succeeded(result: Result<SqlReply, SqlError>) -> Result<SqlReply, SqlError> {
    match result {
        Ok(SqlReply::Failed(error)) => Err(error),
        result => result,
    }
}

/// The integers in the result of a query; `None` if the table does not exist. The first message creates it.
fn integers(result: Result<SqlReply, SqlError>) -> Result<Option<Vec<i64>>, SqlError> {
    let foreign = || {
        let why = format!("`{TABLE}` is not the table that Wattle creates: rename it");
        SqlError::new(SqlErrorKind::Other, why)
    };
    let rows = match succeeded(result) {
        Ok(SqlReply::Rows(found)) => found.rows,
        Ok(_) => return Err(foreign()),
        Err(error) if error.kind == SqlErrorKind::NoSuchTable => return Ok(None),
        Err(error) => return Err(error),
    };
    let values = rows.into_iter().flatten().filter(|value| *value != SqlValue::Null);
    let number = |value| match value {
        SqlValue::Integer(number) => Ok(number),
        _ => Err(foreign()),
    };
    values.map(number).collect::<Result<_, _>>().map(Some)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use wattle_contracts::provider::SqlRows;

    use super::*;

    /// The two tables. A message is its number, and waits under its key with its due time.
    #[derive(Clone, Default)]
    struct Tables {
        later: BTreeMap<u8, (u64, usize)>,
        outbox: Vec<usize>,
    }

    impl Tables {
        fn in_order(&self) -> Vec<(u64, usize, u8)> {
            let rows = self.later.iter().map(|(key, (due, number))| (*due, *number, *key));
            let mut rows: Vec<_> = rows.collect();
            rows.sort_unstable();
            rows
        }

        fn run(&mut self, statement: &SqlStatement) -> SqlReply {
            use SqlValue::Integer;
            let mut rows = self.in_order().into_iter();
            let mut found = Vec::new();
            match (statement.text.as_str(), statement.parameters.as_slice()) {
                (EARLIEST, _) => found.extend(rows.next().map(|(due, ..)| vec![integer(due)])),
                (LIST_DUE, [Integer(wall), _]) => {
                    let due = rows.filter(|(due, ..)| *due <= time_of(*wall).0);
                    found.extend(due.map(|_| vec![Integer(MAX_MOVED_BYTES / 2)]));
                }
                (COPY_FIRST, [Integer(count)]) => {
                    self.outbox.extend((0..*count).zip(rows).map(|(_, row)| row.1));
                }
                (DELETE_FIRST, [Integer(count)]) => {
                    (0..*count).zip(rows).for_each(|(_, (.., key))| _ = self.later.remove(&key));
                }
                _ => {}
            }
            SqlReply::Rows(SqlRows { rows: found, ..SqlRows::default() })
        }
    }

    /// Performs the work that is due, of which step number `failing` fails. Returns the number of steps.
    fn drive(queue: &mut LaterQueue, tables: &mut Tables, wall: u64, failing: usize) -> usize {
        let (wall, mut steps) = (UnixMillis(wall), 0);
        while let Some(first) = queue.start(wall) {
            let (mut next, mut draft) = (Some(first), tables.clone());
            while let Some(step) = next {
                steps += 1;
                let reply = match step {
                    LaterStep::Run(statement) => draft.run(&statement),
                    LaterStep::Begin => SqlReply::Done,
                    // A commit without a response may have happened or not.
                    LaterStep::Commit if steps == failing && wall.0 % 2 == 0 => SqlReply::Done,
                    LaterStep::Commit => {
                        tables.clone_from(&draft);
                        SqlReply::Done
                    }
                };
                let lost = SqlError::new(SqlErrorKind::Unavailable, "lost");
                let result = if steps == failing { Err(lost) } else { Ok(reply) };
                next = queue.handle(wall, result).unwrap_or(None);
            }
        }
        steps
    }

    fn scheduling(due: MessageTime) -> Vec<SqlStatement> {
        let (provider, subject) = ("shop/news".parse().unwrap(), "a".parse().unwrap());
        let id = ("writer".into(), 1);
        schedule((&provider, &[]), ("key", due), id, &PublishedFrom::operator(None), &subject, b"")
    }

    #[test]
    fn only_a_statement_that_may_add_a_row_lowers_the_due_time() {
        let due = |operation| Some(LaterQueue::due_of(&operation, || UnixMillis(100))?.0);
        let dues = |statements: Vec<SqlStatement>| -> Vec<u64> {
            let marked = statements.into_iter().map(SqlStatement::recoverable);
            marked.filter_map(|one| due(SqlOperation::RunIn(1, one))).collect()
        };
        let both = [9, 7].map(|at| scheduling(MessageTime::At(UnixMillis(at))));
        assert_eq!(due(SqlOperation::CommitWith(1, both.concat())), Some(7));

        let own = |text| vec![SqlStatement::change(text, Vec::new())];
        assert_eq!(dues(scheduling(MessageTime::At(UnixMillis(7)))), [7]);
        assert_eq!(dues(scheduling(MessageTime::After(Duration::from_secs(2)))), [2100]);
        assert_eq!(dues(own("UPDATE wattle_outbox_later SET due = 0")), [100]);
        assert!(dues(cancel(&[], "key")).is_empty());
        assert!(dues(own("INSERT INTO sales VALUES (1)")).is_empty());
    }

    #[test]
    fn a_message_that_is_scheduled_while_a_move_commits_is_not_forgotten() {
        let mut queue = LaterQueue::default();
        let mut tables = Tables::default();
        drive(&mut queue, &mut tables, 0, 0);
        queue.note(UnixMillis(5));
        let mut next = queue.start(UnixMillis(5));
        while let Some(step) = next {
            let reply = match step {
                LaterStep::Run(statement) => tables.run(&statement),
                LaterStep::Begin => SqlReply::Done,
                LaterStep::Commit => {
                    queue.note(UnixMillis(9));
                    SqlReply::Done
                }
            };
            next = queue.handle(UnixMillis(5), Ok(reply)).unwrap();
        }
        assert_eq!(queue.wait(UnixMillis(5)), Some(Duration::from_millis(4)));
    }

    proptest! {
        #[test]
        fn each_message_is_published_once_and_in_order_when_it_is_due(
            events in prop::collection::vec((0..7u8, 0..6u8, 0..60u64, 0..12usize), 0..80),
        ) {
            let mut queue = LaterQueue::default();
            let (mut tables, mut wall) = (Tables::default(), 0);
            let mut expected = Tables::default();
            for (number, (event, key, time, failing)) in events.into_iter().enumerate() {
                match event {
                    0..=2 => {
                        tables.later.insert(key, (time, number));
                        queue.note(UnixMillis(time));
                    }
                    3 => _ = tables.later.remove(&key),
                    // A transaction that was rolled back.
                    4 => queue.note(UnixMillis(time)),
                    // Another node has led in between.
                    5 => {
                        tables.later.insert(key, (time, number));
                        queue.reload();
                    }
                    // The clock may also go back.
                    _ => wall = time,
                }
                expected.later.clone_from(&tables.later);
                let due = expected.in_order().into_iter().filter(|(due, ..)| *due <= wall);
                expected.outbox.extend(due.map(|(_, number, _)| number));

                drive(&mut queue, &mut tables, wall, failing);
                prop_assert_eq!(&tables.outbox, &expected.outbox);
                prop_assert_eq!(drive(&mut queue, &mut tables, wall, 0), 0);
            }
        }
    }
}
