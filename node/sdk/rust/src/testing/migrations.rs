//! Applies a folder of migrations to the fake databases.

mod folder;

use std::fmt::Display;
use std::path::Path;

use self::folder::{Script, scripts};
use crate::fakes::sql::Session;
use crate::{Error, Result};

/// Applies the migrations in `folder` to the database `default`, and those in a subfolder to the database of its name.
/// Cargo runs tests in the package's folder.
pub fn migrate(folder: impl AsRef<Path>) -> Result<()> {
    let folder = folder.as_ref();
    for Script { database, path, text } in scripts(folder).map_err(|why| failed(folder, why))? {
        let session = Session::open(&database)?;
        session.script(&text).map_err(|why| failed(&folder.join(path), why))?;
        // A migration may turn them off for its own duration.
        session.script("PRAGMA foreign_keys = ON")?;
    }
    Ok(())
}

fn failed(path: &Path, why: impl Display) -> Error {
    Error::invalid(format!("can't migrate with {}: {why}", path.display()))
}
