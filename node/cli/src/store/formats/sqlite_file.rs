//! SQLite files of other programs, and the changes that they need in order to become a store's database.

mod log;

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context as _, Result, bail, ensure};
use rusqlite::Connection;
use rusqlite::config::DbConfig;
use wattle_contracts::provider::{SqlRows, SqlStatement};
use wattle_node_providers::sql::{open_file, quoted};

use super::dump;
use crate::output::{counted, shown};

/// The first bytes of a database.
pub(super) const MAGIC: &[u8] = b"SQLite format 3\0";

/// The layout of a store's database, for a file that is yet to be written.
const LAYOUT: &str = "PRAGMA page_size = 4096; PRAGMA auto_vacuum = INCREMENTAL";

/// Whenever SQLite renames a column, it gives single quotes to all strings in the schema. A writable schema makes it pass over
/// broken views.
const FIX_QUOTES: &str = "CREATE TABLE wattle_quotes (one); PRAGMA writable_schema = ON; \
    ALTER TABLE wattle_quotes RENAME COLUMN one TO other; PRAGMA writable_schema = RESET; DROP TABLE wattle_quotes";

const ORPHAN_ADVICE: &str = "correct what `PRAGMA foreign_key_check` reports";

/// Opens a temporary database.
pub(in crate::store) fn open(path: &Path) -> Result<Connection> {
    let database = open_file(path)?;
    database.execute_batch(
        "PRAGMA locking_mode = EXCLUSIVE; PRAGMA synchronous = OFF; PRAGMA foreign_keys = OFF",
    )?;
    Ok(database)
}

/// Creates a temporary database.
pub(super) fn create(path: &Path) -> Result<Connection> {
    File::create(path)?;
    let database = open(path)?;
    database.execute_batch(LAYOUT)?;
    Ok(database)
}

/// Writes `database` to the new file `to`, with the same rowids and without the remains of deleted data.
pub(in crate::store) fn write(database: &Connection, to: &Path) -> Result<()> {
    database.execute_batch(LAYOUT)?;
    database.execute("VACUUM INTO CAST(?1 AS text)", [to.as_os_str().as_encoded_bytes()])?;
    Ok(())
}

/// Copies the database `from` with the commits in its log to `to`, in the page size and the encoding of a store.
pub(in crate::store) fn read(from: &Path, to: &Path) -> Result<()> {
    const DAMAGED: &str = "it is truncated or damaged";

    let copy = beside(to, "-original");
    let from = from.canonicalize()?;
    let size = copy_with_log(&from, &copy)?;
    let database = open(&copy).context(DAMAGED)?;
    ensure!(
        log::is_complete(&database, &copy).context(DAMAGED)?,
        "its -wal is truncated, damaged or missing, so the latest commits may be lost: copy the files again while no program \
         uses them. If that program has crashed, or to go on without those commits, first run: sqlite3 {} 'PRAGMA wal_checkpoint'",
        from.display()
    );
    database.execute_batch("PRAGMA journal_mode = DELETE").context(DAMAGED)?;
    let layout = "SELECT * FROM pragma_page_size, pragma_encoding";
    let (page_size, encoding): (u32, String) =
        database.query_row(layout, [], |row| row.try_into()).context(DAMAGED)?;
    // SQLite would read the missing part of a page as zeros.
    ensure!(size.is_multiple_of(page_size.into()), "it is truncated: it ends within a page");

    if encoding != "UTF-8" {
        let script = beside(to, ".sql");
        dump::write(&database, &mut BufWriter::new(File::create(&script)?))?;
        dump::run(&mut BufReader::new(File::open(script)?), to)
    } else if page_size != 4096 {
        write(&database, to)
    } else {
        drop(database);
        Ok(fs::rename(copy, to)?)
    }
}

/// Makes the schema valid in a store, and reports what won't work there. If it `is_behind`, migrations are about to run on it.
pub(in crate::store) fn adapt(database: &Connection, is_behind: bool) -> Result<()> {
    let schema = || texts(database, "SELECT sql FROM sqlite_schema WHERE sql NOT NULL");
    let before = schema()?;
    ensure!(
        before.iter().all(|sql| sql.len() <= SqlStatement::MAX_TEXT),
        "a statement of its schema is longer than 1 MiB, the limit of a store"
    );
    if before.iter().any(|sql| sql.contains('"')) {
        database.execute_batch(FIX_QUOTES).context("can't read its schema")?;
        if schema()? != before {
            eprintln!(
                "wattle: note: strings in the schema get single quotes, since double quotes enclose only names in a store"
            );
        }
    }

    database.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DML, false)?;
    let failure = |name: &str| database.prepare(&format!("SELECT * FROM {}", quoted(name))).err();
    for view in texts(database, "SELECT name FROM sqlite_schema WHERE type = 'view'")? {
        if let Some(error) = failure(&view) {
            warn(&format!("the view `{view}` won't work: {}", reason(&error)));
        }
    }
    for table in texts(database, "SELECT name FROM sqlite_schema WHERE type = 'table'")? {
        if let Some(error) = failure(&table) {
            bail!(
                "Wattle's SQLite can't read the table `{table}` ({}): drop it in a copy of the file",
                reason(&error)
            );
        }
        if let Some(problem) = orphans(database, &table) {
            ensure!(
                !is_behind,
                "{problem}, so the migrations that the file lacks would fail: {ORPHAN_ADVICE}"
            );
            warn(&format!("{problem}, so migrations will fail: {ORPHAN_ADVICE}"));
        }
    }
    for table in
        texts(database, "SELECT name FROM sqlite_schema WHERE type = 'table' AND rootpage > 0")?
    {
        check_table(database, &table)?;
    }
    Ok(())
}

