//! Copies the rows of a database's outbox into the outbox of the node that serves it, and deletes a row once every group
//! has settled its copy.
//!
//! The node's disk may be lost at any time, and the next relay then starts again with the rows that are left. Their ids are
//! the same, so an inbox recognizes them.

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::id::{AppName, ComponentId, LocalName, NodeId, Subject};
use wattle_contracts::message::{MAX_BODY, MessageId, Stamp};
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlReply, SqlStatement, SqlValue};
use wattle_contracts::record::{App, ProviderKind};

use super::transactional::message_id;
use super::{Copies, MessageOrigin, PublishedFrom, PublishedThrough};
use crate::desired_state::DesiredState;

/// Interval at which a driver steps a relay that is not idle.
pub const RELAY_INTERVAL: Duration = Duration::from_millis(250);

/// Number of rows in one read. The largest bodies must fit into one result.
const READ_BATCH: i64 = 24;

/// Maximum number of rows in one deletion.
const DELETE_BATCH: usize = 1000;

/// The last column is the row's floor: all earlier rows of its writer are settled and deleted.
const READ: &str = "SELECT position, writer, sequence, provider, site, subject, body, \
     (SELECT min(sequence) FROM wattle_outbox WHERE writer = message.writer) \
     FROM wattle_outbox AS message WHERE position > $1 ORDER BY position LIMIT $2";

/// The relay of one database.
///
/// The driver runs each statement of [`Relay::next`], passes the result to [`Relay::handle`], and puts the messages that
/// this returns into the node's outbox, in order. If the outbox does not take one, it calls [`Relay::retry_from`].
#[derive(Debug)]
pub struct Relay {
    store: ComponentId,
    /// The position of the last row that was read.
    cursor: i64,
    /// Whether there may be rows after the cursor.
    has_news: bool,
    /// The writers that have relayed rows, by their publisher ids.
    writers: BTreeMap<NodeId, String>,
    /// The rows that the running statement deletes.
    deleting: Vec<MessageId>,
}

/// A row on its way into the node's outbox.
#[derive(Debug)]
pub struct RelayedMessage {
    /// Its position in the table.
    pub position: i64,
    /// Its source, with its stable id.
    pub from: PublishedFrom,
    /// Its subject.
    pub subject: Subject,
    /// Its stamped body.
    pub body: Vec<u8>,
}

/// A row that the manifest does not allow. It stays in its table.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the row at position {0} of `wattle_outbox` is skipped: it is malformed, or no messaging \
     provider with this outbox allows its subject. Declare the provider again, or delete the row"
)]
pub struct SkippedRow(pub i64);

impl Relay {
    /// Creates the relay of a database of `store`, which begins with the first row.
    pub fn new(store: ComponentId) -> Self {
        Self { store, cursor: 0, has_news: true, writers: BTreeMap::new(), deleting: Vec::new() }
    }

    /// The SQL providers that are the outbox of a messaging provider, in any version that a node may run.
    pub fn stores(desired: &DesiredState) -> impl Iterator<Item = ComponentId> {
        let apps = desired.apps().flat_map(move |app| versions(desired, &app.name));
        apps.flat_map(|app| {
            let outboxes = app.providers.values().filter_map(|spec| spec.outbox.clone());
            outboxes.map(move |name| ComponentId::new(app.name.clone(), name))
        })
    }

    /// Reports that a transaction may have committed.
    pub fn notify(&mut self) {
        self.has_news = true;
    }

    /// Reads the rows again from `position` on. Those that the node's outbox has are not copied twice.
    pub fn retry_from(&mut self, position: i64) {
        (self.cursor, self.has_news) = (self.cursor.min(position.saturating_sub(1)), true);
    }

    /// Whether nothing is to be done before the next commit.
    pub fn is_idle(&self) -> bool {
        !self.has_news && self.writers.is_empty()
    }

