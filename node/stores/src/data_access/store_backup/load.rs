//! Writes a backup into a store.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::path::PathBuf;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use futures::{StreamExt as _, TryStreamExt as _, future};
use tempfile::TempDir;
use tokio::task::spawn_blocking;
use wattle_contracts::message::OutboxTag;
use wattle_contracts::provider::{
    BlobOperation, BlobRequest, KeyValueOperation as Op, KeyValueRequest, SqlErrorKind, SqlReply,
    SqlRequest, SqlStatement, SqlValue, StoredValue,
};
use wattle_node_providers::pauses::check_bucket;
use wattle_node_providers::sql::{APP_TABLES, Databases, UNDELIVERED_TABLES, mark_source};
use wattle_node_storage::state::IMPORT_JOURNAL;

use super::format::{Record, Section};
use super::{CONCURRENCY, Contents, ServedStore, Uploads, names_of};
use crate::data_access::BackgroundDrop;
use crate::keys::KeyWriter;

/// The databases or containers of a checked backup.
pub(super) struct Parts {
    pub(super) names: BTreeSet<String>,
    /// The store that they are from, if it is another one.
    pub(super) source: Option<OutboxTag>,
}

/// Restores `backup`, and returns the number of keys, databases or objects that it has written.
pub(super) async fn load(
    store: &ServedStore,
    uploads: &Uploads,
    backup: Section,
    replace: bool,
) -> Result<u64> {
    load_into(store, store.open().await?, None, uploads, backup, replace).await
}

/// Like [`load`], for a store that is open. If its `known` databases are given, it does not empty any that is newer.
pub(super) async fn load_into(
    store: &ServedStore,
    contents: Contents,
    known: Option<&BTreeSet<String>>,
    uploads: &Uploads,
    mut backup: Section,
    replace: bool,
) -> Result<u64> {
    let parts = check_backup(store, &contents, &mut backup).await?;
    if replace {
        store.abandon_import(&contents).await?;
    } else {
        store.await_import().await?;
        ensure_empty(store, &contents).await?;
    }

    let written = overwrite(store, &contents, &parts, known, uploads, backup).await;
    if matches!(contents, Contents::Databases(_)) {
        store.providers.forget_schema(&store.id);
    }
    written.map_err(|error| {
        anyhow!(
            "{error:#}; `{0}` may have only a part of the backup now: repeat the restore, with --replace for a file. If the store is \
             damaged, first run: wattle store repair {0}",
            store.id
        )
    })
}

/// Checks that `backup` fits the store, and advances it to its records.
pub(super) async fn check_backup(
    store: &ServedStore,
    contents: &Contents,
    backup: &mut Section,
) -> Result<Parts> {
    let head = backup.head()?;
    ensure!(
        head.contract == store.contract,
        "the file is a backup of `{}` ({}), but `{}` provides {}",
        head.store,
        head.contract,
        store.id,
        store.contract
    );

    let parts = check(backup.clone(), contents)
        .await
        .context("the backup is invalid, so nothing was changed")?;
    let stated = store.backup_site.as_deref();
    Ok(Parts {
        source: store.instance.as_ref().and_then(|it| head.other_source(it, stated)),
        ..parts
    })
}

/// Replaces the data with the checked `records`, entry by entry, and returns their number.
pub(super) async fn overwrite(
    store: &ServedStore,
    contents: &Contents,
    parts: &Parts,
    known: Option<&BTreeSet<String>>,
    uploads: &Uploads,
    records: Section,
) -> Result<u64> {
    clear(store, contents, &parts.names, known, uploads).await?;
    let at_once = match contents {
        Contents::Keys => return write_keys(store, records).await,
        // A database is copied as a whole first.
        Contents::Databases(_) => 1,
        Contents::Containers(_) => CONCURRENCY,
    };

    let mut count = 0;
    let mut batches = records.records().chunks(at_once);
    while let Some(batch) = batches.next().await {
        let mut writes = Vec::new();
        for found in batch {
            let (record, bytes) = found?;
            writes.push(write(store, contents, uploads, record, bytes, parts.source));
        }
        // A write that was dropped after the failure of another could still arrive, in the middle of a rollback.
        for is_entry in future::join_all(writes).await {
            count += u64::from(is_entry?);
        }
    }
    Ok(count)
}

