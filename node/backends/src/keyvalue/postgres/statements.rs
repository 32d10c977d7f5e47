//! The SQL statements of the key-value store. Only the table's name is interpolated; all else is a parameter.
//!
//! A row is looked up by its key's hash, since an index entry is limited to 2,704 bytes and a key may be longer.
//! Buckets are also listed in hash order, because a position in that order fits into a numeric cursor.
//!
//! If a bucket has grown since PostgreSQL last analyzed the table, the planner may wrongly choose to scan all of it.
//! Statements on several keys therefore look them up one by one, with LATERAL.
//!
//! A table of an earlier release lacks the column `expires_at`, and any node may add it at any time. The statements for such
//! a table fail once it has the column, so none of them returns an expired key or leaves an outdated deadline.

use std::io;

use bytes::{BufMut as _, BytesMut};
use postgres_protocol::types::{ArrayDimension, array_to_sql};
use postgres_protocol::{IsNull, Oid};
use tokio_postgres::types::Type;
use wattle_contracts::provider::KeyValueRequest;
use wattle_node_providers::error::InvalidValue;

use crate::postgres::wire::{Format, Parameter};

/// The longest identifier that PostgreSQL does not truncate, in bytes.
const MAX_NAME: usize = 63;

/// A value with more digits than this is not a number, even if most of them are leading zeros.
pub(super) const MAX_DIGITS: usize = 64;

/// Maximum wait for the lock that adding a column needs.
const LOCK_TIMEOUT_MILLIS: u32 = 2_000;

/// One more than the page size, to find the start of the next page.
const LISTED: usize = KeyValueRequest::MAX_KEYS + 1;

/// Selects whether a server is a standby, and the maximum age of its data in milliseconds. The primary's last message
/// gives a tighter bound than the last transaction, if everything is replayed and the user may see it.
pub(super) const AGE: &str = "SELECT pg_is_in_recovery(), \
    (extract(epoch FROM clock_timestamp() - greatest(pg_last_xact_replay_timestamp(), \
    (SELECT last_msg_send_time FROM pg_stat_wal_receiver \
    WHERE latest_end_lsn <= pg_last_wal_replay_lsn()))) * 1000)::bigint";

/// Has a row if the server takes writes and the user may change the table whose name is `$3`.
const WRITABLE: &str = "SELECT 1 FROM convert_from($3, 'UTF8') AS name \
    WHERE current_setting('transaction_read_only') = 'off' AND has_table_privilege(name, 'INSERT') \
    AND has_table_privilege(name, 'UPDATE') AND has_table_privilege(name, 'DELETE')";

/// A parameter of these statements.
pub(super) enum Argument<'a> {
    One(&'a [u8]),
    Many(Vec<&'a [u8]>),
}

impl Argument<'_> {
    pub(crate) fn oid(&self) -> Oid {
        match self {
            Self::One(_) => Type::BYTEA.oid(),
            Self::Many(_) => Type::BYTEA_ARRAY.oid(),
        }
    }
}

impl Parameter for Argument<'_> {
    fn format(&self) -> Format {
        Format::Binary
    }

    fn write(&self, out: &mut BytesMut) -> io::Result<IsNull> {
        match self {
            Self::One(bytes) => out.put_slice(bytes),
            Self::Many(list) => {
                let len = list.len().try_into().map_err(io::Error::other)?;
                let dimensions = [ArrayDimension { len, lower_bound: 1 }];
                let element = |bytes: &&[u8], out: &mut BytesMut| {
                    out.put_slice(bytes);
                    Ok(IsNull::No)
                };
                array_to_sql(dimensions, Type::BYTEA.oid(), list, element, out)
                    .map_err(io::Error::other)?;
            }
        }
        Ok(IsNull::No)
    }
}

/// A statement, and whether it changes keys.
pub(crate) struct StoreStatement {
    pub(crate) text: String,
    pub(super) is_write: bool,
}

/// The statements on one table. `$1` is the provider and `$2` the bucket.
pub(super) struct Statements {
    /// The table's quoted name.
    pub(crate) table: String,
    /// Whether they are for a table with the column `expires_at`.
    pub(super) has_expiry: bool,
    pub(crate) create: StoreStatement,
    pub(super) writable: StoreStatement,
    /// `$3` is the key. A value that is too long is returned as NULL.
    pub(crate) get: StoreStatement,
    /// `$3` has the keys. Returns each value with its key's index and the total size. If the total is too large, the
    /// values are NULL.
    pub(super) get_many: StoreStatement,
    /// `$3` is the key.
    pub(super) exists: StoreStatement,
    /// `$3` is the first hash. Here and below, a key that is too long is returned as NULL.
    pub(crate) list: StoreStatement,
    /// `$2` and `$3` are the bucket and the hash after which the listing continues.
    pub(super) list_all: StoreStatement,
    /// `$3` is the key, `$4` its value.
    pub(crate) set: StoreStatement,
    /// `$3` has the keys, sorted and without duplicates, and `$4` their values.
    pub(super) set_many: StoreStatement,
    /// `$3` is the key, and `$4` the increment in digits. Returns no row if the value is not a number, or would
    /// overflow.
    pub(super) increment: StoreStatement,
    /// `$3` has the keys, sorted and without duplicates.
    pub(super) delete: StoreStatement,
    /// `$3` is the key, and `$4` its value. Like the next three, it returns a row if it has written one.
    pub(super) set_if_missing: StoreStatement,
    /// The same, if the key has the value `$5`.
    pub(super) replace: StoreStatement,
    /// The same, with a time to live of `$5` milliseconds, in digits.
    pub(super) set_expiring: StoreStatement,
    /// `$3` is the key, and `$5` its time to live. If that is empty, the key becomes permanent.
    pub(super) expire: StoreStatement,
    /// `$3` is the key. Returns its milliseconds, or -1 if it is permanent.
    pub(super) time_to_live: StoreStatement,
    /// Deletes the expired rows of a page as in `list_all`. Returns the last bucket and hash of a full page.
    pub(super) sweep: StoreStatement,
}

