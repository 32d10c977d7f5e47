//! Reads a folder of migrations in any layout that `wattle deploy` accepts.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fs, io};

const JOURNAL: &str = "meta/_journal.json";
const BREAKPOINT: &str = "--> statement-breakpoint";

/// The forward part of a migration.
pub(super) struct Script {
    pub(super) database: String,
    pub(super) path: String,
    pub(super) text: String,
}

/// The migrations in `folder`, in order.
pub(super) fn scripts(folder: &Path) -> io::Result<Vec<Script>> {
    let paths = list(folder, "")?;
    let is_script = |path: &&str| {
        let lower = path.to_lowercase();
        lower.ends_with(".sql") && !lower.ends_with(".down.sql")
    };
    let files: Vec<&str> = paths.iter().map(String::as_str).filter(is_script).collect();

    let has_snapshot = paths.iter().any(|path| path.ends_with("_snapshot.json"));
    let listed = if has_snapshot { journal(&read(folder, JOURNAL)?)? } else { of_tool(&files)? };
    let mut scripts = Vec::new();
    for path in listed {
        let text = forward(&without_breakpoints(&read(folder, &path)?));
        scripts.push(Script { database: "default".into(), path, text });
    }
    if !scripts.is_empty() {
        return Ok(scripts);
    }

    for (database, files) in by_database(&files, &paths) {
        for path in ordered(&files, number)? {
            let text = forward(&read(folder, &path)?);
            scripts.push(Script { database: database.into(), path, text });
        }
    }
    Ok(scripts)
}

/// The paths of all files below `prefix` that are not hidden.
fn list(folder: &Path, prefix: &str) -> io::Result<Vec<String>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(folder.join(prefix))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with('.') {
            continue;
        }
        if entry.path().is_dir() {
            paths.extend(list(folder, &format!("{prefix}{name}/"))?);
        } else {
            paths.push(format!("{prefix}{name}"));
        }
    }
    Ok(paths)
}

fn read(folder: &Path, path: &str) -> io::Result<String> {
    let text = fs::read_to_string(folder.join(path))
        .map_err(|why| io::Error::other(format!("{path}: {why}")))?;
    Ok(text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n"))
}

/// The files that Drizzle's journal lists.
fn journal(text: &str) -> io::Result<Vec<String>> {
    let journal: serde_json::Value = serde_json::from_str(text)?;
    let entries = journal.get("entries").and_then(|all| all.as_array()).into_iter().flatten();
    Ok(entries.filter_map(|one| Some(format!("{}.sql", one.get("tag")?.as_str()?))).collect())
}

/// The migrations of Prisma, Drizzle 1, Diesel or Flyway; empty for numbered files.
fn of_tool(files: &[&str]) -> io::Result<Vec<String>> {
    let mut files = files.to_vec();
    if files.iter().any(|path| subfolder_version(path).is_some()) {
        files.retain(|path| subfolder_version(path).is_some());
        ordered(&files, subfolder_version)
    } else if files.iter().any(|path| flyway_version(path, &['V', 'B']).is_some()) {
        files.retain(|path| flyway_version(path, &['U']).is_none());
        ordered(&files, |path| flyway_version(path, &['V', 'B']))
    } else {
        Ok(Vec::new())
    }
}

/// A subfolder is a database, unless it is one of a pair `up` and `down`.
fn by_database<'a>(files: &[&'a str], paths: &[String]) -> BTreeMap<&'a str, Vec<&'a str>> {
    let folders = paths.iter().map(|path| split(split(path).0));
    let folders: BTreeSet<_> = folders.map(|(above, name)| (above, name.to_lowercase())).collect();
    let mut databases = BTreeMap::<_, Vec<_>>::new();
    for &path in files {
        let (above, name) = split(split(path).0);
        let database = match name.to_lowercase().as_str() {
            "down" if folders.contains(&(above, "up".into())) => continue,
            "up" if folders.contains(&(above, "down".into())) => above,
            _ => name,
        };
        let database = if database.is_empty() { "default" } else { database };
        databases.entry(database).or_default().push(path);
    }
    databases
}

/// The folder and the name in a path.
fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

fn number(path: &str) -> Option<u64> {
    split(path).1.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

fn subfolder_version(path: &str) -> Option<String> {
    match path.split_once('/')? {
        (name, "migration.sql") => Some(name.into()),
        (name, "up.sql") => Some(name.split('_').next()?.replace('-', "")),
        _ => None,
    }
}

fn flyway_version(path: &str, prefixes: &[char]) -> Option<Vec<u64>> {
    let (stem, _) = split(path).1.strip_prefix(prefixes)?.rsplit_once('.')?;
    stem.split("__").next()?.split(['.', '_']).map(|part| part.parse().ok()).collect()
}

fn ordered<V: Ord>(files: &[&str], version: fn(&str) -> Option<V>) -> io::Result<Vec<String>> {
    let mut versions = BTreeMap::new();
    for &path in files {
        if version(path).is_none_or(|version| versions.insert(version, path.to_owned()).is_some()) {
            let why = format!("{path}: its name must start with a unique number");
            return Err(io::Error::other(why));
        }
    }
    Ok(versions.into_values().collect())
}

/// Also keeps foreign keys off until the last of Drizzle's table rebuilds.
fn without_breakpoints(text: &str) -> String {
    let (earlier, rest) = text.split_at(text.rfind("CREATE TABLE `__new_").unwrap_or(0));
    let earlier = earlier.replace(&format!("PRAGMA foreign_keys=ON;{BREAKPOINT}"), "");
    (earlier + rest).replace(BREAKPOINT, ";")
}

fn forward(text: &str) -> String {
    let mut lines = Vec::new();
    let mut is_undo = false;
    for line in text.lines() {
        let comment = line.trim_start().strip_prefix("--").unwrap_or_default().to_lowercase();
        match comment.split_whitespace().collect::<Vec<_>>().as_slice() {
            ["+goose" | "+migrate", "down", ..] | ["migrate:down", ..] => is_undo = true,
            ["+goose" | "+migrate", "up", ..] | ["migrate:up", ..] => {
                is_undo = false;
                lines.push(";");
            }
            _ if is_undo => {}
            ["+goose" | "+migrate", "statementend"] => lines.push(";"),
            _ => lines.push(line),
        }
    }
    lines.join("\n")
}