/// Fails if the store has a key, a row, an object or a message that waits.
pub(super) async fn ensure_empty(store: &ServedStore, contents: &Contents) -> Result<()> {
    let mut has_data = false;
    let mut is_sending = false;
    match contents {
        Contents::Keys => {
            let mut cursor = None;
            loop {
                let page = store.keys(cursor).await?;
                (has_data, cursor) = (!page.keys.is_empty(), page.next);
                if has_data || cursor.is_none() {
                    break;
                }
            }
        }
        Contents::Databases(all) => {
            for database in names_of(&**all)? {
                has_data |= has_rows(&**all, &database).await?;
                is_sending |= has_messages(&**all, &database).await?;
            }
        }
        Contents::Containers(all) => {
            for container in all.names().await? {
                has_data |= !all.list(&container, None).await?.0.is_empty();
            }
        }
    }
    ensure!(
        !has_data,
        "`{}` has data, so nothing was restored; to delete that data, add --replace",
        store.id
    );
    ensure!(
        !is_sending,
        "messages wait in the outbox of `{}` (see: wattle message outbox) or are scheduled there (table \
         `wattle_outbox_later`), so nothing was restored; to delete them, add --replace",
        store.id
    );
    Ok(())
}

/// The names of the app's tables.
pub(super) async fn tables_of(all: &dyn Databases, database: &str) -> Result<Vec<SqlValue>> {
    let SqlReply::Rows(tables) = all.run(database, query(APP_TABLES.into())).await? else {
        bail!("the tables of `{database}` can't be listed")
    };
    Ok(tables.rows.into_iter().flatten().collect())
}

pub(super) fn query(text: String) -> SqlStatement {
    SqlStatement { text, parameters: Vec::new(), returns_rows: true }
}

pub(super) async fn has_rows(all: &dyn Databases, database: &str) -> Result<bool> {
    for table in tables_of(all, database).await? {
        let SqlValue::Text(table) = table else { continue };
        match all
            .run(
                database,
                query(format!("SELECT 1 FROM \"{}\" LIMIT 1", table.replace('"', "\"\""))),
            )
            .await
        {
            Ok(SqlReply::Rows(found)) if found.rows.is_empty() => {}
            // A virtual table that can't be scanned may have rows.
            Err(error) if error.kind != SqlErrorKind::Syntax => return Err(error.into()),
            _ => return Ok(true),
        }
    }
    Ok(false)
}

async fn has_messages(all: &dyn Databases, database: &str) -> Result<bool> {
    for table in UNDELIVERED_TABLES {
        match all.run(database, query(format!("SELECT 1 FROM {table} LIMIT 1"))).await {
            Ok(SqlReply::Rows(found)) if !found.rows.is_empty() => return Ok(true),
            Err(error) if error.kind != SqlErrorKind::NoSuchTable => return Err(error.into()),
            _ => {}
        }
    }
    Ok(false)
}

/// Checks all records against the contract's limits.
pub(super) async fn check(backup: Section, contents: &Contents) -> Result<Parts> {
    let (mut records, mut parts) = (backup.records(), BTreeSet::new());
    while let Some(found) = records.try_next().await? {
        match (found, contents) {
            ((Record::Key { bucket, key, .. }, value), Contents::Keys) => {
                check_bucket(&bucket).map_err(|error| anyhow!(error.message))?;
                KeyValueRequest { bucket, operation: Op::Get(key) }.check()?;
                KeyValueRequest::check_values(usize::try_from(value.size())?)?;
            }
            ((Record::Database(name), _), Contents::Databases(_)) => {
                SqlRequest::check_name(&name)?;
                parts.insert(name);
            }
            ((Record::Container(name), _), Contents::Containers(_)) => {
                BlobRequest { container: name.clone(), operation: BlobOperation::CreateContainer }
                    .check()?;
                parts.insert(name);
            }
            ((Record::Object { container, name }, _), Contents::Containers(_))
                if parts.contains(&container) =>
            {
                BlobRequest::check_object(&name)?;
            }
            _ => bail!("a record does not belong to this kind of store"),
        }
    }
    Ok(Parts { names: parts, source: None })
}

