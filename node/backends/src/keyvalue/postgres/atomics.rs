//! Counters, compare-and-swap and expiry. Each change is one statement, and deadlines are on the server's clock.

use tokio_postgres::error::SqlState;
use wattle_contracts::provider::{Counter, CounterError, KeyValueReply};

use super::listing::PageCursor;
use super::statements::{Argument, MAX_DIGITS};
use super::{Pick, Postgres};
use crate::postgres::failure::Failure;

impl Postgres {
    pub(super) async fn add(
        &self,
        bucket: &str,
        key: &str,
        delta: i128,
    ) -> Result<KeyValueReply, Failure> {
        let refused = |why: CounterError| Failure::Refused(why.to_string());
        let digits = Counter::add(key, None, delta).map_err(refused)?.to_bytes();
        loop {
            let added = [Argument::One(key.as_bytes()), Argument::One(&digits)];
            let rows = self.ask(|all| &all.increment, bucket, added).await?;
            if let Some(row) = rows.first()
                && let Some(sum) = Counter::parse(row.bytes(0)?)
            {
                return Ok(sum.into());
            }
            // The increment was refused. The value shows why, unless it has changed since.
            let value = self.get(bucket, key).await?;
            if value.as_ref().is_some_and(|value| value.len() > MAX_DIGITS) {
                return Err(refused(CounterError::NotANumber(key.into())));
            }
            Counter::add(key, value.as_deref(), delta).map_err(refused)?;
        }
    }

    pub(super) async fn swap(
        &self,
        bucket: &str,
        key: &str,
        expected: Option<&[u8]>,
        value: &[u8],
    ) -> Result<KeyValueReply, Failure> {
        let statement: Pick = match expected {
            Some(_) => |all| &all.replace,
            None => |all| &all.set_if_missing,
        };
        loop {
            let arguments =
                [key.as_bytes(), value, expected.unwrap_or_default()].map(Argument::One);
            if !self.ask(statement, bucket, arguments).await?.is_empty() {
                return Ok(KeyValueReply::Done);
            }
            let current = self.get(bucket, key).await?;
            if current.as_deref() != expected {
                return Ok(KeyValueReply::Mismatch(current));
            }
        }
    }

    pub(super) async fn time_to_live(
        &self,
        bucket: &str,
        key: &str,
    ) -> Result<KeyValueReply, Failure> {
        let rows =
            self.ask(|all| &all.time_to_live, bucket, [Argument::One(key.as_bytes())]).await?;
        let millis = rows.first().map(|row| row.integer(0)).transpose()?;
        Ok(KeyValueReply::TimeToLive(millis.map(|millis| u64::try_from(millis).ok())))
    }

    /// Runs `set_expiring` or `expire`, and returns whether a row was written. A table of an earlier release gets its column
    /// first, so it is only altered for an app that uses expiry.
    pub(super) async fn write_expiry(
        &self,
        statement: Pick,
        (bucket, key): (&str, &str),
        value: &[u8],
        ttl_millis: Option<u64>,
    ) -> Result<bool, Failure> {
        let digits = ttl_millis.map(|millis| millis.to_string()).unwrap_or_default();
        let arguments = || [key.as_bytes(), value, digits.as_bytes()].map(Argument::One);
        self.sweep().await;
        let rows = match self.ask(statement, bucket, arguments()).await {
            Err(failure) if failure.code() == Some(&SqlState::UNDEFINED_COLUMN) => {
                self.add_column().await?;
                self.ask(statement, bucket, arguments()).await?
            }
            outcome => outcome?,
        };
        Ok(!rows.is_empty())
    }

    async fn add_column(&self) -> Result<(), Failure> {
        // This fails for a table that is not Wattle's, which must not be altered.
        self.exists("", "").await?;
        let statements = self.statements();
        match self.query(&statements.add_column_promptly(), &[]).await {
            Err(Failure::Server(error)) => Err(Failure::Refused(format!(
                "expiry needs a further column, which can't be added: {error}. Try again, or have the table's owner run: {}",
                statements.add_column()
            ))),
            outcome => outcome.map(drop),
        }
    }

    /// Deletes the expired rows of the next page, if that is due. A failure only delays their deletion.
    async fn sweep(&self) {
        let Some(mut cursor) = self.sweep.turn() else { return };
        let swept = self.ask(|all| &all.sweep, &cursor.bucket, [Argument::One(&cursor.hash)]).await;
        let next = swept.and_then(|rows| {
            let Some(last) = rows.first() else { return Ok(PageCursor::default()) };
            Ok(PageCursor { bucket: last.bytes(0)?.to_vec(), hash: last.bytes(1)?.to_vec() })
        });
        match next {
            Ok(next) => *cursor = next,
            Err(error) => tracing::debug!(%error, "failed to delete expired keys"),
        }
    }
}
