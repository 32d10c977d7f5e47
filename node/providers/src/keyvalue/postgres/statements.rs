//! The SQL statements of the key-value store. Only the table's name is interpolated; all else is a parameter.
//!
//! A row is looked up by its key's hash, since an index entry is limited to 2,704 bytes and a key may be longer.
//! Buckets are also listed in hash order, because a position in that order fits into a numeric cursor.
//!
//! If a bucket has grown since PostgreSQL last analyzed the table, the planner may wrongly choose to scan all of it.
//! Statements on several keys therefore look them up one by one, with LATERAL.

use std::io;

use bytes::{BufMut as _, BytesMut};
use postgres_protocol::types::{ArrayDimension, array_to_sql};
use postgres_protocol::{IsNull, Oid};
use tokio_postgres::types::Type;
use wattle_contracts::provider::KeyValueRequest;

use crate::backends::postgres::wire::{Format, Parameter};
use crate::error::InvalidValue;

/// The longest identifier that PostgreSQL does not truncate, in bytes.
const MAX_NAME: usize = 63;

/// A value with more digits than this is not a number, even if most of them are leading zeros.
pub(super) const MAX_DIGITS: usize = 64;

/// One more than the page size, to find the start of the next page.
const LISTED: usize = KeyValueRequest::MAX_KEYS + 1;

/// Selects whether a server is a standby, and the maximum age of its data in milliseconds. The primary's last message
/// gives a tighter bound than the last transaction, if everything is replayed and the user may see it.
pub(super) const AGE: &str = "SELECT pg_is_in_recovery(), \
    (extract(epoch FROM clock_timestamp() - greatest(pg_last_xact_replay_timestamp(), \
    (SELECT last_msg_send_time FROM pg_stat_wal_receiver \
    WHERE latest_end_lsn <= pg_last_wal_replay_lsn()))) * 1000)::bigint";

/// Has a row if the server takes writes and the user may change the table whose name is `$3`.
pub(super) const WRITABLE: &str = "SELECT 1 FROM convert_from($3, 'UTF8') AS name \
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
    pub(crate) create: StoreStatement,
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
}

impl Statements {
    /// Builds the statements for `table`, which is [quoted](quoted).
    pub(super) fn on(table: String) -> Self {
        let max_key = KeyValueRequest::MAX_KEY;
        let max_value = KeyValueRequest::MAX_VALUE;
        let max_values = KeyValueRequest::MAX_VALUES;
        let max_number = u64::MAX;
        let nameable = format!("CASE WHEN octet_length(key) <= {max_key} THEN key END");
        let number = |value: &str| format!("encode({value}, 'escape')::numeric");
        let sum = format!("{} + {}", number("held.value"), number("excluded.value"));
        Self {
            create: repeatable(format!(
                "CREATE TABLE IF NOT EXISTS {table} (\
                 provider bytea NOT NULL, bucket bytea NOT NULL, digest bytea NOT NULL CHECK (digest = sha256(key)), \
                 key bytea NOT NULL, value bytea NOT NULL, PRIMARY KEY (provider, bucket, digest))"
            )),
            get: repeatable(format!(
                "SELECT CASE WHEN octet_length(value) <= {max_value} THEN value END FROM {table} \
                 WHERE provider = $1 AND bucket = $2 AND digest = sha256($3)"
            )),
            get_many: repeatable(format!(
                "SELECT place, total, CASE WHEN total <= {max_values} THEN value END FROM (\
                 SELECT asked.place, held.value, sum(octet_length(held.value)) OVER () AS total \
                 FROM unnest($3) WITH ORDINALITY AS asked (key, place) CROSS JOIN LATERAL (\
                 SELECT value FROM {table} WHERE provider = $1 AND bucket = $2 AND digest = sha256(asked.key) LIMIT 1) \
                 AS held) AS found"
            )),
            exists: repeatable(format!(
                "SELECT 1 FROM {table} WHERE provider = $1 AND bucket = $2 AND digest = sha256($3)"
            )),
            list: repeatable(format!(
                "SELECT digest, {nameable} FROM {table} WHERE provider = $1 AND bucket = $2 AND digest >= $3 \
                 ORDER BY digest LIMIT {LISTED}"
            )),
            list_all: repeatable(format!(
                "SELECT bucket, digest, {nameable} FROM {table} WHERE provider = $1 AND (bucket, digest) > ($2, $3) \
                 ORDER BY bucket, digest LIMIT {}",
                KeyValueRequest::MAX_KEYS
            )),
            set: write(format!(
                "INSERT INTO {table} (provider, bucket, digest, key, value) VALUES ($1, $2, sha256($3), $3, $4) \
                 ON CONFLICT (provider, bucket, digest) DO UPDATE SET value = excluded.value"
            )),
            set_many: write(format!(
                "INSERT INTO {table} (provider, bucket, digest, key, value) \
                 SELECT $1, $2, sha256(pair.key), pair.key, pair.value FROM unnest($3, $4) AS pair (key, value) \
                 ON CONFLICT (provider, bucket, digest) DO UPDATE SET value = excluded.value"
            )),
            increment: write(format!(
                "INSERT INTO {table} AS held (provider, bucket, digest, key, value) \
                     VALUES ($1, $2, sha256($3), $3, $4) \
                     ON CONFLICT (provider, bucket, digest) DO UPDATE SET value = decode(({sum})::text, 'escape') \
                     WHERE CASE WHEN octet_length(held.value) <= {MAX_DIGITS} \
                     AND encode(held.value, 'escape') ~ '^[+]?[0-9]+$' THEN {sum} <= {max_number} ELSE false END \
                     RETURNING value"
            )),
            // The rows are first locked in the order of `$3`, so that two requests can't deadlock.
            delete: write(format!(
                "WITH found AS MATERIALIZED (SELECT held.* FROM unnest($3) AS asked (key) CROSS JOIN LATERAL (\
                 SELECT provider, bucket, digest FROM {table} \
                 WHERE provider = $1 AND bucket = $2 AND digest = sha256(asked.key) FOR UPDATE) AS held) \
                 DELETE FROM {table} AS held USING found WHERE held.provider = found.provider \
                 AND held.bucket = found.bucket AND held.digest = found.digest"
            )),
            table,
        }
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
