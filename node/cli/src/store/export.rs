//! `wattle store export`: the backup of a store, converted for other programs.

mod extractor;

use std::fs::{self, File, Permissions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use rusqlite::Connection;
use serde_json::json;
use wattle_contracts::id::ComponentId;
use wattle_node_providers::sql::{APP_TABLES, drop_outbox};
use wattle_node_stores::data_access::{BackupRecord, check_backup_head, read_backup};

use self::extractor::DatabaseExtractor;
use super::backup::{Backup, Received, folder_of, receive};
use super::bytes;
use super::databases::KnownDatabases;
use super::formats::{ContentArgs, Format, csv, dump, entries_of, extension, sqlite_file};
use super::office_copy::marked;
use super::scratch::{Scratch, private_place};
use crate::age::Encryption;
use crate::data_access::StoreArgs;
use crate::output::{counted, print_outcome, spinner};
use crate::site::declared_app;

const NOT_EXPORTED: &str = "nothing was exported";

#[derive(Args)]
pub(crate) struct Export {
    /// The store, named by its provider.
    #[arg(value_name = "APP/STORE")]
    store: ComponentId,
    /// The file to write. Its ending chooses the format: .sqlite, .sql, .csv or .backup.
    file: PathBuf,
    #[command(flatten)]
    content: ContentArgs,
    /// Replace an existing file, once the new one is complete.
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    encryption: Encryption,
    #[command(flatten)]
    pub(super) at: StoreArgs,
}

impl Export {
    pub(super) async fn run(mut self) -> Result<()> {
        let store = &self.store;
        let path = self.file.display();
        let kind = self.at.kind_of(store).await?;
        let format = match self.content.stated_format(&self.file) {
            Some(format) => format,
            None if !kind.is_sql() && !kind.is_key_value() => Format::Backup,
            None if extension(&self.file).is_some() => bail!(
                "the ending of {path} is unknown: use .sqlite, .sql, .csv or .backup, or add --format"
            ),
            None if kind.is_sql() => Format::Sqlite,
            None => Format::Backup,
        };
        self.content.check(format, store, &kind)?;
        if kind.is_sql() && format != Format::Backup && self.content.database.is_none() {
            let app = declared_app(&self.at.node.client()?, store).await?;
            let mut known = KnownDatabases::declared(app.as_ref(), store);
            // A history, the office's copy and Wattle 0.3 don't list databases. Any other failure recurs in the backup.
            if self.at.moment.is_none() && known.add_stored(&self.at).await.is_ok() {
                self.content.database = Some(known.choose(None)?);
            }
        }
        self.check_file()?;

        let (mut outcome, (details, amount)) = if format == Format::Backup {
            // A backup goes straight to its file, which an older copy from the office then does not replace.
            let backup = Backup {
                store: store.clone(),
                file: self.file.clone(),
                encryption: self.encryption.clone(),
                replace: self.replace,
                at: self.at.clone(),
            };
            let (outcome, _) = backup.write().await?;
            let entries = entries_of(&outcome, &kind);
            (outcome, entries)
        } else {
            // Unencrypted data must not touch the disk of an encrypted file.
            let (scratch, encrypted) = if self.encryption.is_wanted() {
                let file = self
                    .encryption
                    .create(&self.at.node.client()?, &self.file, self.replace)
                    .await?;
                (Scratch::ignored_in(&private_place(&self.at.node)?)?, Some(file))
            } else {
                (Scratch::new_in(folder_of(&self.file))?, None)
            };
            let source = scratch.file("source");
            let draft = scratch.file("export");
            let (received, (count, unit)) = if kind.is_sql() {
                let received = self.receive_database(&source).await?;
                let database = sqlite_file::open(&source)?;
                (received, self.convert(&database, format, &draft).context(NOT_EXPORTED)?)
            } else {
                let received = self.receive(&mut File::create(&source)?).await?;
                let records = read_backup(File::open(&source)?, received.size)?;
                (received, (csv::keys::write(records, self.content.raw, &draft).await?, "key"))
            };

            // The disk need not write it any more.
            fs::remove_file(source)?;
            let failed = || format!("can't write {path}");
            match encrypted {
                Some(mut file) => {
                    let copied = io::copy(&mut File::open(&draft)?, file.input());
                    self.check_file()?;
                    file.finish(copied.with_context(failed))?;
                }
                None => self.keep(&draft).with_context(failed)?,
            }
            let outcome = marked(json!({ "store": store }), received.copy.as_ref());
            (outcome, (json!({ format!("{unit}s"): count }), counted(count, unit)))
        };
        let size = self.file.metadata()?.len();

        // The backup's outcome also says whether the data is that of the office's copy.
        if let Some(fields) = outcome.as_object_mut() {
            fields.remove("entries");
            fields.insert("file".into(), json!(path.to_string()));
            fields.insert("bytes".into(), json!(size));
            fields.insert("exported".into(), details);
        }
        let text = format!("exported {store} to {path}: {amount} ({})\n", bytes(size));
        print_outcome(self.at.node.json, &outcome, &text)
    }

    fn check_file(&self) -> Result<()> {
        let path = self.file.display();
        ensure!(
            self.file != Path::new("-"),
            "an export needs a file; to print rows, use: wattle store sql --csv"
        );
        ensure!(
            self.encryption.is_wanted() || self.file.extension().is_none_or(|last| last != "age"),
            "{path} would not be encrypted: add --encrypt-to KEY, or choose another name"
        );
        if let Ok(other) = self.file.symlink_metadata() {
            ensure!(other.is_file(), "{path} is not a regular file: choose another name");
            ensure!(
                self.replace || other.len() == 0,
                "{path} exists: choose another name, or add --replace"
            );
        }
        for suffix in ["-wal", "-journal"] {
            ensure!(
                !sqlite_file::beside(&self.file, suffix).exists(),
                "SQLite would apply {path}{suffix} to the new file: close the program that uses it, or choose another name"
            );
        }
        Ok(())
    }

    async fn receive(&self, out: &mut dyn Write) -> Result<Received> {
        receive(&self.at, &self.store, out, &self.file).await.context(NOT_EXPORTED)
    }

    /// Writes the chosen database to the file `to`.
    async fn receive_database(&self, to: &Path) -> Result<Received> {
        let store = &self.store;
        let wanted = self.content.database();
        let mut extractor = DatabaseExtractor::new(wanted, File::create(to)?);
        let received = self.receive(&mut extractor).await?;

        let mut names = extractor.finish().context(NOT_EXPORTED)?;
        let is_found = names.remove(wanted);
        let others = Vec::from_iter(names).join(", ");
        if !is_found {
            ensure!(!others.is_empty(), "`{store}` has no database yet");
            bail!("`{store}` has no database `{wanted}`; choose one with --database: {others}");
        }
        if !others.is_empty() && self.content.database.is_none() {
            let tables = sqlite_file::texts(&sqlite_file::open(to)?, APP_TABLES)?;
            ensure!(
                !tables.is_empty(),
                "the database `{wanted}` of `{store}` has no table; choose one with --database: {others}"
            );
        }
        if !others.is_empty() && self.content.table.is_none() {
            eprintln!(
                "wattle: note: this is the database `{wanted}`; export the others with --database: {others}"
            );
        }
        Ok(received)
    }

    /// Writes `database` to the file `to`. Returns the number of its rows or tables, and that noun.
    fn convert(
        &self,
        database: &Connection,
        format: Format,
        to: &Path,
    ) -> Result<(u64, &'static str)> {
        let spinner = spinner("writing the file");
        if let Some(table) = &self.content.table {
            return Ok((csv::write(database, table, self.content.raw, to)?, "row"));
        }

        let undelivered = drop_outbox(database)?;
        if undelivered > 0 {
            let messages = counted(undelivered, "message");
            spinner.suspend(|| {
                eprintln!(
                    "wattle: note: the outbox with {messages} is left out; wattle store backup includes it"
                )
            });
        }
        if format == Format::Sql {
            dump::write(database, &mut BufWriter::new(File::create(to)?))?;
        } else {
            sqlite_file::write(database, to)?;
        }
        Ok((sqlite_file::texts(database, APP_TABLES)?.len() as u64, "table"))
    }

    /// Gives the complete `draft` its name, durably.
    fn keep(&self, draft: &Path) -> Result<()> {
        let file = File::open(draft)?;
        // A stick's file system has no permissions.
        _ = file.set_permissions(Permissions::from_mode(0o600));
        file.sync_all()?;
        self.check_file()?;
        fs::rename(draft, &self.file)?;
        File::open(folder_of(&self.file))?.sync_all()?;
        Ok(())
    }
}