/// Refuses a value that a store could not read, and warns of a constraint or trigger that can't run.
fn check_table(database: &Connection, name: &str) -> Result<()> {
    let table = quoted(name);
    let columns = texts(
        database,
        &format!("SELECT name FROM pragma_table_info({})", dump::literal(name.into())),
    )?;
    let each = |item: fn(String) -> String| {
        columns.iter().map(|column| item(quoted(column))).collect::<Vec<_>>().join(", ")
    };

    let too_large = each(|column| format!("octet_length({column}) > {}", SqlRows::MAX_BYTES));
    ensure!(
        !database.prepare(&format!("SELECT 1 FROM {table} WHERE 1 IN ({too_large})"))?.exists([])?,
        "`{name}` has a value of more than {} MiB, the limit of a store: move it to a blob store",
        SqlRows::MAX_BYTES >> 20
    );

    let writes = [
        format!("INSERT INTO {table} DEFAULT VALUES"),
        format!("UPDATE {table} SET {}", each(|column| format!("{column} = NULL"))),
        format!("DELETE FROM {table}"),
    ];
    if let Some(error) = writes.iter().find_map(|write| database.prepare(write).err()) {
        warn(&format!("some writes to `{name}` will fail: {}", reason(&error)));
    }
    Ok(())
}

/// The first column of a query.
pub(in crate::store) fn texts(database: &Connection, query: &str) -> rusqlite::Result<Vec<String>> {
    database.prepare(query)?.query_map([], |row| row.get(0))?.collect()
}

/// SQLite's message, without the statement.
pub(super) fn reason(error: &rusqlite::Error) -> String {
    match error {
        rusqlite::Error::SqlInputError { msg, .. } => msg.clone(),
        other => other.to_string(),
    }
}

/// The path of one of SQLite's files beside a database.
pub(in crate::store) fn beside(database: &Path, suffix: &str) -> PathBuf {
    let mut path = database.as_os_str().to_owned();
    path.push(suffix);
    path.into()
}

/// Copies a database as files, since SQLite writes beside even one that it only reads. Returns its size.
fn copy_with_log(from: &Path, to: &Path) -> Result<u64> {
    let state = || {
        ["", "-wal"].map(|suffix| -> Option<(u64, SystemTime)> {
            let file = beside(from, suffix).metadata().ok()?;
            Some((file.len(), file.modified().ok()?))
        })
    };
    let copy = |suffix| {
        io::copy(&mut File::open(beside(from, suffix))?, &mut File::create(beside(to, suffix))?)
    };

    let before = state();
    let mut first = [0];
    _ = File::open(beside(from, "-journal")).and_then(|mut journal| journal.read_exact(&mut first));
    ensure!(
        first == [0],
        "its -journal has an unfinished transaction: stop the program that uses it, and run: sqlite3 {} .tables",
        from.display()
    );

    let size = copy("")?;
    for suffix in ["-wal", "-shm"] {
        if beside(from, suffix).exists() {
            copy(suffix).with_context(|| format!("can't copy its {suffix}"))?;
        }
    }
    ensure!(
        state() == before,
        "a program is writing to it: stop that, or import a snapshot from: sqlite3 {} '.backup snapshot.sqlite'",
        from.display()
    );
    Ok(size)
}

/// The violations of the foreign keys of `table`. SQLite enforces them only on request, so many databases have some.
fn orphans(database: &Connection, table: &str) -> Option<String> {
    let count = "SELECT count(*) FROM pragma_foreign_key_check(?1)";
    match database.query_row(count, [table], |row| row.get::<_, i64>(0)) {
        Ok(0) => None,
        Ok(count) => Some(format!(
            "`{table}` has {} whose foreign key refers to a missing row",
            counted(count.unsigned_abs(), "row")
        )),
        Err(error) => Some(format!("a foreign key of `{table}` is invalid ({})", reason(&error))),
    }
}

fn warn(text: &str) {
    eprintln!("wattle: warning: {}", shown(text));
}
