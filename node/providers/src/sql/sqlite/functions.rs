//! The SQL functions of every connection, where they differ from SQLite's.

use rusqlite::functions::FunctionFlags;
use rusqlite::{Connection, Error};

use super::math;

/// The functions of full-text search that only read, with their numbers of arguments.
const SEARCH_FUNCTIONS: [(&str, i32); 4] =
    [("MATCH", 2), ("bm25", -1), ("highlight", -1), ("snippet", -1)];

/// Adds the functions that the bundled library lacks, and removes the one that is not safe.
pub(super) fn install(connection: &Connection) -> rusqlite::Result<()> {
    math::register(connection)?;

    // A full-text table puts its own function in the place of each. SQLite's placeholders are not marked as innocuous, so
    // views and triggers could not search.
    for (name, arguments) in SEARCH_FUNCTIONS {
        let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_INNOCUOUS;
        connection.create_scalar_function(name, arguments, flags, move |_| {
            let why = format!("unable to use function {name} in the requested context");
            Err::<bool, _>(Error::UserFunctionError(why.into()))
        })?;
    }

    // It takes a bound blob as the address of native code, even if its setting is off. The authorizer can't guard it,
    // because SQLite doesn't ask about the expressions of a stored schema.
    for arguments in [1, 2] {
        connection.remove_function("fts3_tokenizer", arguments)?;
    }
    Ok(())
}
