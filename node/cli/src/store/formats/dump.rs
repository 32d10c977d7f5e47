//! SQL dumps, in the form of sqlite3's `.dump`.

mod statements;

use std::io::{BufRead, Write};
use std::path::Path;

use anyhow::{Result, bail, ensure};
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::limits::Limit;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, ErrorCode};
use wattle_contracts::provider::SqlControl;
use wattle_node_providers::sql::quoted;

use self::statements::Statements;
use super::sqlite_file::{self, reason, texts};
use super::{TextFile, hex, real_text};

/// The pragmas whose values are part of a database.
const STORED_PRAGMAS: [&str; 2] = ["application_id", "user_version"];

/// The pragmas that change what a script does. All others tune a connection or name files, and are ignored.
const SCRIPT_PRAGMAS: [&str; 7] = [
    "case_sensitive_like",
    "defer_foreign_keys",
    "foreign_keys",
    "ignore_check_constraints",
    "legacy_alter_table",
    "recursive_triggers",
    "writable_schema",
];

/// Maximum memory of SQLite in this process, once a script runs.
const MAX_HEAP_BYTES: usize = 512 << 20;

/// Builds the new database `to` from the dump `from`.
pub(in crate::store) fn read(from: &Path, to: &Path) -> Result<()> {
    run(&mut TextFile::open(from)?.read()?, to)
}

/// Runs `script` in the new database `to`. It can't reach any other file.
pub(super) fn run(script: &mut dyn BufRead, to: &Path) -> Result<()> {
    let mut database = sqlite_file::create(to)?;
    database.set_limit(Limit::SQLITE_LIMIT_ATTACHED, 0)?;
    database.execute_batch(&format!("PRAGMA hard_heap_limit = {MAX_HEAP_BYTES}"))?;
    database.authorizer(Some(authorize))?;

    let mut statements = Statements::new(script);
    while let Some((line, text)) = statements.read()? {
        let control = SqlControl::parse(&text);
        ensure!(
            !matches!(control, Some(SqlControl::End { commit: false, .. })),
            "line {line}: it has a ROLLBACK, with which sqlite3 ends the dump of a damaged database"
        );
        match database.execute_batch(&text) {
            Ok(()) => {}
            Err(error)
                if error.sqlite_error_code()
                    == Some(ErrorCode::AuthorizationForStatementDenied) =>
            {
                bail!("line {line}: a dump may not use another file, as ATTACH and VACUUM do")
            }
            Err(error) => bail!(
                "line {line}: {}. A dump must be for SQLite, and runs in an empty database; to change the existing one, use \
                 wattle store sql --file",
                reason(&error)
            ),
        }
    }
    ensure!(database.is_autocommit(), "it is truncated: its transaction has no COMMIT");
    ensure!(!texts(&database, "SELECT name FROM sqlite_schema")?.is_empty(), "it creates no table");
    Ok(())
}

fn authorize(asked: AuthContext<'_>) -> Authorization {
    match asked.action {
        AuthAction::Attach { .. } | AuthAction::Unknown { .. } => Authorization::Deny,
        AuthAction::Pragma { pragma_name, pragma_value: Some(_) } => {
            let mut allowed = STORED_PRAGMAS.iter().chain(&SCRIPT_PRAGMAS);
            if allowed.any(|name| name.eq_ignore_ascii_case(pragma_name)) {
                Authorization::Allow
            } else {
                Authorization::Ignore
            }
        }
        _ => Authorization::Allow,
    }
}

