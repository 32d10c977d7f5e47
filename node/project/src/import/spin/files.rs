//! Converts Spin's file mounts to the one folder that a component has.

use std::path::{self, Path, PathBuf};

use glob::{MatchOptions, Pattern};
use walkdir::{DirEntry, WalkDir};
use wattle_contracts::artifact::MAX_ARTIFACT;
use wattle_contracts::id::LocalName;

use super::schema::{Component, Mount};
use crate::MANIFEST;
use crate::import::{COPIES, Draft, FileCopies};

/// Maximum number of folder entries that are examined for one mount.
const MAX_ENTRIES: usize = 500_000;

/// Mounts that can't be copied.
#[derive(Debug, thiserror::Error)]
enum MountError {
    #[error("a pattern is invalid: {0}")]
    Pattern(#[from] glob::PatternError),
    #[error("{0}: if the build creates it, build the app and import again")]
    Unreadable(#[from] walkdir::Error),
    #[error("{0} would be outside the component's folder")]
    Outside(PathBuf),
    #[error("there are more than {MAX_ENTRIES} files or {} MiB: use a blob store", MAX_ARTIFACT >> 20)]
    TooLarge,
}

/// The folder that the component sees as `/`: the original if it has the right layout, or else a copy.
pub(super) fn folder(
    draft: &mut Draft,
    name: &LocalName,
    component: &Component,
) -> Option<PathBuf> {
    if let [Mount::Placement { source, destination }] = component.files.as_slice()
        && relative(destination) == Path::new("")
        && relative(source) != Path::new("")
        && component.exclude_files.is_empty()
    {
        return Some(source.into());
    }
    match select(draft, name, component) {
        Ok(files) if files.is_empty() => None,
        Ok(files) => Some(draft.copy(name, files, "its files, except hidden ones")),
        Err(why) => {
            draft.note(name, format!("`files` is left out: {why}"));
            None
        }
    }
}

/// The files that Spin would mount.
fn select(
    draft: &mut Draft,
    name: &LocalName,
    component: &Component,
) -> Result<FileCopies, MountError> {
    let pattern = |text: &str| Pattern::new(text.trim_start_matches("./"));
    let excluded = component.exclude_files.iter().map(|text| pattern(text));
    let excluded = excluded.collect::<Result<Vec<_>, _>>()?;
    let by_segment = MatchOptions { require_literal_separator: true, ..MatchOptions::new() };
    let root = draft.folder.clone();
    let in_app =
        |entry: &DirEntry| entry.path().strip_prefix(&root).unwrap_or(entry.path()).to_owned();
    let is_wanted = |entry: &DirEntry| {
        let (path, name) = (in_app(entry), entry.file_name().as_encoded_bytes());
        let is_hidden = entry.depth() > 0 && name.starts_with(b".") && name != b".well-known";
        let is_output = path == Path::new(COPIES) || path == Path::new(MANIFEST);
        !is_hidden && !is_output && !excluded.iter().any(|one| one.matches_path(&path))
    };
    let (mut files, mut bytes) = (FileCopies::new(), 0);
    for mount in &component.files {
        let (text, source, destination, filter) = match mount {
            Mount::Placement { source, destination } => {
                (source, source.clone(), relative(destination), None)
            }
            Mount::Pattern(text) => {
                let fixed = text.split('/').take_while(|part| !part.contains(['*', '?', '[']));
                let fixed = fixed.collect::<Vec<_>>().join("/");
                let filter = (fixed != *text).then(|| pattern(text)).transpose()?;
                (text, fixed.clone(), relative(&fixed), filter)
            }
        };
        if destination.components().any(|part| part == path::Component::ParentDir) {
            return Err(MountError::Outside(destination));
        }
        let (start, mut is_matched) = (root.join(source), false);
        for (count, entry) in WalkDir::new(&start).into_iter().filter_entry(is_wanted).enumerate() {
            let entry = entry?;
            if count == MAX_ENTRIES {
                return Err(MountError::TooLarge);
            }
            let path = in_app(&entry);
            if entry.file_type().is_dir()
                || filter.as_ref().is_some_and(|one| !one.matches_path_with(&path, by_segment))
            {
                continue;
            }
            if !entry.file_type().is_file() {
                draft.note(
                    name,
                    format!("{} is left out: it is not a regular file", path.display()),
                );
                continue;
            }
            bytes += entry.metadata()?.len();
            if bytes > MAX_ARTIFACT as u64 {
                return Err(MountError::TooLarge);
            }
            let below = entry.path().strip_prefix(&start).unwrap_or(Path::new(""));
            files.insert(destination.iter().chain(below).collect(), entry.path().into());
            is_matched = true;
        }
        if !is_matched {
            draft.note(name, format!("`{text}` of `files` matches no file"));
        }
    }
    Ok(files)
}

/// A path without its leading `/` or `./`.
fn relative(path: &str) -> PathBuf {
    use path::Component::{CurDir, RootDir};
    Path::new(path).components().filter(|part| !matches!(part, RootDir | CurDir)).collect()
}
