//! `wattle store import`.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use rusqlite::Connection;
use serde_json::{Value, json};
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::{Migration, ProviderSpec, ReplicationMode};
use wattle_node_api::{
    DataLine, IMPORT_STORE_QUESTION, ImportRequest, ImportStep, ImportedRows, SQL_QUESTION,
    SqlCell, SqlQuery,
};
use wattle_node_providers::sql::{APP_TABLES, drop_outbox, record_migrations, recorded_migrations};

use super::backup::{Atomicity, Restore, note_inbox};
use super::bytes;
use super::databases::KnownDatabases;
use super::formats::csv::{self, Column, DecimalMark, Style};
use super::formats::{ContentArgs, Format, dump, entries_of, extension, sqlite_file};
use super::scratch::{Scratch, private_place};
use super::upload::Upload;
use crate::age::{Decryption, is_encrypted};
use crate::data_access::{StoreArgs, spec_of};
use crate::output::{counted, print_outcome, spinner};
use crate::site::declared_app;

/// Timeout of the query for a table's columns.
const QUERY_TIMEOUT_MILLIS: u64 = 30_000;

/// The values of `--at-migration` for a database that has none, unless a migration has the number 0.
const NO_MIGRATION: [&str; 2] = ["none", "0"];

#[derive(Args)]
pub(crate) struct Import {
    /// The store, named by its provider.
    #[arg(value_name = "APP/STORE")]
    store: ComponentId,
    /// An SQLite file, an SQL dump, CSV, or the backup of a store.
    file: PathBuf,
    #[command(flatten)]
    decryption: Decryption,
    /// The temporary file with the content of an encrypted one.
    #[arg(skip)]
    decrypted: Option<PathBuf>,
    #[command(flatten)]
    content: ContentArgs,
    /// Delete the data that the file lacks: that of the database, or with --table the other rows.
    #[arg(long)]
    replace: bool,
    /// Import even if a failure could leave a part of the file: into an external store, with a node that may run Wattle 0.3,
    /// from a backup that changes several databases, or of much data into an each-side store.
    #[arg(long)]
    allow_partial: bool,
    /// Create the database of --database, although the store has others.
    #[arg(long, requires = "database")]
    create_database: bool,
    /// The last of the app's migrations that the database has already, by number or name, or `none`. Later ones then run.
    #[arg(long, value_name = "N")]
    at_migration: Option<String>,
    /// The decimal mark in CSV, if its numbers don't show it.
    #[arg(long, value_name = "MARK")]
    decimal: Option<DecimalMark>,
    #[command(flatten)]
    at: StoreArgs,
}

impl Import {
    pub(super) async fn run(mut self) -> Result<()> {
        let scratch = if is_encrypted(&self.file) {
            let scratch = Scratch::ignored_in(&private_place(&self.at.node)?)?;
            self.decrypted = Some(self.decrypt(&scratch).with_context(|| self.refusal())?);
            scratch
        } else {
            Scratch::new_in(&std::env::temp_dir())?
        };

        let store = &self.store;
        let format = self.content.format_of(self.source()).with_context(|| self.refusal())?;
        let app = declared_app(&self.at.node.client()?, store).await?;
        let spec = spec_of(app.as_ref(), store)?;
        self.content.check(format, store, &spec.kind)?;
        let is_database = matches!(format, Format::Sqlite | Format::Sql);
        ensure!(
            is_database || self.at_migration.is_none(),
            "--at-migration is only for SQLite files and dumps"
        );
        ensure!(format == Format::Csv || self.decimal.is_none(), "--decimal is only for CSV");

        if spec.kind.is_sql() && format != Format::Backup && !self.create_database {
            let mut known = KnownDatabases::declared(app.as_ref(), store);
            known.add_stored(&self.at).await?;
            self.content.database = Some(known.choose(self.content.database.as_deref())?);
        }

        let converted = scratch.file("import");
        let (details, amount) = match (format, &self.content.table) {
            (Format::Backup, _) => self.restore(self.source(), spec).await?,
            (Format::Csv, Some(table)) => self.import_rows(table, spec, &converted).await?,
            (Format::Csv, None) => {
                let keys = csv::keys::read(
                    self.source(),
                    self.style(),
                    store,
                    spec.kind.contract(),
                    &converted,
                );
                self.check_rows(keys)?;
                self.restore(&converted, spec).await?
            }
            (Format::Sqlite | Format::Sql, _) => {
                let tables = self
                    .convert_database(format, spec, &converted)
                    .with_context(|| self.refusal())?;
                self.send(&converted).await?;
                note_inbox(app.as_ref(), store);
                let size = converted.metadata()?.len();
                (
                    json!({ "tables": tables, "bytes": size }),
                    format!("{} ({})", counted(tables, "table"), bytes(size)),
                )
            }
        };

        let path = self.file.display();
        let outcome = json!({ "store": store, "file": path.to_string(), "imported": details });
        print_outcome(
            self.at.node.json,
            &outcome,
            &format!("imported {path} into {store}: {amount}\n"),
        )
    }

