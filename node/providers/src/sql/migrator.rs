//! Applies the migrations of a provider to its databases. Each database lists those that it has in a table.

use wattle_contracts::id::{ComponentId, Digest};
use wattle_contracts::provider::{
    MigrationSet, SqlDialect, SqlError, SqlErrorKind, SqlReply, SqlRequest, SqlStatement, SqlValue,
};
use wattle_contracts::record::{Migration, MigrationConflict, Migrations};

use super::script::{ScriptFailure, check_blocks};
use super::{Databases, Managed, Transaction};

/// The provider is part of the key, since several may share a PostgreSQL database.
pub(super) const CREATE_TABLE: &str = "CREATE TABLE IF NOT EXISTS wattle_migrations (provider text NOT NULL, \
     number bigint NOT NULL, file text NOT NULL, checksum text NOT NULL, \
     applied_at text NOT NULL DEFAULT CURRENT_TIMESTAMP, PRIMARY KEY (provider, number))";
const LIST: &str =
    "SELECT number, file, checksum FROM wattle_migrations WHERE provider = $1 ORDER BY number";
pub(super) const INSERT: &str =
    "INSERT INTO wattle_migrations (provider, number, file, checksum) VALUES ($1, $2, $3, $4)";

/// Lifts the server's timeouts, and waits for other nodes. Afterwards, the transaction must see what those have committed.
/// The key of the lock is "wattle" in ASCII.
const POSTGRES_LOCK: [&str; 3] = [
    "SET TRANSACTION ISOLATION LEVEL READ COMMITTED",
    "SELECT pg_catalog.set_config(name, '0', true) FROM pg_catalog.pg_settings \
     WHERE name IN ('statement_timeout', 'transaction_timeout', 'idle_in_transaction_session_timeout')",
    "SELECT pg_catalog.pg_advisory_xact_lock(131260449320037)",
];

/// The migrations of one version of a provider, and its databases.
pub struct Migrator<'a> {
    /// The open backend.
    pub databases: &'a dyn Databases,
    /// Its dialect.
    pub dialect: SqlDialect,
    /// The provider.
    pub provider: &'a ComponentId,
    /// The migrations that its databases are to have.
    pub migrations: &'a Migrations,
    /// The paths and checksums of files that were corrected since. A database that has one does not run its correction.
    pub kept: &'a [(String, String)],
}

/// Migrations that have run. Writers wait, and readers still see the state before them. Dropping it rolls them back.
pub struct UncommittedMigrations {
    /// The name of each database, its transaction, and its last file.
    open: Vec<(String, Box<dyn Transaction>, Option<String>)>,
    done: Vec<String>,
}

impl UncommittedMigrations {
    /// Whether another task has applied all of them first.
    pub fn is_empty(&self) -> bool {
        self.done.is_empty()
    }

    /// The fingerprints that the migrated databases will have, if they are embedded ones.
    pub async fn fingerprints(&mut self) -> Result<Vec<(String, Digest)>, SqlError> {
        let mut all = Vec::new();
        for (database, transaction, _) in &mut self.open {
            all.extend(transaction.fingerprint().await?.map(|found| (database.clone(), found)));
        }
        Ok(all)
    }

    /// Commits them, and returns their paths.
    pub async fn commit(self) -> Result<Vec<String>, SqlError> {
        for (_, transaction, last) in self.open {
            transaction.end(true).await.map_err(|error| {
                SqlError::new(
                    error.kind,
                    format!("the commit of {}: {error}", last.unwrap_or_default()),
                )
            })?;
        }
        Ok(self.done)
    }
}

/// The result of comparing databases with their migrations.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MigrationPlan {
    /// The databases that lack migrations, each with whether it has the table.
    behind: Vec<(String, bool)>,
    /// Whether no database has any migration.
    pub is_fresh: bool,
}

impl MigrationPlan {
    /// Whether the databases have all migrations.
    pub fn is_complete(&self) -> bool {
        self.behind.is_empty()
    }
}

