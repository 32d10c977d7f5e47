//! The SQL functions of every connection, where they differ from SQLite's.

use rusqlite::Connection;

use super::math;

/// Adds the functions that the bundled library lacks, and removes the one that is not safe.
pub(super) fn install(connection: &Connection) -> rusqlite::Result<()> {
    math::register(connection)?;

    // It takes a bound blob as the address of native code, even if its setting is off. The authorizer can't guard it,
    // because SQLite doesn't ask about the expressions of a stored schema.
    for arguments in [1, 2] {
        connection.remove_function("fts3_tokenizer", arguments)?;
    }
    Ok(())
}