    /// Decrypts the file into `scratch`, with the ending that tells its format.
    fn decrypt(&self, scratch: &Scratch) -> Result<PathBuf> {
        let path =
            scratch.file("decrypted").with_extension(extension(&self.file).unwrap_or_default());
        self.decryption.decrypt(
            &self.file,
            self.at.node.operator_key(),
            File::create(&path)?.into(),
        )?;
        Ok(path)
    }

    /// The file to read.
    fn source(&self) -> &Path {
        self.decrypted.as_deref().unwrap_or(&self.file)
    }

    /// Restores a backup, and returns the amount as JSON and as text.
    async fn restore(&self, backup: &Path, spec: &ProviderSpec) -> Result<(Value, String)> {
        let restore = Restore {
            file: backup.to_owned(),
            store: self.store.clone(),
            replace: self.replace,
            from_site: None,
            decryption: Decryption::default(),
            at: self.at.clone(),
        };
        let why = match &spec.kind {
            kind if !kind.is_stateful() => "is not embedded",
            kind if kind.is_key_value() => "was switched, or has a node that may run Wattle 0.3",
            _ => "has a node that may run Wattle 0.3",
        };
        let refusal = format!(
            "{}: `{}` {why}, so the import can't be atomic; to accept that a failure leaves a part of the file in the \
             store, add --allow-partial",
            self.refusal(),
            self.store
        );
        let atomicity = if !self.allow_partial {
            Atomicity::Required { refusal: &refusal }
        } else if spec.kind.is_sql() || spec.replication_mode() == Some(ReplicationMode::EachSide) {
            // Their nodes offer one transaction, and refuse a file that does not fit into it only after the upload.
            Atomicity::Unwanted
        } else {
            Atomicity::IfPossible
        };

        let outcome = restore.import(atomicity).await?;
        Ok(entries_of(&outcome, &spec.kind))
    }

    /// Imports CSV by way of the file `converted`, and returns the effect as JSON and as text.
    async fn import_rows(
        &self,
        table: &str,
        spec: &ProviderSpec,
        converted: &Path,
    ) -> Result<(Value, String)> {
        let name = table.to_ascii_lowercase();
        ensure!(
            !name.starts_with("wattle_") && !name.starts_with("sqlite_"),
            "the name `{table}` is reserved for Wattle and SQLite: choose another table"
        );
        let columns = self.columns_of(table).await?;
        ensure!(
            !columns.is_empty() || self.migrations(spec).is_empty(),
            "`{}` has no table `{table}`: correct the name, or create the table in a migration",
            self.store
        );
        self.check_rows(csv::read(self.source(), self.style(), table, &columns, converted))?;

        let Some(DataLine::Imported(rows)) = self.send(converted).await? else {
            bail!("the node has not reported the imported rows")
        };
        let ImportedRows { added, changed, deleted, unchanged } = rows;
        let added = counted(added, "row");
        Ok((
            json!(rows),
            format!("{added} added, {changed} changed, {deleted} deleted, {unchanged} unchanged"),
        ))
    }

    /// Checks the outcome of reading CSV. A failed nightly export must not empty the table.
    fn check_rows(&self, rows: Result<u64>) -> Result<()> {
        let rows = rows.with_context(|| self.refusal())?;
        ensure!(
            rows > 0 || !self.replace,
            "{}: it has no rows, so --replace would delete everything",
            self.refusal()
        );
        Ok(())
    }

    async fn columns_of(&self, table: &str) -> Result<Vec<Column>> {
        let query = SqlQuery {
            database: self.content.database().to_owned(),
            script: Column::query(table),
            timeout_millis: QUERY_TIMEOUT_MILLIS,
        };
        let mut columns = Vec::new();
        let mut collect = |line| {
            let DataLine::Rows(rows) = line else { return Ok(true) };
            for row in rows {
                if let [SqlCell::Text(name), SqlCell::Text(declared), required] = row.as_slice() {
                    columns.push(Column::new(name, declared, *required == SqlCell::Integer(1)));
                }
            }
            Ok(true)
        };
        self.at.ask(&self.store, (SQL_QUESTION, &query), &mut collect).await?;
        Ok(columns)
    }

