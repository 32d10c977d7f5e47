//! `wasi:keyvalue` on PostgreSQL.
//!
//! Any number of providers, on any number of nodes, share a table. Other programs can read and write it, too.

mod atomics;
mod listing;
mod statements;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use postgres_protocol::message::backend::Message;
use postgres_protocol::message::frontend;
use tokio::time::timeout;
use tokio_postgres::error::SqlState;
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueReply, KeyValueRequest};
use wattle_node_providers::backends::{Kind, Setting, Settings};
use wattle_node_providers::error::{BackendError, SettingsError};
use wattle_node_providers::keyvalue::{KeyPage, Store};

use self::listing::PageCursor;
use self::statements::{Argument, Statements, StoreStatement, quoted};
use super::stand_by::{self, Away, ReplicatedStore};
use super::sweep::Sweep;
use crate::postgres::MAX_REPEATS;
use crate::postgres::connections::Connections;
use crate::postgres::endpoint::{
    CONNECTIONS_SETTING, Endpoint, PASSWORD_SETTING, URL, URL_SETTING, check_stand_by,
};
use crate::postgres::failure::{Failure, Remedy};
use crate::postgres::wire::{DataRow, Format};
use crate::tls::{SET_AUTHORITY, SET_CERTIFICATE, SET_KEY};

pub(crate) const KIND: Kind = Kind {
    name: "postgres",
    contract: "wasi:keyvalue",
    settings: &[
        URL_SETTING,
        PASSWORD_SETTING,
        SET_AUTHORITY,
        SET_CERTIFICATE,
        SET_KEY,
        Setting { name: TABLE, check: |table| quoted(table).map(drop) },
        CONNECTIONS_SETTING,
        Setting { name: stand_by::STAND_BY, check: check_stand_by },
        stand_by::AGE_SETTING,
    ],
    open: |provider, _, settings| stand_by::open(provider, settings, URL, Postgres::open),
};

const TABLE: &str = "table";
const DEFAULT_TABLE: &str = "wattle_keyvalue";

/// Timeout of a request, including its retries.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// Selects a statement.
type Pick = fn(&Statements) -> &StoreStatement;

/// The rows of one provider.
struct Postgres {
    provider: String,
    connections: Connections,
    /// The statements for a table with the column of deadlines, and for one without it. Each fails on the other kind.
    with_expiry: Statements,
    without_expiry: Statements,
    has_expiry: AtomicBool,
    sweep: Sweep<PageCursor>,
    /// The servers' names for errors. They contain no secrets.
    servers: String,
}

impl Postgres {
    fn open(provider: &ComponentId, settings: &Settings) -> Result<Self, SettingsError> {
        let table = settings.get(TABLE).map_or(DEFAULT_TABLE, String::as_str);
        let table = quoted(table).map_err(|why| SettingsError::invalid_of(TABLE, provider, why))?;
        let endpoint = Endpoint::new(provider, settings)?;
        Ok(Self {
            provider: provider.to_string(),
            connections: endpoint.connect(None),
            with_expiry: Statements::on(table.clone(), true),
            without_expiry: Statements::on(table, false),
            has_expiry: AtomicBool::new(true),
            sweep: Sweep::default(),
            servers: endpoint.names(),
        })
    }

