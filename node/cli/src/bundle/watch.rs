//! `wattle up --watch-bundles`: runs `wattle bundle sync` for each stick that appears below a folder.
//!
//! It polls, since a mount causes no event in its parent folder. Each sync is a process of its own, so a stick that hangs
//! can't stop the node.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result};
use wattle_contracts::id::CellName;
use wattle_node_api::{BundlesReply, Client};
use wattle_node_bundle::{Stick, StickError};
use wattle_node_local::timestamp::{now, rfc3339};

use super::new_site::write_file;

/// Interval between two scans.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);

/// Number of levels below a watched folder at which a stick is found, as in /media/USER/LABEL.
const MAX_DEPTH: usize = 2;

/// Maximum number of folders that one scan visits.
const MAX_FOLDERS: usize = 1024;

/// Maximum number of entries that are read from one folder.
const MAX_ENTRIES: usize = 1 << 16;

/// The names, sizes and modification times of some files.
type Listing = BTreeSet<(String, u64, i64, i64)>;

/// The files of a stick that can make a sync necessary.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Contents {
    /// The indexes that other cells have written.
    indexes: Listing,
    parts: Listing,
}

/// The history of a stick since its insertion.
#[derive(Debug, Default)]
struct Inserted {
    /// The contents at the previous scan. A copy may still be in progress until they stay the same.
    scanned: Contents,
    /// The contents after the last sync, and whether it succeeded.
    synced: Option<(Contents, bool)>,
}

impl Inserted {
    /// Whether a sync is due for these contents. A failed one is repeated only if files have changed.
    fn is_due(&mut self, contents: Contents) -> bool {
        let is_new = self.synced.as_ref().is_none_or(|(synced, succeeded)| {
            synced.indexes != contents.indexes || (!succeeded && synced.parts != contents.parts)
        });
        let is_due = is_new && contents == self.scanned && !contents.indexes.is_empty();
        self.scanned = contents;
        is_due
    }
}

struct Watcher {
    folders: Vec<PathBuf>,
    data: PathBuf,
    /// By path and device.
    sticks: BTreeMap<(PathBuf, u64), Inserted>,
    /// The folders that the previous scan was not allowed to read.
    denied: BTreeSet<PathBuf>,
}

/// Watches `folders` for the running node with the data folder `data`, until the process ends.
pub(crate) fn watch(folders: &[PathBuf], data: &Path) {
    if folders.is_empty() {
        return;
    }
    let (sticks, denied) = Default::default();
    let watcher = Watcher { folders: folders.into(), data: data.into(), sticks, denied };
    if let Err(error) = std::thread::Builder::new().name("sticks".into()).spawn(|| watcher.run()) {
        tracing::error!(%error, "can't watch for bundles");
    }
}

impl Watcher {
    fn run(mut self) {
        let mut own = None;
        loop {
            std::thread::sleep(SCAN_INTERVAL);
            own = own.or_else(|| self.status().ok().map(|status| status.cell));
            let Some(own) = &own else { continue };
            let found = self.scan();
            self.sticks.retain(|key, _| found.contains_key(key));
            for (key, stick) in found {
                let mut inserted = self.sticks.remove(&key).unwrap_or_default();
                let contents = Contents::of(&stick, own);
                if inserted.is_due(contents.clone())
                    && !matches!(stick.writer(), Err(StickError::Busy(_)))
                {
                    let succeeded = self.sync(&key.0, &stick, own, inserted.synced.is_none());
                    let parts = Contents::of(&stick, own).parts;
                    inserted.synced = Some((Contents { parts, ..contents }, succeeded));
                }
                self.sticks.insert(key, inserted);
            }
        }
    }

    /// The sticks in and below the watched folders. Links below them are not followed.
    fn scan(&mut self) -> BTreeMap<(PathBuf, u64), Stick> {
        let (mut found, mut denied) = (BTreeMap::new(), BTreeSet::new());
        let mut level = self.folders.clone();
        for depth in 0..=MAX_DEPTH {
            level.truncate(MAX_FOLDERS);
            for path in std::mem::take(&mut level) {
                let Ok(stick) = Stick::open(&path) else { continue };
                match fs::metadata(stick.parts_folder()) {
                    Ok(about) => _ = found.insert((path, about.dev()), stick),
                    Err(why) if why.kind() == ErrorKind::PermissionDenied => {
                        _ = denied.insert(path)
                    }
                    Err(_) if depth < MAX_DEPTH => {
                        let folders = entries(&path)
                            .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
                        level.extend(folders.take(MAX_FOLDERS).map(|entry| entry.path()));
                    }
                    Err(_) => {}
                }
            }
        }
        for path in denied.difference(&self.denied) {
            tracing::warn!(folder = %path.display(), "can't look for bundles: the node's user may not open this folder");
        }
        self.denied = denied;
        found
    }

