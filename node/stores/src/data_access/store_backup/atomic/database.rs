//! Imports the backup of an SQL store, unless it changes several databases: no transaction spans two.

use std::collections::BTreeMap;
use std::io::Read as _;

use anyhow::{Result, ensure};
use futures::FutureExt as _;
use tokio::task::spawn_blocking;
use wattle_contracts::message::OutboxTag;
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlReply};
use wattle_node_providers::sql::Databases;

use super::{in_doubt, not_imported};
use crate::data_access::DataAccess;
use crate::data_access::store_backup::format::{Record, Section};
use crate::data_access::store_backup::{ServedStore, load, names_of};

/// The offset of the schema's root page in an SQLite file, and its start if it is a leaf without rows.
const SCHEMA_OFFSET: u64 = 100;
const EMPTY_LEAF: [u8; 5] = [13, 0, 0, 0, 0];

/// Imports the checked `records`. A database that has a schema neither there nor in the store stays as it is.
pub(super) async fn import(
    node: &DataAccess,
    store: &ServedStore,
    all: &dyn Databases,
    records: Section,
    source: Option<OutboxTag>,
    replace: bool,
) -> Result<()> {
    let mut files = spawn_blocking(move || files_with_schema(records)).await??;
    let mut changed: Vec<_> = files.keys().cloned().collect();
    for name in names_of(all)? {
        if !files.contains_key(&name) && has_schema(all, &name).await {
            changed.push(name);
        }
    }
    ensure!(
        changed.len() <= 1,
        "the backup replaces or empties several databases (`{}`), which can't be atomic, so nothing was imported; to \
         accept that a failure leaves only some of them replaced, add --allow-partial",
        changed.join("`, `")
    );

    let work = async {
        let Some(name) = changed.first() else { return Ok(()) };
        load::import(store, all, &node.uploads, name, files.remove(name), source).await
    };
    let work = work.boxed();
    let outcome = if replace { node.undoably(&store.id, None, work).await } else { work.await };
    store.providers.forget_schema(&store.id);

    outcome.map_err(|error| match error.downcast_ref::<SqlError>() {
        Some(cause) if cause.kind == SqlErrorKind::Unavailable => in_doubt(&error),
        _ => not_imported(&error),
    })
}

/// The SQLite files among `records` that are not blank, by name. Blocks.
fn files_with_schema(mut records: Section) -> Result<BTreeMap<String, Section>> {
    let mut files = BTreeMap::new();
    while let Some((Record::Database(name), file)) = records.next_record()? {
        let mut start = Vec::new();
        if let Ok(mut root) = file.range(SCHEMA_OFFSET, EMPTY_LEAF.len() as u64) {
            root.read_to_end(&mut start)?;
        }
        if file.size() > 0 && start != EMPTY_LEAF {
            files.insert(name, file);
        }
    }
    Ok(files)
}

/// A database that can't be read may have one.
async fn has_schema(all: &dyn Databases, name: &str) -> bool {
    let reply = all.run(name, load::query("SELECT 1 FROM sqlite_schema LIMIT 1".into())).await;
    !matches!(reply, Ok(SqlReply::Rows(found)) if found.rows.is_empty())
}
