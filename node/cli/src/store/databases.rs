//! Chooses the database of an import or an export.

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::SqlRequest;
use wattle_contracts::record::App;
use wattle_node_api::{DATABASES_QUESTION, DataLine};

use crate::data_access::StoreArgs;

/// The databases of a store that its app names, or that have tables. Opening one creates it, so empty ones don't count.
pub(super) struct KnownDatabases<'a> {
    store: &'a ComponentId,
    names: BTreeSet<String>,
}

impl<'a> KnownDatabases<'a> {
    /// Those in the migrations and the grants of `app`.
    pub(super) fn declared(app: Option<&App>, store: &'a ComponentId) -> Self {
        let links = app.iter().flat_map(|app| &app.links).filter(|link| link.to == store.name);
        let mut names: BTreeSet<_> =
            links.flat_map(|link| link.options.grant.databases.clone()).collect();
        if let Some(migrations) =
            app.and_then(|app| app.providers.get(&store.name)?.migrations.as_ref())
        {
            names.extend(migrations.by_database().into_keys().map(String::from));
        }
        Self { store, names }
    }

    /// Adds those that have tables.
    pub(super) async fn add_stored(&mut self, at: &StoreArgs) -> Result<()> {
        let mut add = |line| {
            if let DataLine::Keys(names) = line {
                self.names.extend(names);
            }
            Ok(true)
        };
        at.ask(self.store, (DATABASES_QUESTION, &()), &mut add).await.map(drop)
    }

    /// The database that is `named`, or else the obvious one.
    pub(super) fn choose(&self, named: Option<&str>) -> Result<String> {
        let Self { store, names } = self;
        let wanted = named.unwrap_or(SqlRequest::DEFAULT);
        if names.is_empty() || names.contains(wanted) {
            return Ok(wanted.into());
        }

        let all = Vec::from_iter(names.iter().cloned()).join(", ");
        match named {
            None if names.len() == 1 => {
                eprintln!("wattle: note: using the store's only database, `{all}`");
                Ok(all)
            }
            None => bail!("`{store}` has several databases; choose one with --database: {all}"),
            Some(_) => bail!(
                "`{store}` has no database `{wanted}`, only {all}: correct the name, or add --create-database"
            ),
        }
    }
}