    /// Syncs a stick, reports the result in the log and on the stick, and returns whether it succeeded.
    fn sync(&self, path: &Path, stick: &Stick, own: &CellName, is_inserted: bool) -> bool {
        let report = |text: &str| {
            let text = format!("{text}\n{own}, {}\n", rfc3339(now().0));
            write_file(&stick.folder().join(format!("result-{own}.txt")), text.as_bytes())
        };
        // A read-only stick is reported below.
        let _ =
            report("WORKING. Leave the stick plugged in. If it was removed, plug it in again.\n");
        let (succeeded, output) = self
            .run_sync(path, is_inserted)
            .unwrap_or_else(|error| (false, format!("{error:#}\n")));
        let (stick, result) = (path.display(), output.trim_end());
        let verdict = if succeeded {
            tracing::info!(%stick, result, "synced a stick");
            "DONE. The stick can be removed."
        } else {
            tracing::warn!(%stick, result, "failed to sync a stick");
            "FAILED. Fix the cause below and plug the stick in again, or send it back with this file."
        };
        if let Err(error) = report(&format!("{verdict}\n\n{output}")) {
            tracing::warn!(%stick, error = format!("{error:#}"), "can't leave the result on the stick");
        }
        succeeded
    }

    fn run_sync(&self, path: &Path, is_inserted: bool) -> Result<(bool, String)> {
        let mut command = Command::new(wattle_node_local::system::running_program()?);
        command.args(["bundle", "sync", "--data"]).arg(&self.data).arg(path);
        // Two watchers of one shared folder would otherwise answer each other forever.
        let status = self.status()?;
        if !is_inserted && status.sites.iter().any(|site| site.via == status.cell) {
            command.arg("--no-answer");
        }
        let output = command
            .env_remove("WATTLE_NODE")
            .env_remove("WATTLE_LOG")
            .output()
            .context("can't run `wattle bundle sync`")?;
        Ok((
            output.status.success(),
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into(),
        ))
    }

    fn status(&self) -> Result<BundlesReply> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        Ok(runtime.block_on(Client::new(&self.data.join("api.sock"), None).get("/v1/bundles"))?)
    }
}

impl Contents {
    fn of(stick: &Stick, own: &CellName) -> Self {
        let listing = |folder: PathBuf| {
            let describe = |entry: fs::DirEntry| {
                let (name, about) =
                    (entry.file_name().to_str()?.to_ascii_lowercase(), entry.metadata().ok()?);
                Some((name, about.len(), about.mtime(), about.mtime_nsec()))
            };
            entries(&folder).filter_map(describe).collect::<Listing>()
        };
        let mut indexes = listing(stick.folder());
        indexes.retain(|(name, ..)| Stick::named_sender(name).is_some_and(|sender| sender != *own));
        Self { indexes, parts: listing(stick.parts_folder()) }
    }
}

fn entries(folder: &Path) -> impl Iterator<Item = fs::DirEntry> + use<> {
    fs::read_dir(folder).into_iter().flatten().take(MAX_ENTRIES).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sync_is_due_once_for_settled_contents_and_after_a_failure_only_for_other_files() {
        let listing = |size| Listing::from([(String::new(), size, 0, 0)]);
        let contents = |index, part| Contents { indexes: listing(index), parts: listing(part) };
        let mut stick = Inserted::default();
        let twice = |stick: &mut Inserted, index, part| {
            [(); 2].map(|()| stick.is_due(contents(index, part)))
        };
        assert!(!stick.is_due(Contents::default()));
        assert_eq!(twice(&mut stick, 1, 1), [false, true]);
        stick.synced = Some((contents(1, 1), false));
        assert_eq!(twice(&mut stick, 1, 1), [false, false]);
        assert_eq!(twice(&mut stick, 1, 2), [false, true]);
        stick.synced = Some((contents(1, 2), true));
        assert_eq!(twice(&mut stick, 1, 3), [false, false]);
        assert_eq!(twice(&mut stick, 2, 3), [false, true]);
    }
}