impl Migrator<'_> {
    /// Finds the databases that lack migrations. It only reads, and needs no files.
    pub async fn plan(&self) -> Result<MigrationPlan, SqlError> {
        let mut plan = MigrationPlan { behind: Vec::new(), is_fresh: true };
        for (database, wanted) in self.migrations.by_database() {
            SqlRequest::check_name(database)?;
            let (applied, has_table) = match self.databases.run(database, self.list()).await {
                Err(error) if error.kind == SqlErrorKind::NoSuchTable => (Vec::new(), false),
                listed => (applied_of(listed?)?, true),
            };
            plan.is_fresh &= applied.is_empty();
            if !self.pending(applied, &wanted)?.is_empty() {
                plan.behind.push((database.into(), has_table));
            }
        }
        Ok(plan)
    }

    /// Runs the missing migrations, in one transaction for each database. Dropping the future rolls them back.
    /// `on_step` is given each file before it runs.
    pub async fn apply(
        &self,
        plan: &MigrationPlan,
        files: &MigrationSet,
        on_step: &(dyn Fn(String) + Sync),
    ) -> Result<UncommittedMigrations, SqlError> {
        let (databases, all) = (Managed(self.databases), self.migrations.by_database());
        let (mut open, mut done) = (Vec::new(), Vec::new());
        for (database, has_table) in &plan.behind {
            let mut transaction = databases.begin(database).await?;
            if self.dialect == SqlDialect::Postgres {
                execute_all(&mut *transaction, &POSTGRES_LOCK).await?;
            }
            // A migration may have put another schema first on PostgreSQL's search path.
            if !has_table {
                execute_all(&mut *transaction, &[CREATE_TABLE]).await?;
            }
            let applied = applied_of(transaction.run(self.list()).await?)?;
            let wanted = all.get(database.as_str()).map(Vec::as_slice).unwrap_or_default();
            let pending = self.pending(applied, wanted)?;
            for (migration, count) in pending.iter().zip(1..) {
                let path = &migration.path;
                on_step(format!("{path} ({count} of {})", pending.len()));
                let ran = self.run_file(&mut *transaction, migration, files).await;
                ran.map_err(|ScriptFailure { line, error }| {
                    let line = line.map(|line| format!(":{line}")).unwrap_or_default();
                    SqlError::new(error.kind, format!("{path}{line}: {error}"))
                })?;
                done.push(path.clone());
            }
            open.push((
                database.clone(),
                transaction,
                pending.last().map(|last| last.path.clone()),
            ));
        }
        Ok(UncommittedMigrations { open, done })
    }

    /// The `wanted` migrations that a database lacks if it has `applied` these.
    fn pending<'w>(
        &self,
        mut applied: Vec<Migration>,
        wanted: &'w [Migration],
    ) -> Result<&'w [Migration], SqlError> {
        for (old, new) in applied.iter_mut().zip(wanted) {
            if self
                .kept
                .iter()
                .any(|(path, checksum)| *path == new.path && *checksum == old.checksum)
            {
                old.checksum.clone_from(&new.checksum);
            }
        }
        Migration::pending(&applied, wanted).map_err(conflict)
    }

    /// Every file begins in the same state, whether or not others have run in its transaction.
    async fn run_file(
        &self,
        transaction: &mut dyn Transaction,
        migration: &Migration,
        files: &MigrationSet,
    ) -> Result<(), ScriptFailure> {
        let Migration { number, path, checksum } = migration;
        let missing = || SqlError::new(SqlErrorKind::Other, "it is missing from the signed files");
        let statements = files.statements(path).ok_or_else(missing)?;
        check_blocks(&statements)?;
        let text = |text: &str| SqlValue::Text(text.into());
        let parameters = vec![self.name(), SqlValue::Integer(*number), text(path), text(checksum)];
        transaction.run(SqlStatement { parameters, ..command(INSERT) }).await?;
        if self.dialect == SqlDialect::Sqlite {
            transaction.run(command("PRAGMA foreign_keys = OFF")).await?;
        }
        for statement in statements {
            let ran = transaction.run(command(statement.text)).await;
            ran.map_err(|error| ScriptFailure { line: Some(statement.line), error })?;
        }
        Ok(match self.dialect {
            SqlDialect::Sqlite => check_foreign_keys(transaction).await,
            SqlDialect::Postgres => {
                execute_all(transaction, &["RESET ROLE", "RESET search_path"]).await
            }
        }?)
    }

    fn name(&self) -> SqlValue {
        SqlValue::Text(self.provider.to_string())
    }

    fn list(&self) -> SqlStatement {
        SqlStatement { text: LIST.into(), parameters: vec![self.name()], returns_rows: true }
    }
}

fn command(text: &str) -> SqlStatement {
    SqlStatement { text: text.into(), parameters: Vec::new(), returns_rows: false }
}

async fn execute_all(transaction: &mut dyn Transaction, texts: &[&str]) -> Result<(), SqlError> {
    for text in texts {
        transaction.run(command(text)).await?;
    }
    Ok(())
}

/// The commit checks them too, but could not name the file.
async fn check_foreign_keys(transaction: &mut dyn Transaction) -> Result<(), SqlError> {
    let check = command("SELECT \"table\", parent FROM pragma_foreign_key_check LIMIT 1");
    let violations = rows_of(transaction.run(SqlStatement { returns_rows: true, ..check }).await?);
    let Some([SqlValue::Text(child), SqlValue::Text(parent)]) =
        violations.first().map(Vec::as_slice)
    else {
        return Ok(());
    };
    let why = format!(
        "FOREIGN KEY constraint failed: a row of `{child}` refers to a missing row of `{parent}`; if the file relies on \
         ON DELETE actions, begin it with `PRAGMA foreign_keys = ON`"
    );
    Err(SqlError::new(SqlErrorKind::Constraint, why))
}

fn rows_of(reply: SqlReply) -> Vec<Vec<SqlValue>> {
    if let SqlReply::Rows(found) = reply { found.rows } else { Vec::new() }
}

fn applied_of(listed: SqlReply) -> Result<Vec<Migration>, SqlError> {
    let migration = |row: Vec<SqlValue>| match <[SqlValue; 3]>::try_from(row) {
        Ok([SqlValue::Integer(number), SqlValue::Text(path), SqlValue::Text(checksum)]) => {
            Ok(Migration { number, path, checksum })
        }
        _ => Err(SqlError::new(
            SqlErrorKind::Other,
            "the table wattle_migrations has an invalid row",
        )),
    };
    rows_of(listed).into_iter().map(migration).collect()
}

fn conflict(conflict: MigrationConflict) -> SqlError {
    SqlError::new(SqlErrorKind::Refused, format!("the database has other migrations: {conflict}"))
}
