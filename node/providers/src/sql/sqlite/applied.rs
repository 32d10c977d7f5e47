//! Reads the databases of a replica as they were at one moment, while further effects are applied.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use futures::future::{self, BoxFuture};
use futures::{FutureExt as _, StreamExt as _, stream};
use tokio::task::spawn_blocking;
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlReply, SqlStatement};

use super::checksums::PAGE_BYTES;
use super::replica::{Source, View};
use super::{FILE, ReadOnlyFile, SqliteDatabases};
use crate::error::BackendError;
use crate::sql::{Databases, StreamedDatabase, Transaction};

/// The size of one read of a file, in bytes, and the number of reads under way.
const PART_BYTES: usize = 256 * PAGE_BYTES;
const CONCURRENT_READS: usize = 2;

/// The bytes of the header that select the journal mode, and their value without a log: <https://sqlite.org/fileformat.html>.
const FORMAT_VERSIONS: Range<usize> = 18..20;
const ROLLBACK_JOURNAL: u8 = 1;

/// A view of each database, by name.
pub(crate) struct AppliedDatabases(BTreeMap<String, ReadOnlyFile>);

impl AppliedDatabases {
    pub(crate) fn new(folder: &Path, refusal: &str) -> anyhow::Result<Self> {
        let open = |(name, view)| (name, ReadOnlyFile::of_view(view, refusal.to_owned()));
        Ok(Self(views_in(folder)?.into_iter().map(open).collect()))
    }

    fn get(&self, database: &str) -> Result<&ReadOnlyFile, SqlError> {
        self.0.get(database).ok_or_else(|| {
            SqlError::new(
                SqlErrorKind::NoSuchTable,
                format!("this state of the store has no database `{database}`"),
            )
        })
    }
}

impl Databases for AppliedDatabases {
    fn run<'a>(
        &'a self,
        database: &'a str,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        Box::pin(async move { Databases::run(self.get(database)?, database, statement).await })
    }

    fn begin<'a>(
        &'a self,
        database: &'a str,
    ) -> BoxFuture<'a, Result<Box<dyn Transaction>, SqlError>> {
        Box::pin(async move { self.get(database)?.begin(database).await })
    }

    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(async move {
            future::try_join_all(self.0.values().map(Databases::check)).await.map(drop)
        })
    }

    fn names(&self) -> Option<Vec<String>> {
        Some(self.0.keys().cloned().collect())
    }
}

pub(crate) fn applied_files(folder: &Path) -> anyhow::Result<Vec<StreamedDatabase>> {
    let mut files = Vec::new();
    for (name, view) in views_in(folder)? {
        let size = view.size()?;
        let reads = stream::iter((0..size).step_by(PART_BYTES)).map(move |start| {
            let view = Arc::clone(&view);
            spawn_blocking(move || read_part(&view, start)).map(|outcome| outcome?)
        });
        files.push(StreamedDatabase {
            name,
            size,
            parts: reads.buffered(CONCURRENT_READS).boxed(),
        });
    }
    Ok(files)
}

fn views_in(folder: &Path) -> anyhow::Result<Vec<(String, Arc<View>)>> {
    let mut views = Vec::new();
    for name in SqliteDatabases::new(folder).names().context("the databases can't be listed")? {
        let source = Source::of(&folder.join(&name).join(FILE))?;
        source.check_settled()?;
        let Source::Replica(view) = &source else { bail!("the databases are closed") };
        views.push((name, Arc::clone(view)));
    }
    Ok(views)
}

fn read_part(view: &View, start: u64) -> anyhow::Result<Bytes> {
    let mut part = vec![0; (view.size()? - start).min(PART_BYTES as u64) as usize];
    for (page, at) in part.chunks_mut(PAGE_BYTES).zip((start..).step_by(PAGE_BYTES)) {
        match view.read(at, page) {
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                bail!("an SQL database differs from its checksums")
            }
            read => read?,
        }
    }

    // The file must be readable without a log beside it.
    if let Some(versions) = part.get_mut(FORMAT_VERSIONS).filter(|_| start == 0) {
        versions.fill(ROLLBACK_JOURNAL);
    }
    Ok(part.into())
}