impl Statements {
    /// Builds the statements for `table`, which is [quoted](quoted).
    pub(super) fn on(table: String, has_expiry: bool) -> Self {
        let max_key = KeyValueRequest::MAX_KEY;
        let max_keys = KeyValueRequest::MAX_KEYS;
        let max_value = KeyValueRequest::MAX_VALUE;
        let max_values = KeyValueRequest::MAX_VALUES;
        let (min_number, max_number) = (i64::MIN, u64::MAX);
        let nameable = format!("CASE WHEN octet_length(key) <= {max_key} THEN key END");
        let number = |value: &str| format!("encode({value}, 'escape')::numeric");
        let sum = format!("{} + {}", number("held.value"), number("excluded.value"));
        let (guard, deadline) = if has_expiry {
            (String::new(), "held.expires_at")
        } else {
            // It is never executed, but its column is ambiguous if the table has one of that name.
            let check =
                format!("SELECT expires_at FROM {table}, (SELECT 1 AS expires_at) AS other");
            (format!("WITH without_expiry AS ({check}) "), "NULL::timestamptz")
        };
        let live = format!("({deadline} IS NULL OR {deadline} > now())");
        let expires =
            |at: &str| if has_expiry { format!(", expires_at = {at}") } else { String::new() };
        let (permanent, kept) =
            (expires("NULL"), expires(&format!("CASE WHEN {live} THEN {deadline} END")));
        let after_ttl =
            "now() + nullif(encode($5, 'escape'), '')::bigint * interval '1 millisecond'";
        let the_key = format!("provider = $1 AND bucket = $2 AND digest = sha256($3) AND {live}");
        let on_conflict = "ON CONFLICT (provider, bucket, digest) DO UPDATE";
        let upsert = format!(
            "{guard}INSERT INTO {table} AS held (provider, bucket, digest, key, value) \
             VALUES ($1, $2, sha256($3), $3, $4) {on_conflict}"
        );
        let delete_found = format!(
            "DELETE FROM {table} AS held USING found WHERE held.provider = found.provider \
             AND held.bucket = found.bucket AND held.digest = found.digest"
        );
        Self {
            create: repeatable(format!(
                "CREATE TABLE IF NOT EXISTS {table} (\
                 provider bytea NOT NULL, bucket bytea NOT NULL, digest bytea NOT NULL CHECK (digest = sha256(key)), \
                 key bytea NOT NULL, value bytea NOT NULL, expires_at timestamptz, PRIMARY KEY (provider, bucket, digest))"
            )),
            writable: repeatable(WRITABLE.into()),
            get: repeatable(format!(
                "{guard}SELECT CASE WHEN octet_length(value) <= {max_value} THEN value END FROM {table} AS held \
                 WHERE {the_key}"
            )),
            get_many: repeatable(format!(
                "{guard}SELECT place, total, CASE WHEN total <= {max_values} THEN value END FROM (\
                 SELECT asked.place, held.value, sum(octet_length(held.value)) OVER () AS total \
                 FROM unnest($3) WITH ORDINALITY AS asked (key, place) CROSS JOIN LATERAL (\
                 SELECT value FROM {table} AS held \
                 WHERE provider = $1 AND bucket = $2 AND digest = sha256(asked.key) AND {live} LIMIT 1) \
                 AS held) AS found"
            )),
            exists: repeatable(format!("{guard}SELECT 1 FROM {table} AS held WHERE {the_key}")),
            list: repeatable(format!(
                "{guard}SELECT digest, {nameable} FROM {table} AS held \
                 WHERE provider = $1 AND bucket = $2 AND digest >= $3 AND {live} ORDER BY digest LIMIT {LISTED}"
            )),
            list_all: repeatable(format!(
                "{guard}SELECT bucket, digest, {nameable} FROM {table} AS held \
                 WHERE provider = $1 AND (bucket, digest) > ($2, $3) AND {live} ORDER BY bucket, digest LIMIT {max_keys}"
            )),
            set: write(format!("{upsert} SET value = excluded.value{permanent}")),
            set_many: write(format!(
                "{guard}INSERT INTO {table} (provider, bucket, digest, key, value) \
                 SELECT $1, $2, sha256(pair.key), pair.key, pair.value FROM unnest($3, $4) AS pair (key, value) \
                 {on_conflict} SET value = excluded.value{permanent}"
            )),
            increment: write(format!(
                "{upsert} SET value = CASE WHEN {live} THEN decode(({sum})::text, 'escape') ELSE excluded.value END{kept} \
                 WHERE CASE WHEN NOT {live} THEN true \
                 WHEN octet_length(held.value) <= {MAX_DIGITS} AND encode(held.value, 'escape') ~ '^[+-]?[0-9]+$' \
                 THEN {old} BETWEEN {min_number} AND {max_number} AND {sum} BETWEEN {min_number} AND {max_number} \
                 ELSE false END RETURNING value",
                old = number("held.value")
            )),
            // The rows are first locked in the order of `$3`, so that two requests can't deadlock.
            delete: write(format!(
                "WITH found AS MATERIALIZED (SELECT held.* FROM unnest($3) AS asked (key) CROSS JOIN LATERAL (\
                 SELECT provider, bucket, digest FROM {table} \
                 WHERE provider = $1 AND bucket = $2 AND digest = sha256(asked.key) FOR UPDATE) AS held) {delete_found}"
            )),
            set_if_missing: write(format!(
                "{upsert} SET value = excluded.value{permanent} WHERE NOT {live} RETURNING 1"
            )),
            replace: write(format!(
                "{guard}UPDATE {table} AS held SET value = $4 WHERE {the_key} AND value = $5 RETURNING 1"
            )),
            set_expiring: write(format!(
                "{guard}INSERT INTO {table} (provider, bucket, digest, key, value, expires_at) \
                 VALUES ($1, $2, sha256($3), $3, $4, {after_ttl}) \
                 {on_conflict} SET value = excluded.value, expires_at = excluded.expires_at RETURNING 1"
            )),
            expire: write(format!(
                "{guard}UPDATE {table} AS held SET expires_at = {after_ttl} WHERE {the_key} RETURNING 1"
            )),
            time_to_live: repeatable(format!(
                "{guard}SELECT coalesce(ceil(extract(epoch FROM {deadline} - now()) * 1000)::bigint, -1) \
                 FROM {table} AS held WHERE {the_key}"
            )),
            sweep: write(format!(
                "WITH page AS MATERIALIZED (SELECT bucket, digest, expires_at FROM {table} \
                 WHERE provider = $1 AND (bucket, digest) > ($2, $3) ORDER BY bucket, digest LIMIT {max_keys}), \
                 found AS MATERIALIZED (SELECT held.* FROM page CROSS JOIN LATERAL (\
                 SELECT provider, bucket, digest FROM {table} WHERE provider = $1 AND bucket = page.bucket \
                 AND digest = page.digest AND expires_at <= now() FOR UPDATE SKIP LOCKED) AS held \
                 WHERE page.expires_at <= now()), gone AS ({delete_found}) \
                 SELECT bucket, digest FROM page ORDER BY bucket, digest OFFSET {max_keys} - 1"
            )),
            table,
            has_expiry,
        }
    }

