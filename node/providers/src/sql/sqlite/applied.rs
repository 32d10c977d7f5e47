//! Queries on the databases of a replica as they were at one moment, while further effects are applied.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, bail};
use futures::future::{self, BoxFuture};
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlReply, SqlStatement};

use super::replica::Source;
use super::{FILE, ReadOnlyFile, SqliteDatabases};
use crate::error::BackendError;
use crate::sql::{Databases, Transaction};

/// A view of each database, by name.
pub(crate) struct AppliedDatabases(BTreeMap<String, ReadOnlyFile>);

impl AppliedDatabases {
    pub(crate) fn new(folder: &Path, refusal: &str) -> anyhow::Result<Self> {
        let mut views = BTreeMap::new();
        for name in SqliteDatabases::new(folder).names().context("the databases can't be listed")? {
            let source = Source::of(&folder.join(&name).join(FILE))?;
            source.check_settled()?;
            let Source::Replica(view) = &source else { bail!("the databases are closed") };
            views.insert(name, ReadOnlyFile::of_view(Arc::clone(view), refusal.to_owned()));
        }
        Ok(Self(views))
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