/// Writes the dump of `database`.
pub(in crate::store) fn write(database: &Connection, out: &mut dyn Write) -> Result<()> {
    writeln!(out, "PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;")?;
    for pragma in STORED_PRAGMAS {
        let value: i64 = database.query_row(&format!("PRAGMA {pragma}"), [], |row| row.get(0))?;
        if value != 0 {
            writeln!(out, "PRAGMA {pragma}={value};")?;
        }
    }

    // Triggers come after the rows, so that they don't fire.
    let mut schema = database.prepare(
        "SELECT name, sql, type = 'table', rootpage > 0 FROM sqlite_schema \
         WHERE sql NOT NULL AND name NOT GLOB 'sqlite_*' ORDER BY type <> 'table', rootpage = 0, rowid",
    )?;
    for object in schema.query_map([], |row| <(String, String, bool, bool)>::try_from(row))? {
        let (name, sql, is_table, is_stored) = object?;
        if is_table && !is_stored {
            // Creating a virtual table would create the tables with its data, which the dump has already.
            let [name, sql] = [name, sql].map(|text| literal(text.as_str().into()));
            writeln!(out, "PRAGMA writable_schema=ON;")?;
            writeln!(out, "INSERT INTO sqlite_schema VALUES('table',{name},{name},0,{sql});")?;
            writeln!(out, "PRAGMA writable_schema=RESET;")?;
            continue;
        }
        let may_end_in_comment = sql.lines().last().is_some_and(|line| line.contains("--"));
        writeln!(out, "{sql}{};", if may_end_in_comment { "\n" } else { "" })?;
        if is_table {
            write_rows(database, &name, out)?;
        }
    }

    if database.table_exists(None, "sqlite_sequence")?
        && database.prepare("SELECT 1 FROM sqlite_sequence")?.exists([])?
    {
        writeln!(out, "DELETE FROM sqlite_sequence;")?;
        write_rows(database, "sqlite_sequence", out)?;
    }
    writeln!(out, "COMMIT;")?;
    Ok(out.flush()?)
}

fn write_rows(database: &Connection, table: &str, out: &mut dyn Write) -> Result<()> {
    let name = literal(table.into());
    // This omits generated columns.
    let mut columns = texts(database, &format!("SELECT name FROM pragma_table_info({name})"))?;
    let rowid = hidden_rowid(database, table, &columns)?;
    columns.extend(rowid.map(str::to_owned));
    let list = columns.iter().map(|column| quoted(column)).collect::<Vec<_>>().join(",");
    let table = quoted(table);
    let target = if rowid.is_some() { format!("{table}({list})") } else { table.clone() };

    let mut select = database.prepare(&format!("SELECT {list} FROM {table} NOT INDEXED"))?;
    let mut rows = select.raw_query();
    while let Some(row) = rows.next()? {
        let values = (0..columns.len()).map(|place| row.get_ref(place).map(literal));
        let values = values.collect::<Result<Vec<_>, _>>()?.join(",");
        writeln!(out, "INSERT INTO {target} VALUES({values});")?;
    }
    Ok(())
}

/// A name for the rowid of `table`, if its rows would otherwise get other ones. A full-text index may refer to them.
fn hidden_rowid(
    database: &Connection,
    table: &str,
    columns: &[String],
) -> Result<Option<&'static str>> {
    let is_hidden = "SELECT NOT wr AND (NOT EXISTS (SELECT 1 FROM pragma_table_info(?1) WHERE pk) \
        OR EXISTS (SELECT 1 FROM pragma_index_list(?1) WHERE origin = 'pk')) FROM pragma_table_list(?1)";
    let is_hidden: bool = database.query_row(is_hidden, [table], |row| row.get(0))?;
    let is_free = |name: &&str| !columns.iter().any(|column| column.eq_ignore_ascii_case(name));
    let Some(rowid) = ["rowid", "_rowid_", "oid"].into_iter().find(is_free).filter(|_| is_hidden)
    else {
        return Ok(None);
    };
    let has_gaps = format!(
        "SELECT (min({rowid}) <> 1 OR max({rowid}) <> count(*)) IS 1 FROM {}",
        quoted(table)
    );
    Ok(database.query_row(&has_gaps, [], |row| row.get::<_, bool>(0))?.then_some(rowid))
}

/// `value` in SQL.
pub(in crate::store) fn literal(value: ValueRef<'_>) -> String {
    match value {
        ValueRef::Null => "NULL".into(),
        ValueRef::Integer(integer) => integer.to_string(),
        ValueRef::Real(real) => real_text(real),
        ValueRef::Blob(bytes) => format!("X'{}'", hex(bytes)),
        ValueRef::Text(bytes) => match str::from_utf8(bytes) {
            // sqlite3 drops a carriage return at the end of a line.
            Ok(text) if !text.contains(['\0', '\r']) => format!("'{}'", text.replace('\'', "''")),
            _ => format!("CAST(X'{}' AS text)", hex(bytes)),
        },
    }
}
