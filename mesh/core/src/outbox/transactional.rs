//! Ties durable messages to transactions: the rows that a publisher adds to a database's outbox.

use std::sync::atomic::{AtomicI64, Ordering};

use wattle_contracts::id::{AppName, ComponentId, ContractId, Digest, NodeId, Subject};
use wattle_contracts::message::{IdOwner, MessageId, OutboxTag, Published};
use wattle_contracts::provider::{SqlOperation, SqlSessionCounters, SqlStatement, SqlValue};
use wattle_contracts::record::Grant;

use super::PublishedFrom;
use super::later::{CANCEL, SCHEDULE};
use crate::desired_state::DesiredState;
use crate::links::{Import, ImportTarget};

/// `position` is the order of the commits, and is never reused.
const CREATE: &str = "CREATE TABLE IF NOT EXISTS wattle_outbox (\
     position integer PRIMARY KEY AUTOINCREMENT, writer text NOT NULL, sequence integer NOT NULL, \
     provider text NOT NULL, site text NOT NULL, subject text NOT NULL, body blob NOT NULL, \
     UNIQUE (writer, sequence))";
const INSERT: &str = "INSERT INTO wattle_outbox (writer, sequence, provider, site, subject, body) \
     VALUES ($1, $2, $3, $4, $5, $6)";

/// Number of hexadecimal digits in the name of a writer.
const WRITER_DIGITS: usize = 24;

/// Numbers the messages that one process adds to outboxes.
///
/// The numbers don't come from the database, which would repeat them after a restore. They still commit in order, since a
/// transaction holds the write lock from its start.
#[derive(Debug)]
pub struct OutboxWriter {
    nonce: u128,
    last: AtomicI64,
    last_scheduled: AtomicI64,
}

impl OutboxWriter {
    /// Creates a writer. `nonce` must be random.
    pub fn new(nonce: u128) -> Self {
        Self { nonce, last: AtomicI64::new(0), last_scheduled: AtomicI64::new(0) }
    }

    /// Stages an authorized message of `source`, if one of the `databases` with an open transaction belongs to the outbox
    /// of the message's provider. The last such transaction takes it.
    pub fn stage(
        &self,
        desired: &DesiredState,
        (source, databases): (&ComponentId, &[String]),
        from: &PublishedFrom,
        subject: &Subject,
        body: &[u8],
    ) -> Option<Published> {
        let provider = &from.through.as_ref()?.provider;
        let store = outbox_of(desired, provider)?;
        let (transaction, database) = open_on(desired, (source, databases), &store)?;
        let (id, statements) = self.insert(
            (&store, database, &owner_suffix(desired, &store)),
            provider,
            from,
            subject,
            body,
        );
        Some(Published::Staged { id, transaction, statements })
    }

    /// Numbers a message of `provider`, and returns the statements that add it to a transaction that is open on `database`.
    pub(super) fn insert(
        &self,
        (store, database, suffix): (&ComponentId, &str, &str),
        provider: &ComponentId,
        from: &PublishedFrom,
        subject: &Subject,
        body: &[u8],
    ) -> (MessageId, Vec<SqlStatement>) {
        let writer = self.name(store, database) + suffix;
        let sequence = self.last.fetch_add(1, Ordering::Relaxed) + 1;
        let id = message_id(&store.app, &writer, sequence);
        let row = vec![
            SqlValue::Text(writer),
            SqlValue::Integer(sequence),
            SqlValue::Text(provider.name.to_string()),
            site_column(from),
            SqlValue::Text(subject.to_string()),
            SqlValue::Blob(body.to_vec()),
        ];
        (id, vec![create_table(), SqlStatement::change(INSERT, row)])
    }

    /// The writer and the sequence of a message that is scheduled in a transaction that is open on `database`.
    ///
    /// That writer is another one, since its messages are published in the order of their times. The form of its name tells
    /// the log that an id may come again, as it does after a restore.
    pub(super) fn number_scheduled(
        &self,
        store: &ComponentId,
        database: &str,
        suffix: &str,
    ) -> (String, i64) {
        let sequence = self.last_scheduled.fetch_add(1, Ordering::Relaxed) + 1;
        (format!("later-{}{suffix}", self.name(store, database)), sequence)
    }