    async fn run(&self, request: &KeyValueRequest) -> Result<KeyValueReply, Failure> {
        let bucket = &request.bucket;
        let done = KeyValueReply::Done;
        match &request.operation {
            Op::Open => Ok(done),
            Op::Get(key) => self.get(bucket, key).await.map(KeyValueReply::Value),
            Op::Set(key, value) => {
                let pair = [Argument::One(key.as_bytes()), Argument::One(value)];
                self.ask(|all| &all.set, bucket, pair).await?;
                Ok(done)
            }
            Op::Delete(key) => self.delete(bucket, std::slice::from_ref(key)).await,
            Op::Exists(key) => self.exists(bucket, key).await.map(KeyValueReply::Exists),
            Op::ListKeys(cursor) => self.list(bucket, *cursor).await,
            Op::Increment(key, delta) => self.add(bucket, key, i128::from(*delta)).await,
            Op::Decrement(key, delta) => self.add(bucket, key, -i128::from(*delta)).await,
            Op::Swap { key, expected, value } => {
                self.swap(bucket, key, expected.as_deref(), value).await
            }
            Op::SetExpiring { key, value, ttl_millis } => {
                self.write_expiry(|all| &all.set_expiring, (bucket, key), value, Some(*ttl_millis))
                    .await?;
                Ok(done)
            }
            Op::Expire { key, ttl_millis } => {
                let exists =
                    self.write_expiry(|all| &all.expire, (bucket, key), &[], *ttl_millis).await;
                exists.map(KeyValueReply::Exists)
            }
            Op::TimeToLive(key) => self.time_to_live(bucket, key).await,
            Op::GetMany(keys) if keys.is_empty() => Ok(KeyValueReply::Values(Vec::new())),
            Op::GetMany(keys) => self.get_many(bucket, keys).await,
            Op::SetMany(pairs) if pairs.is_empty() => Ok(done),
            Op::SetMany(pairs) => {
                // Write each key once; the last value wins. Sort the keys, so that two requests don't deadlock.
                let pairs: BTreeMap<&[u8], &[u8]> =
                    pairs.iter().map(|(key, value)| (key.as_bytes(), value.as_slice())).collect();
                let (keys, values) = pairs.into_iter().unzip();
                let pairs = [Argument::Many(keys), Argument::Many(values)];
                self.ask(|all| &all.set_many, bucket, pairs).await?;
                Ok(done)
            }
            Op::DeleteMany(keys) if keys.is_empty() => Ok(done),
            Op::DeleteMany(keys) => self.delete(bucket, keys).await,
        }
    }

    async fn get(&self, bucket: &str, key: &str) -> Result<Option<Vec<u8>>, Failure> {
        let rows = self.ask(|all| &all.get, bucket, [Argument::One(key.as_bytes())]).await?;
        let Some(row) = rows.first() else { return Ok(None) };
        let value = row.nullable(0)?.map(<[u8]>::to_vec);
        // Another program may have written a larger value.
        let too_long = || {
            let most = KeyValueRequest::MAX_VALUE;
            Failure::Refused(format!("the value has more than {most} bytes"))
        };
        value.ok_or_else(too_long).map(Some)
    }

    async fn exists(&self, bucket: &str, key: &str) -> Result<bool, Failure> {
        let key = [Argument::One(key.as_bytes())];
        Ok(!self.ask(|all| &all.exists, bucket, key).await?.is_empty())
    }

    async fn delete(&self, bucket: &str, keys: &[String]) -> Result<KeyValueReply, Failure> {
        // Deduplicate and sort the keys, as above.
        let keys: BTreeSet<&[u8]> = keys.iter().map(String::as_bytes).collect();
        let keys = Argument::Many(keys.into_iter().collect());
        self.ask(|all| &all.delete, bucket, [keys]).await?;
        Ok(KeyValueReply::Done)
    }

    async fn list(&self, bucket: &str, cursor: Option<u64>) -> Result<KeyValueReply, Failure> {
        let first = listing::first(cursor);
        let rows = self.ask(|all| &all.list, bucket, [Argument::One(&first)]).await?;
        let found = rows.iter().map(|row| Ok((row.bytes(0)?, row.nullable(1)?)));
        let (keys, next) = listing::page(&found.collect::<io::Result<Vec<_>>>()?)?;
        Ok(KeyValueReply::Keys(keys, next))
    }

    async fn all_keys(&self, from: Option<&str>) -> Result<KeyPage, Failure> {
        let place = from.map_or_else(|| Some(PageCursor::default()), PageCursor::read);
        let place = place.ok_or_else(|| Failure::Refused("begin the listing again".into()))?;
        let after = [Argument::One(&place.hash)];
        let rows = self.ask(|all| &all.list_all, &place.bucket, after).await?;
        let found = rows.iter().map(|row| Ok((row.bytes(0)?, (row.bytes(1)?, row.nullable(2)?))));
        listing::page_of_all(&found.collect::<io::Result<Vec<_>>>()?)
    }