    /// The statement that gives a table of an earlier release the column of deadlines. It rewrites no row.
    pub(super) fn add_column(&self) -> String {
        format!("ALTER TABLE {} ADD COLUMN IF NOT EXISTS expires_at timestamptz", self.table)
    }

    /// The same with a timeout, since all other statements on the table wait while it waits for its lock.
    pub(super) fn add_column_promptly(&self) -> String {
        let statement = self.add_column().replace('\\', "\\\\").replace('\'', "''");
        format!("DO E'BEGIN SET LOCAL lock_timeout = {LOCK_TIMEOUT_MILLIS}; {statement}; END'")
    }
}

fn repeatable(text: String) -> StoreStatement {
    StoreStatement { text, is_write: false }
}

/// It is not repeated after a broken connection: even a repeated `set` could undo another node's write.
fn write(text: String) -> StoreStatement {
    StoreStatement { text, is_write: true }
}

/// Validates and quotes the name of a table, which may include a schema.
pub(super) fn quoted(table: &str) -> Result<String, InvalidValue> {
    let parts: Vec<&str> = table.split('.').collect();
    let is_name = |part: &&str| {
        (1..=MAX_NAME).contains(&part.len()) && !part.contains(|c: char| c == '"' || c.is_control())
    };
    if parts.len() <= 2 && parts.iter().all(is_name) {
        Ok(format!("\"{}\"", parts.join("\".\"")))
    } else {
        Err(InvalidValue::expected(format!(
            "the name of a table, or SCHEMA.TABLE, without quotes and with at most {MAX_NAME} bytes each"
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_name_is_quoted_as_an_identifier() {
        assert_eq!(quoted("wattle_keyvalue").unwrap(), "\"wattle_keyvalue\"");
        assert_eq!(quoted("Shop.my carts; --").unwrap(), "\"Shop\".\"my carts; --\"");
        for no_name in ["", ".", "a.", "a.b.c", "a\"; DROP TABLE b; --", "a\0", &"a".repeat(64)] {
            quoted(no_name).unwrap_err();
        }
    }
}
