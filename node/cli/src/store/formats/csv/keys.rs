//! The keys of a key-value store as CSV, converted from and to its backup.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufWriter, Read, Write as _};
use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use futures::TryStreamExt as _;
use futures::stream::BoxStream;
use rusqlite::types::{Value, ValueRef};
use serde_json::json;
use wattle_contracts::id::ComponentId;
use wattle_node_local::timestamp;
use wattle_node_stores::data_access::BackupRecord;

use super::reader::Reader;
use super::writer::Writer;
use super::{Column, Style};
use crate::store::backup::seal;
use crate::store::formats::sqlite_file;

/// A smaller number is probably in seconds.
const MIN_EXPIRY_MILLIS: i64 = 100_000_000_000;

/// The expiry is in milliseconds since the Unix epoch.
fn columns() -> [Column; 4] {
    [
        Column::new("bucket", "text", false),
        Column::new("key", "text", false),
        Column::new("value", "text", true),
        Column::new("expires_at", "integer", false),
    ]
}

/// Converts the file `from` into the backup `to` of `store`, which provides `contract`. Returns the number of keys that have not expired.
pub(in crate::store) fn read(
    from: &Path,
    style: Style,
    store: &ComponentId,
    contract: &str,
    to: &Path,
) -> Result<u64> {
    let reader = Reader::open(from, &columns(), style)?;
    let seen = sqlite_file::create(&sqlite_file::beside(to, "-keys"))?;
    seen.execute_batch(
        "BEGIN; CREATE TABLE seen (bucket, key, PRIMARY KEY (bucket, key)) WITHOUT ROWID",
    )?;
    let mut remember = seen.prepare("INSERT OR IGNORE INTO seen VALUES (?1, ?2)")?;

    let mut out = BufWriter::new(File::create_new(to)?);
    let now = timestamp::now().0;
    let [contract, store, taken_at] =
        [json!(contract), json!(store), json!(timestamp::rfc3339(now))];
    writeln!(
        out,
        r#"{{"wattle-store-backup":1,"contract":{contract},"store":{store},"taken_at":{taken_at}}}"#
    )?;

    let mut expired = 0;
    let count = reader.read(&mut |_, values| {
        let mut row: BTreeMap<&str, Value> =
            reader.columns().map(|column| column.name.as_str()).zip(values).collect();
        let bucket = text(row.remove("bucket"))?.unwrap_or_else(|| "default".into());
        let key = text(row.remove("key"))?.context("it has no `key`")?;
        let value = match row.remove("value") {
            Some(Value::Blob(bytes)) => bytes,
            other => text(other)?.context("it has no `value`")?.into_bytes(),
        };
        let expires_at = match row.remove("expires_at") {
            Some(Value::Integer(millis @ MIN_EXPIRY_MILLIS..)) => Some(millis.unsigned_abs()),
            Some(Value::Null) | None => None,
            Some(_) => bail!("`expires_at` must be in milliseconds since 1970"),
        };
        ensure!(
            remember.execute([&bucket, &key])? == 1,
            "an earlier line has the same key: remove one of them"
        );
        expired += u64::from(expires_at.is_some_and(|at| at <= now));

        writeln!(out, "{}", json!([BackupRecord::Key { bucket, key, expires_at }, value.len()]))?;
        Ok(out.write_all(&value)?)
    })?;
    if expired > 0 {
        eprintln!(
            "wattle: note: keys whose `expires_at` has passed are left out: {expired} of {count}"
        );
    }
    seal(&out.into_inner()?)?;
    Ok(count - expired)
}

/// Writes the keys among the `records` of a backup to the file `to`, and returns their number.
pub(in crate::store) async fn write(
    mut records: BoxStream<'static, Result<(BackupRecord, impl Read)>>,
    is_raw: bool,
    to: &Path,
) -> Result<u64> {
    let columns = columns();
    let mut writer = Writer::create(to, &columns, is_raw)?;
    while let Some((record, mut content)) = records.try_next().await? {
        let BackupRecord::Key { bucket, key, expires_at } = record else { continue };
        let mut bytes = Vec::new();
        content.read_to_end(&mut bytes)?;
        let is_text = str::from_utf8(&bytes).is_ok() && !bytes.contains(&0);
        let value = if is_text { ValueRef::Text(&bytes) } else { ValueRef::Blob(&bytes) };
        let expiry =
            expires_at.map(i64::try_from).transpose()?.map_or(ValueRef::Null, ValueRef::Integer);
        writer.write(&[bucket.as_str().into(), key.as_str().into(), value, expiry])?;
    }
    writer.finish()
}

fn text(value: Option<Value>) -> Result<Option<String>> {
    match value {
        Some(Value::Text(text)) => Ok(Some(text)),
        Some(Value::Null) | None => Ok(None),
        Some(_) => bail!("a bucket or key must be text: put it in double quotes"),
    }
}