    /// The next statement. Settled rows are deleted only if `may_delete`, so that the driver can batch them.
    pub fn next(&mut self, copies: &Copies, may_delete: bool) -> Option<SqlStatement> {
        self.writers.retain(|publisher, _| copies.has_any(*publisher));
        self.deleting.clear();
        for (publisher, writer) in self.writers.iter().filter(|_| may_delete) {
            self.deleting.extend(copies.settled_of(*publisher).take(DELETE_BATCH));
            if !self.deleting.is_empty() {
                let all: Vec<_> = self.deleting.iter().map(|id| id.sequence.to_string()).collect();
                let all = all.join(", ");
                let text =
                    format!("DELETE FROM wattle_outbox WHERE writer = $1 AND sequence IN ({all})");
                return Some(SqlStatement::change(&text, vec![SqlValue::Text(writer.clone())]));
            }
        }
        let parameters = [self.cursor, READ_BATCH].map(SqlValue::Integer).into();
        let read = SqlStatement { text: READ.into(), parameters, returns_rows: true };
        self.has_news.then_some(read)
    }

    /// Handles the result of the last statement, and returns the rows that the node's outbox lacks.
    pub fn handle(
        &mut self,
        result: Result<SqlReply, SqlError>,
        desired: &DesiredState,
        copies: &mut Copies,
    ) -> Result<Vec<Result<RelayedMessage, SkippedRow>>, SqlError> {
        let rows = match result {
            Ok(SqlReply::Rows(found)) => found.rows,
            // The first message creates the table.
            Err(error) if error.kind == SqlErrorKind::NoSuchTable => Vec::new(),
            Ok(SqlReply::Failed(error)) | Err(error) => return Err(error),
            Ok(_) => Vec::new(),
        };
        if !self.deleting.is_empty() {
            self.deleting.drain(..).for_each(|id| copies.forget(id));
            return Ok(Vec::new());
        }
        self.has_news = i64::try_from(rows.len()).is_ok_and(|count| count >= READ_BATCH);
        let mut messages = Vec::new();
        for row in rows {
            let Some(&SqlValue::Integer(position)) = row.first() else {
                let why = "`wattle_outbox` is not the table that Wattle creates: rename it";
                return Err(SqlError::new(SqlErrorKind::Other, why));
            };
            self.cursor = position;
            match self.message(&row, desired) {
                Some((id, _)) if copies.contains(id) => {}
                read => messages.push(read.map(|(_, one)| one).ok_or(SkippedRow(position))),
            }
        }
        Ok(messages)
    }

    /// Decodes and checks a row, which the app may have written by itself.
    fn message(
        &mut self,
        row: &[SqlValue],
        desired: &DesiredState,
    ) -> Option<(MessageId, RelayedMessage)> {
        use SqlValue::{Blob, Integer, Text};
        let [
            Integer(position),
            Text(writer),
            Integer(sequence @ 0..),
            Text(provider),
            Text(site),
            Text(subject),
            Blob(body),
            Integer(floor),
        ] = row
        else {
            return None;
        };
        let (app, store) = (&self.store.app, &self.store.name);
        let id = message_id(app, writer, *sequence);
        self.writers.insert(id.publisher, writer.clone());
        let (name, subject): (LocalName, Subject) = (provider.parse().ok()?, subject.parse().ok()?);
        let mut specs = versions(desired, app).filter_map(|app| app.providers.get(&name));
        let spec = specs.find(|spec| {
            spec.outbox.as_ref() == Some(store)
                && body.len() <= MAX_BODY
                && match &spec.kind {
                    ProviderKind::Messaging { subjects } => {
                        subjects.iter().any(|pattern| pattern.matches(&subject))
                    }
                    kind => kind.is_broker(),
                }
        })?;
        let provider = ComponentId::new(app.clone(), name);
        let origin = if spec.kind.is_broker() {
            MessageOrigin::Component(provider.clone())
        } else {
            MessageOrigin::Mesh
        };
        let site = if site.is_empty() { None } else { Some(site.parse().ok()?) };
        let through = Some(PublishedThrough { provider, limits: spec.queue, relayed: Some(id) });
        let body = Stamp { id, floor: u64::try_from(*floor).unwrap_or_default() }.wrap(body);
        let from = PublishedFrom { origin, site, to: None, through };
        Some((id, RelayedMessage { position: *position, from, subject, body }))
    }
}

/// The version of `app` that this node runs, then the declared and the previous one.
fn versions<'a>(
    desired: &'a DesiredState,
    app: &AppName,
) -> impl Iterator<Item = &'a App> + use<'a> {
    let declared = desired.update(app).map(|update| &update.declared);
    let previous = declared.and_then(|app| app.update.as_deref()).map(|update| &*update.previous);
    [desired.app(app), declared, previous].into_iter().flatten()
}
