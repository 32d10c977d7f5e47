//! Flyway's layout: files such as `V1.2__tax.sql`. All subfolders form one history.

use std::collections::BTreeMap;

use super::{Folder, MigrationSetError, Numbering, Source, file_name, refused, sections, sql_stem};

pub(super) fn is_layout(folder: &Folder<'_>) -> bool {
    folder.sql_paths().any(|path| version(path, &['V', 'B']).is_some())
}

pub(super) fn read<'a>(folder: &Folder<'a>) -> Result<Vec<Source<'a>>, MigrationSetError> {
    let mut versions = Vec::new();
    for path in folder.paths() {
        if path.ends_with(".conf") || version(path, &['U']).is_some() {
            continue;
        }
        let why = match (version(path, &['V', 'B']), sql_stem(path)) {
            (Some(version), Some(stem)) => {
                versions.push((version, stem.starts_with('B'), stem, path));
                continue;
            }
            _ if file_name(path).starts_with("R__") => {
                "Flyway's repeatable migrations are not supported, since each migration runs once: give it the \
                 next version, as in V9__views.sql"
            }
            (Some(_), None) => {
                "only Flyway's SQL migrations can run: write it as a .sql file, or move it out of the folder"
            }
            (None, Some(stem)) if stem.starts_with("before") || stem.starts_with("after") => {
                "Flyway's callbacks are not supported: put the statements into a versioned migration, or move the \
                 file out of the folder"
            }
            (None, Some(_)) => {
                "Flyway would not run this file: name it like V1.2__tax.sql, or move it out of the folder"
            }
            (None, None) => continue,
        };
        return Err(refused(path, why));
    }
    versions.sort();

    let mut seen = BTreeMap::new();
    let mut numbering = Numbering::default();
    let mut sources = Vec::new();
    for (version, is_baseline, stem, path) in versions {
        let text = folder.text(path)?;
        if sections::is_empty(&text) {
            continue;
        }
        if is_baseline && !sources.is_empty() {
            let why = "a baseline migration of Flyway must be the first, since all databases have one history: move \
                       it out of the folder, or else the files that it replaces if no database has them";
            return Err(refused(path, why));
        }
        let target = numbering.target(stem, version.first().copied());
        if let Some(other) = seen.insert(version, path) {
            return Err(MigrationSetError::SameNumber(other.into(), path.into()));
        }
        if replaces_placeholders(folder, path)? {
            check_placeholders(path, &text)?;
        }
        sources.push(Source { path, target, text });
    }
    Ok(sources)
}

/// The version of a file whose name has one of these `prefixes`, without trailing zeros: `1.0` equals `1`.
fn version(path: &str, prefixes: &[char]) -> Option<Vec<i64>> {
    let (stem, _) = file_name(path).rsplit_once('.')?;
    let text = stem.strip_prefix(prefixes)?.split("__").next()?;
    let mut parts: Vec<i64> =
        text.split(['.', '_']).map(|part| part.parse().ok()).collect::<Option<_>>()?;
    while parts.last() == Some(&0) {
        parts.pop();
    }
    Some(parts)
}

/// Reads the configuration file beside a migration, and refuses the settings that can't be followed.
fn replaces_placeholders(folder: &Folder<'_>, path: &str) -> Result<bool, MigrationSetError> {
    let path = format!("{path}.conf");
    let mut replaces = true;
    for (line, number) in folder.text(&path)?.lines().map(str::trim).zip(1..) {
        if line.is_empty() || line.starts_with(['#', '!']) {
            continue;
        }
        let (key, value) = line.split_once('=').unwrap_or((line, ""));
        match (key.trim(), value.trim().to_ascii_lowercase().as_str()) {
            ("placeholderReplacement", value) => replaces = value == "true",
            // Whether it can run in a transaction depends on its statements.
            ("executeInTransaction", _) | ("shouldExecute", "true") => {}
            ("encoding", value) if value.starts_with("utf") => {}
            _ => {
                let why = format!("Flyway's setting `{line}` is not supported: remove it");
                return Err(MigrationSetError::Text(path, number, why));
            }
        }
    }
    Ok(replaces)
}

fn check_placeholders(path: &str, text: &str) -> Result<(), MigrationSetError> {
    for (line, number) in text.lines().zip(1..) {
        let placeholder = line.split_once("${").and_then(|(_, rest)| rest.split_once('}'));
        if let Some((name, _)) = placeholder.filter(|_| !line.trim_start().starts_with("--")) {
            let why = format!(
                "Flyway's placeholder ${{{name}}} has no value here: write the value, or if it is plain text, put \
                 placeholderReplacement=false into {path}.conf"
            );
            return Err(MigrationSetError::Text(path.into(), number, why));
        }
    }
    Ok(())
}
