//! Applies a folder of migrations to the fake databases.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs;
use std::path::Path;

use crate::fakes::sql::Session;
use crate::{Error, Result};

/// Applies the migrations in `folder` to the database `default`, and those in a subfolder to the database of its name.
/// Cargo runs tests in the package's folder.
pub fn migrate(folder: impl AsRef<Path>) -> Result<()> {
    apply(folder.as_ref(), "default")
}

fn apply(folder: &Path, database: &str) -> Result<()> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(folder).map_err(|why| failed(folder, why))? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let lower = name.to_lowercase();
        if name.starts_with('.') || lower.ends_with(".down.sql") {
            continue;
        }
        if path.is_dir() {
            apply(&path, &name)?;
        } else if lower.ends_with(".sql") {
            let digits: String = name.chars().take_while(char::is_ascii_digit).collect();
            if digits
                .parse::<u64>()
                .ok()
                .is_none_or(|number| files.insert(number, path.clone()).is_some())
            {
                return Err(failed(&path, "its name must start with a unique number"));
            }
        }
    }
    let session = Session::open(database)?;
    for path in files.values() {
        let script = fs::read_to_string(path).map_err(|why| failed(path, why))?;
        session.script(&script).map_err(|why| failed(path, why))?;
        // A migration may turn them off for its own duration.
        session.script("PRAGMA foreign_keys = ON")?;
    }
    Ok(())
}

fn failed(path: &Path, why: impl Display) -> Error {
    Error::invalid(format!("can't migrate with {}: {why}", path.display()))
}