/// Deletes all data that the backup does not replace as a whole, and creates its containers.
async fn clear(
    store: &ServedStore,
    contents: &Contents,
    parts: &BTreeSet<String>,
    known: Option<&BTreeSet<String>>,
    uploads: &Uploads,
) -> Result<()> {
    match contents {
        Contents::Keys => KeyWriter::new(store).clear().await?,
        Contents::Databases(all) => {
            for name in names_of(&**all)? {
                if !parts.contains(&name) && known.is_none_or(|known| known.contains(&name)) {
                    import(store, &**all, uploads, &name, None, None).await?;
                }
            }
        }
        Contents::Containers(all) => {
            let mut names = all.names().await?;
            names.retain(|name| name != IMPORT_JOURNAL);
            for name in names {
                let deleted =
                    if parts.contains(&name) { all.clear(&name) } else { all.remove(&name) };
                deleted.await?;
            }
            for name in parts {
                all.create(name).await?;
            }
        }
    }
    Ok(())
}

/// Returns the number of keys that have not expired.
async fn write_keys(store: &ServedStore, backup: Section) -> Result<u64> {
    let mut writer = KeyWriter::new(store);
    let mut records = backup.records();
    while let Some((Record::Key { bucket, key, expires_at }, bytes)) = records.try_next().await? {
        let parts: Vec<_> = bytes.data().try_collect().await.map_err(anyhow::Error::msg)?;
        let value = StoredValue { value: parts.concat(), expires_at_millis: expires_at };
        writer.write(((bucket, key), Some(value))).await?;
    }
    writer.flush().await?;
    Ok(writer.count().read.entries)
}

/// Writes one database or object, and returns whether it counts as an entry.
async fn write(
    store: &ServedStore,
    contents: &Contents,
    uploads: &Uploads,
    record: Record,
    bytes: Section,
    source: Option<OutboxTag>,
) -> Result<bool> {
    match (record, contents) {
        (Record::Database(name), Contents::Databases(all)) => {
            import(store, &**all, uploads, &name, Some(bytes), source).await?
        }
        (Record::Object { container, name }, Contents::Containers(all)) => {
            all.write(&container, &name, bytes.data()).await?
        }
        _ => return Ok(false),
    }
    Ok(true)
}

/// Replaces the database `name` with the file in `bytes`, or with an empty one. See [`Parts::source`].
pub(super) async fn import(
    store: &ServedStore,
    all: &dyn Databases,
    uploads: &Uploads,
    name: &str,
    bytes: Option<Section>,
    source: Option<OutboxTag>,
) -> Result<()> {
    let (_folder, path) = extract(uploads, bytes).await?;

    let failed = || format!("can't restore the database `{name}`");
    if let Some(source) = source {
        let path = path.clone();
        let provider = store.id.clone();
        spawn_blocking(move || mark_source(&path, source, &provider))
            .await?
            .with_context(failed)?;
    }
    all.import(name, path, &store.id).await.with_context(failed)
}

/// Writes the database in `bytes`, or an empty one, to a file. It is deleted with the returned folder.
pub(super) async fn extract(
    uploads: &Uploads,
    bytes: Option<Section>,
) -> Result<(BackgroundDrop<TempDir>, PathBuf)> {
    let folder = BackgroundDrop::from(uploads.scratch()?);
    let path = folder.path().join("database");
    let mut file = File::create(&path)?;
    if let Some(mut bytes) = bytes {
        spawn_blocking(move || io::copy(&mut bytes, &mut file)).await??;
    }
    Ok((folder, path))
}