    /// A floor covers one database, so each has its own writer.
    fn name(&self, store: &ComponentId, database: &str) -> String {
        let table = format!("{} {store} {database}", self.nonce);
        Digest::of(table.as_bytes()).hex().chars().take(WRITER_DIGITS).collect()
    }
}

/// As [`SqlSessionCounters::attach`], except for the node's own statements that add or cancel a message in a component's
/// transaction. Those must not change the component's `last_insert_rowid()` or `changes()`.
pub fn attach_counters(counters: &SqlSessionCounters, operation: &mut SqlOperation) -> bool {
    let is_own = |text: &str| text == INSERT || text == SCHEDULE || text.starts_with(CANCEL);
    !matches!(operation, SqlOperation::RunIn(_, statement) if is_own(statement.unmarked_text()))
        && counters.attach(operation)
}

/// Whether the statements that add a message may wait for the commit, given the `links` from the publisher to the database.
/// A restricted link checks each statement by itself, and its refusal belongs to the call that has caused it.
pub fn may_travel_with_commit<'a>(mut links: impl Iterator<Item = &'a ImportTarget>) -> bool {
    links.any(|link| link.options.grant == Grant::default())
}

/// The end of the names of this node's writers in `store`: `@STORE@SITE` in a hardened mesh, which gives their ids an
/// [`IdOwner`]. Elsewhere it is empty, since a replica of 0.3 would derive other ids.
pub(super) fn owner_suffix(desired: &DesiredState, store: &ComponentId) -> String {
    if desired.hardening().is_none() {
        return String::new();
    }

    let per = desired.target(store).ok().and_then(|target| target.per());
    let site = per.and_then(|label| desired.labels().get(label));
    format!("@{}@{}", store.name, site.map_or("", String::as_str))
}

/// Whether an [`OutboxWriter`] has this name, and so never uses a sequence twice.
pub(super) fn is_node_writer(name: &str) -> bool {
    let digits = name.split_once('@').map_or(name, |(digits, _)| digits);
    digits.len() == WRITER_DIGITS && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The statement that creates the table if it is missing.
pub(super) fn create_table() -> SqlStatement {
    SqlStatement::change(CREATE, Vec::new())
}

/// The column `site` of a message's row: its address, or the site to which it is confined.
pub(super) fn site_column(from: &PublishedFrom) -> SqlValue {
    let confined = || from.site.as_ref().map(ToString::to_string);
    SqlValue::Text(from.to.as_ref().map(ToString::to_string).or_else(confined).unwrap_or_default())
}

/// The SQL provider that is the outbox of `provider`.
pub(super) fn outbox_of(desired: &DesiredState, provider: &ComponentId) -> Option<ComponentId> {
    let outbox = desired.app(&provider.app)?.providers.get(&provider.name)?.outbox.as_ref()?;
    Some(ComponentId::new(provider.app.clone(), outbox.clone()))
}

/// The last of the `databases` of `source` that belongs to `store`, with its index.
pub(super) fn open_on<'d>(
    desired: &DesiredState,
    (source, databases): (&ComponentId, &'d [String]),
    store: &ComponentId,
) -> Option<(usize, &'d str)> {
    let links = sql_links(desired, source)?;
    let mut databases = databases.iter().map(String::as_str).enumerate();
    databases.rfind(|(_, name)| links.named(name).is_some_and(|link| link.to == *store))
}

/// The id of a row. An app can write any row, so the hash keeps it from using the ids of another app or of a node.
pub(super) fn message_id(app: &AppName, writer: &str, sequence: i64) -> MessageId {
    let unique = *Digest::of(format!("outbox {app} {writer}").as_bytes()).as_bytes();
    let suffix =
        writer.split_once('@').filter(|_| is_node_writer(writer.trim_start_matches("later-")));
    let publisher = match suffix.and_then(|(_, suffix)| suffix.split_once('@')) {
        Some((store, site)) => {
            IdOwner::Store(OutboxTag::new(&format!("{app}/{store}"), site)).publisher(unique)
        }
        None => NodeId::from_bytes(unique),
    };
    MessageId { publisher, sequence: sequence.unsigned_abs() }
}

pub(super) fn sql_links<'a>(desired: &'a DesiredState, source: &ComponentId) -> Option<&'a Import> {
    desired.import(source, &ContractId::fixed("wattle", "sql", "database")).ok()
}