    /// Writes the database as the store is to have it to the file `to`, and returns its number of tables.
    fn convert_database(&self, format: Format, spec: &ProviderSpec, to: &Path) -> Result<u64> {
        if format == Format::Sql {
            dump::read(self.source(), to)?;
        } else {
            let _spinner = spinner("reading the file");
            sqlite_file::read(self.source(), to)?;
        }

        let database = sqlite_file::open(to)?;
        let wanted = self.migrations(spec);
        self.declare_migrations(&database, &wanted)?;
        let is_behind = recorded_migrations(&database)?.len() < wanted.len();
        sqlite_file::adapt(&database, is_behind)?;
        let undelivered = drop_outbox(&database)?;
        if undelivered > 0 {
            eprintln!(
                "wattle: note: the file's outbox with {} is left out",
                counted(undelivered, "message")
            );
        }
        let tables = sqlite_file::texts(&database, APP_TABLES)?.len() as u64;
        // sqlite3 dumps a misspelt file name as an empty database.
        ensure!(tables > 0, "it has no table");
        Ok(tables)
    }

    /// Makes sure that `database` says which of the `wanted` migrations it has. They would otherwise all run on it.
    fn declare_migrations(&self, database: &Connection, wanted: &[Migration]) -> Result<()> {
        let Some(last) = wanted.last() else {
            ensure!(
                self.at_migration.as_deref().is_none_or(|named| NO_MIGRATION.contains(&named)),
                "`{}` has no migrations for this database: deploy them first, or remove --at-migration",
                self.store
            );
            return Ok(());
        };
        let example = if last.is_named(&last.number.to_string()) {
            format!("{} for {}", last.number, last.path)
        } else {
            last.path.clone()
        };
        let advice = format!(
            "name the last migration that it has with --at-migration: {example}, an earlier one, or `none`"
        );

        let Some(named) = self.at_migration.as_deref() else {
            let recorded = recorded_migrations(database)?;
            ensure!(
                !recorded.is_empty(),
                "`{}` has migrations, and the file records none: {advice}",
                self.store
            );
            if let Err(conflict) = Migration::pending(&recorded, wanted) {
                bail!(
                    "it has other migrations than the app ({conflict}); if its schema is right, {advice}"
                );
            }
            return Ok(());
        };
        ensure!(
            wanted.iter().filter(|it| it.is_named(named)).count() <= 1,
            "several migrations have the version `{named}`: give --at-migration the whole name"
        );
        let count = match wanted.iter().position(|it| it.is_named(named)) {
            Some(place) => place + 1,
            None if NO_MIGRATION.contains(&named) => 0,
            None => bail!("the app has no migration `{named}`: {advice}"),
        };
        Ok(record_migrations(database, wanted.split_at(count).0)?)
    }

    fn migrations(&self, spec: &ProviderSpec) -> Vec<Migration> {
        let all = spec.migrations.as_ref();
        all.and_then(|all| all.by_database().remove(self.content.database())).unwrap_or_default()
    }

    /// Has the node import the SQLite file `path`, and returns its report.
    async fn send(&self, path: &Path) -> Result<Option<DataLine>> {
        let file = File::open(path)?;
        let size = file.metadata()?.len();
        let Some(DataLine::Upload(id)) = self.step(ImportStep::Begin { size }).await? else {
            bail!("the node has not accepted the upload")
        };
        let upload = Upload { at: &self.at, store: &self.store, home: None, id };
        let digest = upload.send(&file, size).await.context("nothing was imported")?;

        let _spinner = spinner("writing to the store, which Ctrl-C no longer stops");
        self.step(ImportStep::Finish { upload: id, digest }).await
    }

    /// Executes `step`, and returns the last line of its response.
    async fn step(&self, step: ImportStep) -> Result<Option<DataLine>> {
        let request = ImportRequest {
            database: self.content.database().to_owned(),
            table: self.content.table.clone(),
            replace: self.replace,
            is_raw: self.content.raw,
            step,
        };
        let mut last = None;
        let mut keep = |line| {
            last = Some(line);
            Ok(true)
        };
        self.at.ask(&self.store, (IMPORT_STORE_QUESTION, &request), &mut keep).await?;
        Ok(last)
    }

    fn style(&self) -> Style {
        Style { is_raw: self.content.raw, mark: self.decimal }
    }

    fn refusal(&self) -> String {
        format!("nothing was imported from {}", self.file.display())
    }
}