    async fn get_many(&self, bucket: &str, keys: &[String]) -> Result<KeyValueReply, Failure> {
        let all = Argument::Many(keys.iter().map(String::as_bytes).collect());
        let rows = self.ask(|all| &all.get_many, bucket, [all]).await?;
        let mut values: BTreeMap<i64, Vec<u8>> = BTreeMap::new();
        for row in rows {
            let (place, total) = (row.integer(0)?, row.integer(1)?);
            let total = usize::try_from(total).unwrap_or(usize::MAX);
            KeyValueRequest::check_values(total)
                .map_err(|why| Failure::Refused(why.to_string()))?;
            values.insert(place, row.bytes(2)?.to_vec());
        }
        // PostgreSQL counts from 1.
        let pairs = (1..).zip(keys).map(|(place, key)| Some((key.clone(), values.remove(&place)?)));
        Ok(KeyValueReply::Values(pairs.collect()))
    }

    /// The statements for the table as it was last seen.
    fn statements(&self) -> &Statements {
        if self.has_expiry.load(Ordering::Relaxed) {
            &self.with_expiry
        } else {
            &self.without_expiry
        }
    }

    /// Runs a statement on `bucket`.
    async fn ask<const N: usize>(
        &self,
        statement: Pick,
        bucket: impl AsRef<[u8]>,
        others: [Argument<'_>; N],
    ) -> Result<Vec<DataRow>, Failure> {
        let is_write = statement(&self.with_expiry).is_write;
        if is_write {
            self.connections.note_write();
        }
        self.repeat(statement, !is_write, bucket.as_ref(), others).await
    }

    /// Runs a statement, and again after failures with a remedy.
    async fn repeat<const N: usize>(
        &self,
        statement: Pick,
        is_repeatable: bool,
        bucket: &[u8],
        others: [Argument<'_>; N],
    ) -> Result<Vec<DataRow>, Failure> {
        let about = [Argument::One(self.provider.as_bytes()), Argument::One(bucket)];
        let arguments: Vec<_> = about.into_iter().chain(others).collect();
        for _ in 0..MAX_REPEATS {
            let statements = self.statements();
            let failure = match self.query(&statement(statements).text, &arguments).await {
                Ok(rows) => return Ok(rows),
                Err(failure) => failure,
            };
            let had_expiry = statements.has_expiry;
            let other_kind =
                if had_expiry { SqlState::UNDEFINED_COLUMN } else { SqlState::AMBIGUOUS_COLUMN };
            if failure.code() == Some(&other_kind) {
                self.has_expiry.store(!had_expiry, Ordering::Relaxed);
                continue;
            }
            match failure.remedy() {
                Some(Remedy::CreateTable) => self.create_table().await?,
                Some(Remedy::Repeat) => {}
                Some(Remedy::Reconnect) if is_repeatable => {}
                Some(Remedy::Reconnect) | None => return Err(failure),
            }
        }
        self.query(&statement(self.statements()).text, &arguments).await
    }

    /// Runs a statement once. It is unnamed and takes one round trip, so a pooler may give it any connection.
    async fn query(&self, text: &str, arguments: &[Argument<'_>]) -> Result<Vec<DataRow>, Failure> {
        let mut connection = self.connections.take().await?;
        let types = arguments.iter().map(Argument::oid);
        connection.wire.execute(text, types, arguments, Format::Binary)?;
        frontend::sync(&mut connection.wire.output);
        let mut rows = Vec::new();
        let read = connection.exchange(|message| {
            if let Message::DataRow(body) = message {
                rows.push(DataRow(body));
            }
            Ok(())
        });
        read.await?;
        Ok(rows)
    }

    async fn create_table(&self) -> Result<(), Failure> {
        let create = &self.with_expiry.create.text;
        match self.query(create, &[]).await {
            Err(Failure::Server(error)) if error.is_duplicate_table() => Ok(()),
            Err(Failure::Server(error)) => Err(Failure::NoTable {
                table: self.with_expiry.table.clone(),
                why: error.to_string(),
                statement: create.clone(),
            }),
            outcome => outcome.map(drop),
        }
    }

    /// Probes the table with a read. If the app needs writes, it writes and deletes zero keys instead, which requires
    /// the same rights as a real write.
    async fn probe(&self) -> Result<(), Failure> {
        if !self.connections.needs_writes() {
            self.exists("", "").await?;
            let table = [Argument::One(self.with_expiry.table.as_bytes())];
            if !self.repeat(|all| &all.writable, true, b"", table).await?.is_empty() {
                self.connections.note_writable();
            }
            return Ok(());
        }
        let none = || Argument::Many(Vec::new());
        self.repeat(|all| &all.set_many, true, b"", [none(), none()]).await?;
        self.repeat(|all| &all.delete, true, b"", [none()]).await.map(drop)
    }

    /// Converts a failure to the caller's error, with the names of the servers.
    fn explain(&self, failure: Failure) -> BackendError {
        match failure {
            Failure::Refused(_) => failure.into(),
            failure => BackendError::from(failure).context(self.name()),
        }
    }

    fn name(&self) -> String {
        format!("PostgreSQL at {}", self.servers)
    }
}

impl ReplicatedStore for Postgres {
    /// All servers list in the order of the keys' hashes.
    const HAS_PORTABLE_CURSORS: bool = true;

    fn attempt<'a>(
        &'a self,
        request: &'a KeyValueRequest,
    ) -> BoxFuture<'a, Result<KeyValueReply, Away>> {
        Box::pin(async move {
            let answer = timeout(ANSWER_TIMEOUT, self.run(request)).await;
            let answer = answer.unwrap_or(Err(Failure::Late(ANSWER_TIMEOUT)));
            answer.or_else(|failure| {
                let unanswered = failure.unanswered();
                let why = self.explain(failure).to_string();
                match unanswered {
                    Some(is_perhaps_done) => Err(Away { why, is_perhaps_done }),
                    None => Ok(KeyValueReply::Failed(why)),
                }
            })
        })
    }

    fn age(&self) -> BoxFuture<'_, Result<Duration, BackendError>> {
        Box::pin(async move {
            let answer = timeout(ANSWER_TIMEOUT, self.query(statements::AGE, &[])).await;
            let answer = answer.unwrap_or(Err(Failure::Late(ANSWER_TIMEOUT)));
            let read = answer.and_then(|rows| {
                let row = rows.first().ok_or_else(|| Failure::Refused("no answer".into()))?;
                Ok((row.bytes(0)? == [1], row.integer(1).ok()))
            });
            let (follows, millis): (bool, Option<i64>) =
                read.map_err(|failure| self.explain(failure))?;
            let error = match (follows, millis) {
                (true, Some(millis)) => {
                    // The clocks of two servers are compared.
                    return Ok(Duration::from_millis(u64::try_from(millis).unwrap_or_default()));
                }
                (true, None) => {
                    BackendError::Unreachable("it has not heard from its primary yet".into())
                }
                (false, _) => BackendError::Misconfigured(
                    "it follows no other server, so the age of its data is unknown; if it is the \
                     new primary, make it the `url`"
                        .into(),
                ),
            };
            Err(error.context(self.name()))
        })
    }
}

impl Store for Postgres {
    fn handle(&self, request: KeyValueRequest) -> BoxFuture<'_, KeyValueReply> {
        Box::pin(async move {
            if let Err(why) = request.check() {
                return KeyValueReply::Failed(why.to_string());
            }
            self.attempt(&request).await.unwrap_or_else(Away::reply)
        })
    }

    fn keys(&self, from: Option<String>) -> BoxFuture<'_, Result<KeyPage, BackendError>> {
        Box::pin(async move {
            let answer = timeout(ANSWER_TIMEOUT, self.all_keys(from.as_deref())).await;
            let answer = answer.unwrap_or(Err(Failure::Late(ANSWER_TIMEOUT)));
            answer.map_err(|failure| self.explain(failure))
        })
    }

    /// Also creates a missing table, so that `apply` reports it if that is not possible.
    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(async move {
            let answer = timeout(ANSWER_TIMEOUT, self.probe()).await;
            let answer = answer.unwrap_or(Err(Failure::Late(ANSWER_TIMEOUT)));
            answer.map_err(|failure| self.explain(failure))
        })
    }
}
